//! The node's task. It feeds inputs to the replica and hands each resulting [`Job`] to a component.
//! All protocol decisions are the replica's.
//!
//! `machine` uses `storage` and `callers`; `network` uses none of them. Components return immediate
//! results to the driver, and send later ones to its `mailbox`.

pub(crate) mod applied;
pub(crate) mod callers;
pub(crate) mod history;
pub(crate) mod machine;
pub(crate) mod mailbox;
mod memory;
pub(crate) mod network;
pub(crate) mod publisher;
pub(crate) mod reply;
pub(crate) mod share;
pub(crate) mod shutdown;
pub(crate) mod storage;
pub(crate) mod turns;
pub(crate) mod wakeups;
pub(crate) mod workers;

use std::{future::poll_fn, mem, sync::atomic::Ordering::Relaxed, task::Poll, time::Duration};

use bytes::Bytes;
use skiff_replica::{
    self as replica, Call, Event, Index, Input, Instant, Job, LocalCommand, Outcome, Refused,
    Replica, Task, Token,
    core::Run,
    storage::{LogStore, Successor},
    transport::Signal,
};
use tokio::runtime::{Handle, RuntimeFlavor};

use self::{
    callers::{Caller, Callers},
    machine::{Committed, MachineLane, Query, Work},
    mailbox::{BATCH_MAX, Command, Mailbox, Message, Receiver, Request},
    memory::Memory,
    network::Network,
    publisher::Publisher,
    share::Share,
    storage::Storage,
};
use crate::{
    clock::{Clock, nanos},
    error::NodeError,
    status::{MILLISECOND, Status},
    telemetry::{Telemetry, node_span},
};

/// Interval between transport ticks, and between status updates while no event forces one.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// The same for a group, since a host may have thousands.
const GROUP_TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a driver that do its I/O.
pub(crate) struct Components {
    pub(crate) network: Network,
    pub(crate) storage: Storage,
    pub(crate) machine: MachineLane,
    pub(crate) callers: Callers,
    pub(crate) telemetry: Telemetry,
    pub(crate) publisher: Publisher,
    /// Present if the node is a group on a host.
    pub(crate) share: Option<Share>,
}

pub(crate) struct Driver {
    replica: Replica,
    network: Network,
    storage: Storage,
    machine: MachineLane,
    callers: Callers,
    telemetry: Telemetry,
    publisher: Publisher,
    share: Option<Share>,
    memory: Memory,
    mailbox: Mailbox,
    clock: Clock,
    now: Instant,
    started_at: Instant,
    ticked_at: Instant,
    published_at: Instant,
    interval: u64,
    /// A batch that takes longer to apply is reported as slow.
    slow_apply: Duration,
    /// The size of the last batch of requests.
    last_batch: usize,
    /// An empty buffer for the next run.
    run: Vec<LocalCommand>,
    /// Stop requests that wait for the disk lane. A stopped replica would ignore a job's failure.
    deferred_stops: Vec<Input>,
    ended: Option<Result<(), NodeError>>,
}

impl Driver {
    pub(crate) fn new(
        replica: Replica,
        components: Components,
        mailbox: Mailbox,
        clock: Clock,
        slow_apply: Duration,
    ) -> Self {
        let Components { network, storage, machine, callers, telemetry, publisher, share } =
            components;
        let now = clock.now();
        Self {
            replica,
            network,
            storage,
            machine,
            callers,
            telemetry,
            publisher,
            share,
            memory: Memory::default(),
            interval: nanos(TICK_INTERVAL),
            mailbox,
            clock,
            now,
            started_at: now,
            ticked_at: now,
            published_at: now,
            slow_apply,
            last_batch: 0,
            run: Vec::new(),
            deferred_stops: Vec::new(),
            ended: None,
        }
    }

    /// Runs the node until it stops, and returns the reason.
    pub(crate) async fn run(mut self: Box<Self>, mut inbox: Receiver) -> Result<(), NodeError> {
        let has_workers = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
        let timer = tokio::time::sleep_until(self.clock.runtime_instant(self.now));
        tokio::pin!(timer);
        let mut armed_for = self.now;
        loop {
            self.run_jobs();
            self.admit_clients();
            self.network.flush(self.now, &self.replica);
            self.callers.wake();
            if let Some(ended) = self.ended.take() {
                return Box::pin(self.shut_down(ended, inbox)).await;
            }
            if self.now.since(self.published_at) >= self.interval && !self.is_dormant() {
                self.publish_status();
            }
            let (mut tick, is_dormant) = (self.tick().min(self.network.due()), self.is_dormant());
            if is_dormant && self.ticked_at == self.now {
                // The last tick until something happens.
                self.publish_status();
                inbox.shrink();
                tick = Instant(u64::MAX);
            }
            let deadline = self.replica.deadline().map_or(tick, |at| at.min(tick));
            // An early wake-up is harmless, and cheaper than resetting the timer for every message.
            if timer.is_elapsed() || deadline < armed_for {
                armed_for = deadline;
                timer.as_mut().reset(self.clock.runtime_instant(deadline));
            }
            tokio::select! {
                biased;
                result = self.storage.completed(), if self.storage.is_busy() => {
                    self.disk_job_completed(result);
                    continue;
                }
                () = inbox.wait(self.replica.awaits_apply()) => {}
                () = &mut timer => {}
            }
            if let Some(share) = &self.share {
                let can_wait = if inbox.is_empty() {
                    deadline < tick && self.replica.only_lacks_leader()
                } else {
                    is_dormant
                };
                if can_wait && !self.storage.is_busy() && inbox.has_only_link_changes() {
                    tokio::select! {
                        () = share.budgets.pace() => {}
                        () = inbox.wait_for_work() => {}
                    }
                }
                self.replica.prevent_sleep(self.publisher.has_leader_task());
            }
            // A multi-thread runtime runs a woken task next, so the first caller would start a batch
            // of one. Let the other runnable callers submit too, unless the caller is alone.
            if has_workers
                && inbox.requests() > 0
                && (self.last_batch > 1 || self.callers.any_waiting())
            {
                requeue().await;
                inbox.take(None);
            }
            self.now = self.clock.now();
            // Handle messages before timeouts: a heartbeat that has arrived prevents an election.
            self.handle_batch(&mut inbox, BATCH_MAX);
            // A deadline that these messages made due is handled in the next iteration.
            if deadline <= self.now && self.replica.deadline().is_some_and(|at| at <= self.now) {
                self.step(Input::Timeout);
            }
        }
    }

    /// Whether this is a group that needs no periodic work.
    fn is_dormant(&self) -> bool {
        self.share.is_some()
            && self.machine.batches_in_flight() == 0
            && (self.replica.is_asleep()
                || (self.replica.raft().is_none() && self.replica.deadline().is_none()))
            && self.network.is_idle()
            && self.storage.streams().is_empty()
    }

    fn handle_batch(&mut self, inbox: &mut Receiver, limit: usize) {
        for _ in 0..limit {
            let Some(message) = inbox.next_message() else { break };
            self.handle(message);
        }
        if inbox.requests() > 0 {
            self.last_batch = inbox.requests();
        }
        let mut served = 0;
        while served < limit
            && let Some(request) = inbox.next_request()
        {
            served += if let Request::Commands(count) = request { count } else { 1 };
            self.serve(request, inbox);
        }
    }

    fn disk_job_completed(&mut self, result: Option<Input>) {
        self.now = self.clock.now();
        self.step_if(result);
        self.run_jobs();
        for stop in mem::take(&mut self.deferred_stops) {
            self.handle(Message::Input(stop));
        }
    }

    /// Rejects the remaining requests, and closes every component. Stuck workers are left running.
    async fn shut_down(
        mut self,
        ended: Result<(), NodeError>,
        mut inbox: Receiver,
    ) -> Result<(), NodeError> {
        inbox.close();
        self.handle_batch(&mut inbox, usize::MAX);
        self.run_jobs();
        let machine = self.machine.close(self.now, node_span(&self.replica));
        self.network.shutdown();
        drop((self.publisher, self.telemetry, self.replica, self.callers));
        let stored = self.storage.close().await;
        let checkpointed = machine.await;
        stored.map_err(NodeError::from).and(ended).and(checkpointed)
    }

    fn step(&mut self, input: Input) {
        if let Input::Persisted { write } | Input::WriteFailed { write, .. } = &input {
            self.storage.write_ended(*write, self.now);
        }
        match &input {
            Input::Applied { index } => {
                self.machine.applied(*index, self.now);
                self.replica.set_quota_usage(self.publisher.quota_usage());
            }
            // The replica retries a recoverable failure, and reports it only once.
            Input::WriteFailed { recoverable: true, .. } => self.storage.check_space(self.now),
            Input::WriteFailed { reason, .. } => {
                tracing::error!(parent: &node_span(&self.replica), reason, "log write failed");
            }
            Input::Room { .. } => self.storage.space_checked(),
            Input::Cancel { token } => drop(self.callers.remove(*token)),
            Input::Signal { link, signal: Signal::Up | Signal::Down(_) } => {
                self.network.forget_queues(*link);
            }
            _ => {}
        }
        self.advance(|replica, now| replica.step(now, input));
    }

    /// Runs a step of the replica, and publishes the status if that ends the replay.
    fn advance<T>(&mut self, step: impl FnOnce(&mut Replica, Instant) -> T) -> T {
        let was_replaying = self.replica.is_replaying();
        let result = step(&mut self.replica, self.now);
        if was_replaying && !self.replica.is_replaying() {
            self.publish_status();
        }
        result
    }

    fn step_if(&mut self, result: Option<Input>) {
        if let Some(input) = result {
            self.step(input);
        }
    }

    /// Does the periodic work, and returns the time of the next tick.
    fn tick(&mut self) -> Instant {
        if self.now.since(self.ticked_at) >= self.interval {
            self.ticked_at = self.now;
            self.network.transport().tick(self.now);
            if let Some(given) = self.machine.check_slow(self.now, self.slow_apply) {
                let applied = self.replica.status().core.map_or(Index::ZERO, |core| core.applied);
                self.emit(Event::SlowMachine { applied, given });
            }
            self.storage.streams().expire();
            self.callers.wake_overdue();
            if let (is_dormant, Some(share)) = (self.is_dormant(), &mut self.share) {
                let last = self.replica.raft().map(|raft| raft.last().index).unwrap_or_default();
                let bytes = share.memory(last, is_dormant);
                self.replica.set_memory_limit(bytes);
                self.mailbox.set_limit(bytes);
            }
            self.storage.remove_initial_if_obsolete(&self.replica);
        }
        // Its result would cause another tick.
        if !self.is_dormant() {
            self.storage.check_space_if_due(self.now);
        }
        self.ticked_at.after(self.interval)
    }

    fn admit_clients(&mut self) {
        let admitted = self.network.admit(self.now, &self.replica);
        if !admitted.is_empty() {
            admitted.into_iter().for_each(|input| self.replica.step(self.now, input));
            self.run_jobs();
        }
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Input(Input::Signal { link, signal: Signal::Received(envelope) }) => {
                if let Some(input) = self.network.receive(link, envelope, self.now, &self.replica) {
                    self.replica.step(self.now, input);
                }
            }
            Message::Input(stop @ (Input::Stop | Input::Leave)) if self.storage.is_busy() => {
                self.deferred_stops.push(stop);
            }
            Message::Input(input) => self.step(input),
            Message::Timer(timer) => self.replica.set_timer(*timer),
            Message::Priority(priority) => self.replica.set_priority(self.now, priority),
            Message::LastResort(is_on) => self.replica.set_last_resort(self.now, is_on),
            Message::Available(is_on) => self.replica.set_available(self.now, is_on),
            Message::LeaderTaskFailed => self.replica.leader_task_failed(self.now),
            Message::TrimLog => self.replica.trim_log(self.now),
            Message::FeedHolds(holds) => self.replica.set_feed_holds(holds),
            Message::Barrier(reply) => drop(reply),
            Message::Detached(reason) => self.replica.set_detached(reason),
            Message::Conditions(source, conditions) => {
                self.telemetry.report(source, conditions);
                self.publish_status();
            }
            Message::Accepted(connection) => self.network.accept(connection),
        }
    }

    /// Submits commands as one run. Dropping a caller cancels its command while that is possible.
    /// The receiver of an ordered command is detached, so it never cancels.
    #[inline(never)]
    fn submit_run(&mut self, commands: impl Iterator<Item = Command>) {
        let (mut run, first) = (mem::take(&mut self.run), self.callers.next_token());
        for Command { bytes, mode, timeout, reply } in commands {
            if !reply.is_cancelled() {
                self.callers.insert(Caller::Command(reply));
                run.push(LocalCommand::new(bytes, mode, self.now.after(timeout)));
            }
        }
        if !self.advance(|replica, now| replica.request_run(now, first, &mut run)) {
            (first.0..self.callers.next_token().0).for_each(|token| self.watch(Token(token)));
        }
        self.run = run;
    }

    fn serve(&mut self, request: Request, inbox: &mut Receiver) {
        match request {
            Request::Commands(count) => self.submit_run(inbox.commands(count)),
            Request::Session { ask, timeout, reply } => {
                self.request(Caller::Session(reply), Call::Session(ask).into(), timeout);
            }
            Request::Hold { change, timeout, reply } => {
                self.request(Caller::Session(reply), replica::LocalRequest::Hold(change), timeout);
            }
            Request::Read { consistency, timeout, reply } => {
                self.request(Caller::Read(reply), Call::Read(consistency).into(), timeout);
            }
            Request::Admin { request, timeout, reply } => {
                self.request(Caller::Admin(reply), *request, timeout);
            }
            Request::Entries { range, reply } => self.storage.read_entries(range, reply),
            Request::History { index, reply } => {
                let (log, store) = (self.machine.applied_log(), self.storage.feed());
                self.storage.workers().spawn_blocking(move || {
                    let _gone = reply.send(log.history.read(&*store, index));
                });
            }
            Request::Status(reply) => {
                if self.replica.is_asleep() {
                    self.step(Input::Timeout);
                }
                self.publish(true);
                let _gone = reply.send(self.telemetry.status());
            }
            Request::Input(input) => self.handle(Message::Input(*input)),
        }
    }

    /// Submits a local request. Dropping the caller cancels it while that is still possible.
    fn request(&mut self, caller: Caller, request: replica::LocalRequest, timeout: Duration) {
        if caller.is_gone() {
            return;
        }
        let (token, deadline) = (self.callers.insert(caller), self.now.after(nanos(timeout)));
        self.advance(|replica, now| replica.request(now, token, request, deadline));
        self.watch(token);
    }

    fn watch(&self, token: Token) {
        if self.replica.can_cancel(token) {
            self.callers.watch(token, &self.mailbox);
        }
    }

    fn run_jobs(&mut self) {
        let mut entries = Run::default();
        loop {
            let task = self.replica.next_shared_task(&mut entries);
            self.publisher.publish(&self.replica);
            let Some(task) = task else { break };
            self.run_task(task, &mut entries);
        }
        let committed = self.replica.raft().map(|raft| raft.committed());
        self.telemetry.metrics().committed(committed.unwrap_or_default());
    }

    #[inline]
    fn run_task(&mut self, task: Task, entries: &mut Run) {
        match task.job {
            Job::Connect { link, address } => {
                let failure = self.network.connect(link, &address);
                self.step_if(failure);
            }
            Job::Send { link, envelope } => {
                self.network.send(link, envelope, self.now, &self.replica)
            }
            Job::Close { link } => self.network.close(link),

            Job::Write(write) => {
                if let (Some(last), Some(raft)) = (entries.last(), self.replica.raft()) {
                    self.telemetry.metrics().sent(last.index, raft.is_leader());
                }
                let result =
                    self.storage.write(write, mem::take(entries), task.is_repair, self.now);
                self.step_if(result);
            }
            Job::SaveSnapshot { meta, content } => {
                let result = self.storage.save_snapshot(meta, content);
                self.step_if(result);
            }
            Job::Identify(identity) => self.on_disk(move |log| {
                let result = log.identify(&identity).map_err(|error| error.to_string());
                Some(Input::Identified { result })
            }),
            Job::BeginAnew(identity) => {
                let opener = self.machine.take_opener();
                self.on_disk(move |log| match log.begin_anew(&identity) {
                    // The state machine reports success once it is open.
                    Ok(recovered) => {
                        let _ended = opener?.send(recovered.remarks);
                        None
                    }
                    Err(error) => Some(Input::BegunAnew { result: Err(error.into()) }),
                });
            }
            Job::Mend { prev, entries } => self.on_disk(move |log| {
                let result = log.mend(prev, &entries).map_err(Into::into);
                Some(Input::Mended { prev: Some(prev), result })
            }),
            Job::EndWith { entry } => self.on_disk(move |log| {
                Some(Input::Mended { prev: None, result: log.end_with(&entry).map_err(Into::into) })
            }),
            Job::Reload => {
                self.on_disk(|log| Some(Input::Reloaded { result: log.load().map_err(Into::into) }))
            }
            Job::Load { load, from, to, bytes_max } => {
                self.storage.load(load, (from, to), bytes_max, node_span(&self.replica))
            }
            Job::KeepPiece(chunk) => self.storage.store_chunk(chunk),
            Job::ForgetPieces => self.storage.discard_chunks(),
            Job::ReadPiece { transfer, position, offset, bytes_max } => {
                self.storage.read_chunk(transfer, (position, offset), bytes_max, task.is_stream);
            }

            Job::Apply(apply) => {
                let callers = self.callers.take_batch(&apply.tokens);
                self.machine.apply(
                    Committed { entries: mem::take(entries), tokens: apply.tokens },
                    callers,
                    self.now,
                );
            }
            Job::Capture => self.submit(Work::Capture { log: self.storage.reader() }),
            Job::Restore { content, mark } => self.submit(Work::Restore { content, mark }),
            Job::RestoreSnapshot { position, node } => {
                self.submit(Work::RestoreSnapshot { position, node });
            }
            Job::Checkpoint { mark } => {
                self.submit(Work::Checkpoint { mark, is_final: task.is_final });
            }
            Job::Digest { index } => self.submit(Work::Digest { index }),
            Job::CloseMachine { index, reason } => {
                self.submit(Work::Close { index, reason });
            }
            Job::TakeSnapshot { meta } if task.is_stream => {
                let (log, streams) = (self.storage.reader(), self.storage.streams().clone());
                self.submit(Work::StreamSnapshot { meta, log, streams });
            }
            Job::TakeSnapshot { meta } => {
                let (log, removes_stubs) = (self.storage.reader(), task.removes_stubs);
                self.submit(Work::TakeSnapshot { meta, log, removes_stubs });
            }
            Job::Query { token, query, until } => {
                let until = std::time::Instant::now() + Duration::from_nanos(until.since(self.now));
                self.submit(Work::Query(Query { token, bytes: query, until }));
            }

            Job::ReadReady { token, .. } => self.callers.allow_read(token),
            Job::Respond { token, response } => self.callers.respond(token, response),
            Job::Refuse { token, reason } => {
                if let Some(reason) = self.callers.refuse(token, reason) {
                    self.machine.refuse(token, reason);
                }
            }

            Job::Describe { token } => {
                let status = self.status(true);
                let result = serde_json::to_vec(&status).map(Bytes::from).map_err(|error| {
                    Refused::Undecodable { reason: error.to_string(), outcome: Outcome::NotApplied }
                });
                self.step(Input::Responded { token, result });
            }
            Job::Event(event @ Event::Superseded { instance, .. }) => {
                self.on_disk(move |log| {
                    if let Err(error) = log.set_successor(Successor::new(instance)) {
                        let remedy = "do not restart it";
                        tracing::error!(%error, "cannot record the node's successor: {remedy}");
                    }
                    None
                });
                self.emit(event);
            }
            Job::Event(event) => self.emit(event),
            Job::Stop(result) => {
                if let Err(error) = &result {
                    self.emit(Event::Error(error.clone()));
                }
                self.ended = Some(result.map_err(NodeError::from));
            }
        }
    }

    fn submit(&self, work: Work) {
        self.machine.submit(work, self.now);
    }

    fn on_disk(&mut self, job: impl FnOnce(&mut dyn LogStore) -> Option<Input> + Send + 'static) {
        let result = self.storage.run(job);
        self.step_if(result);
    }

    fn emit(&mut self, event: Event) {
        self.telemetry.observe(&self.replica, &event);
        // The status first: a subscriber on another thread may read it at once.
        self.publish_status();
        self.telemetry.emit(&self.replica, event, self.share.as_ref().map(|it| || it.may_warn()));
    }

    /// The facts about the whole process are costly, so a group adds them only on request.
    fn status(&mut self, with_process: bool) -> Status {
        let status = Status {
            uptime_ms: Some(self.now.since(self.started_at) / MILLISECOND),
            data_bytes: self.storage.data_bytes(),
            recent_write: self.storage.write_times().recent(self.now),
            pending_write: self.storage.write_times().pending(self.now),
            pending_apply_ms: self.machine.pending_for(self.now).map(|nanos| nanos / MILLISECOND),
            quota_used_bytes: self.publisher.quota_usage(),
            memory_bytes: with_process.then(|| self.memory.measure(self.now)).flatten(),
            recent_commit_us: self.telemetry.metrics().recent_commit_us(),
            group: self.replica.group(),
            asleep: self.replica.is_asleep(),
            tls: with_process.then(|| self.network.transport().tls_status()).flatten(),
            connection_errors: self.network.transport().connection_errors(),
            ..self.telemetry.describe(&self.replica)
        };
        Status { conditions: self.telemetry.conditions(&status), ..status }
    }

    fn publish_status(&mut self) {
        self.publish(self.share.is_none());
    }

    fn publish(&mut self, with_process: bool) {
        self.published_at = self.now;
        let (counts, batches) =
            (self.network.transport().counts(), self.machine.batches_in_flight());
        let status = self.status(with_process);
        let is_joining = status.leader.is_some() && !status.is_ready();
        self.telemetry.publish(&self.replica, status, &counts, self.mailbox.queued(), batches);
        if let Some(share) = &self.share {
            self.interval = nanos(if is_joining { TICK_INTERVAL } else { GROUP_TICK_INTERVAL });
            share.budgets.has_changed.store(true, Relaxed);
        }
    }
}

/// Moves the current task behind the runnable ones. Unlike `yield_now`, it does not poll for I/O.
async fn requeue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
