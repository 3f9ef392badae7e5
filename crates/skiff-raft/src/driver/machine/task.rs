//! Applies commands and answers their callers on a separate task or thread, so that a slow state
//! machine delays neither heartbeats nor elections.

use std::{
    mem,
    sync::{
        Arc, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use metrics::{Counter, Gauge, Histogram};
use skiff_replica::{
    ApplyError, Checkpoint, Emitted, Environment, Event, FeedHold, Index, Input, MachineError,
    MachineErrorKind, NotKept, Outcome, Position, Refused, SessionEntry, Sessions, StartedQuery,
    Token,
    core::{NodeId, Payload},
    is_remote,
    storage::{FeedStore, LogReader, SnapshotMeta, SnapshotStore},
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::JoinHandle,
};
use tracing::Dispatch;

use super::{
    erased::{Applied, Committed, Hooks, Machine, SharedMachine, Waiting},
    file_check::FileCheck,
    pool::Pool,
    queries::{DeferredQueries, Query, interruptible},
    space_guard::guarded,
};
use crate::{
    clock::Hold,
    driver::{
        applied::AppliedLog,
        callers::{BatchWaiters, Caller},
        mailbox::{Mailbox, Message, Timer},
        storage::{BackupStreams, SnapshotWork},
        wakeups::Wakeups,
        workers::Workers,
    },
    interrupt::Interrupt,
    telemetry::{EventBus, Since},
    threads,
};

/// After a larger response the task waits until the driver has counted it against the clients'
/// budget. Otherwise one batch could encode any number of them.
const LARGE_RESPONSE: usize = 32 << 10;

/// The task runs queued jobs for this long before it yields. If it yielded after each, callers
/// would return one batch at a time, and small batches would never merge again.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// A batch above this size ends the time slice: it gains nothing from merging with the next.
const LARGE_BATCH: usize = 256 << 10;

/// Emitted items are reported in steps of this size, so that they rarely wake the driver.
const EMITTED_REPORT_BYTES: u64 = 256 << 10;

/// The state machine's task. Its result is that of the last checkpoint.
pub(crate) type MachineHandle = JoinHandle<Result<(), String>>;

/// A job for the state machine. Jobs run in order.
pub(crate) enum Work {
    Apply { apply: Committed, callers: Option<BatchWaiters> },
    Capture { log: Arc<dyn LogReader> },
    Restore { content: Bytes, mark: Box<Checkpoint> },
    RestoreSnapshot { position: Position, node: NodeId },
    Checkpoint { mark: Box<Checkpoint>, is_final: bool },
    TakeSnapshot { meta: Box<SnapshotMeta>, log: Arc<dyn LogReader>, removes_stubs: bool },
    StreamSnapshot { meta: Box<SnapshotMeta>, log: Arc<dyn LogReader>, streams: BackupStreams },
    CheckFiles,
    Digest { index: Index },
    Close { index: Index, reason: String },
    Query(Query),
    Respond { token: Token, result: Result<Bytes, Refused> },
}

/// The jobs for the state machine. A job on another thread holds a paused clock until it is done.
pub(crate) type Queue = mpsc::UnboundedReceiver<(Work, Option<Hold>)>;

/// The setting of a state machine that runs on its own thread.
pub(crate) struct OwnThread {
    /// The application's runtime, which is the current one for the state machine's code.
    pub(super) runtime: Handle,
    pub(super) subscriber: Option<Dispatch>,
    /// A host's threads, which take the place of the state machine's own.
    pub(super) pool: Option<Arc<Pool>>,
    /// Dropped when the thread ends.
    pub(super) running: std::sync::mpsc::Sender<()>,
}

pub(crate) struct MachineTask {
    pub(super) machine: SharedMachine,
    pub(super) applied: Arc<AppliedLog>,
    /// The timer that the driver has been given.
    pub(super) timer: Timer,
    pub(super) runs_timers: bool,
    pub(super) emits: bool,
    /// The size of the emitted items that the driver has not been told about.
    pub(super) unreported_items: u64,
    /// The feed holds that the driver has been given.
    pub(super) holds: Option<Vec<FeedHold>>,
    pub(super) queries: DeferredQueries,
    pub(super) files: Arc<FileCheck>,
    /// Set when the node has ended. The remaining jobs are then dropped.
    pub(super) is_abandoned: Arc<AtomicBool>,
    /// Ends an engine's waits and queries when the node stops.
    pub(super) interrupt: Interrupt,
    pub(super) wakeups: Wakeups,
    /// Results that go to the driver with the next flush.
    pub(super) results: Vec<Message>,
    pub(super) mailbox: Mailbox,
    pub(super) events: Arc<EventBus>,
    pub(super) hooks: Hooks,
    /// Counts the responses to local callers.
    pub(super) done: Counter,
    /// The time to apply a batch.
    pub(super) latency: Histogram,
    /// The number of sessions, and the size of their cached responses.
    pub(super) sessions: [Gauge; 2],
    /// Weak, so that a stuck state machine does not keep the data directory locked.
    pub(super) store: Weak<dyn SnapshotStore>,
    pub(super) feed: Weak<dyn FeedStore>,
    pub(super) snapshots: mpsc::UnboundedSender<SnapshotWork>,
    pub(super) workers: Workers,
    /// Holds a paused clock until the state machine's thread has made its first reports.
    pub(super) start_hold: Option<Hold>,
}

impl MachineTask {
    /// Runs until the driver ends. An uncaught panic in application code, such as a response's
    /// `Drop`, stops the node, which could apply nothing more without this task.
    ///
    /// The task's result is that of the last checkpoint.
    pub(crate) fn spawn(self, work: Queue, thread: Option<OwnThread>) -> MachineHandle {
        const PANICKED: &str = "the state machine task panicked while delivering responses";
        let (machine, mailbox) = (Arc::clone(&self.machine), self.mailbox.clone());
        let workers = self.workers.clone();
        let fail = async move |reason: String| {
            let index = machine.read().await.applied();
            mailbox.input(Input::MachineFailed { index, reason: reason.clone() });
            Err(reason)
        };
        let Some(OwnThread { runtime, subscriber, pool, running }) = thread else {
            let task = tokio::spawn(self.run(work));
            return workers.spawn(async move {
                match task.await {
                    Ok(last) => last,
                    Err(error) if error.is_panic() => fail(PANICKED.to_owned()).await,
                    Err(_) => Ok(()),
                }
            });
        };
        let (end, ended) = oneshot::channel();
        let task = Box::pin(self.run(work));
        let task = async move {
            let _gone = end.send(task.await);
            drop(running);
        };
        let started = match pool {
            Some(pool) => {
                pool.spawn(task);
                Ok(())
            }
            None => threads::spawn("skiff-machine", subscriber, move || {
                threads::block_on(&runtime, task)
            }),
        };
        workers.spawn(async move {
            match (started, ended.await) {
                (Ok(()), Ok(last)) => last,
                (Ok(()), Err(_)) => fail(PANICKED.to_owned()).await,
                (Err(error), _) => {
                    fail(format!("cannot start the state machine's thread: {error}")).await
                }
            }
        })
    }

    async fn run(mut self, mut work: Queue) -> Result<(), String> {
        self.stop_on_corruption().await;
        let machine = Arc::clone(&self.machine);
        self.state_replaced(&*machine.write().await);
        self.start_hold = None;
        let mut last = Ok(());
        let (mut digesting, mut slice) = (None, None);
        while let Some((one, mut hold)) = self.next(&mut work).await
            && !self.is_abandoned.load(Ordering::Relaxed)
        {
            let began = slice.take().unwrap_or_else(Instant::now);
            let is_large =
                matches!(&one, Work::Apply { apply, .. } if apply.entries.size() > LARGE_BATCH);
            match one {
                Work::Apply { apply, callers } => self.apply(apply, callers.as_ref()).await,
                Work::Capture { log } => self.capture(&log).await,
                Work::Restore { content, mark } => self.restore(&content, *mark).await,
                Work::RestoreSnapshot { position, node } => {
                    self.restore_snapshot(position, node).await;
                }
                Work::Checkpoint { mark, is_final } => {
                    last = self.checkpoint(*mark, is_final).await;
                }
                Work::TakeSnapshot { meta, log, removes_stubs } => {
                    self.take_snapshot(meta, &log, removes_stubs).await;
                }
                Work::StreamSnapshot { mut meta, log, streams } => {
                    let machine = self.machine.read().await;
                    meta.machine_version = machine.snapshot_version();
                    let index = meta.position.index;
                    let view = || machine.view(index).map_err(|error| error.reason);
                    let view = || view().map(|view| guarded(view, &log, &self.mailbox, false));
                    let view = || view().map(|view| self.workers.track_view(view));
                    streams.open(view, *meta, self.mailbox.clone());
                }
                Work::CheckFiles => {
                    let machine = self.machine.read().await;
                    self.files.run_requested(&*machine, &self.mailbox);
                    self.applied.record_usage(machine.quota_usage());
                }
                Work::Digest { index } => self.digest(index, &mut digesting).await,
                Work::Close { index, reason } => self.machine.write().await.close(index, reason),
                Work::Query(query) => self.answer(query, &mut hold).await,
                Work::Respond { token, result } => self.respond(token, result).await,
            }
            self.flush();
            if work.is_empty() {
                continue;
            }
            if !is_large && began.elapsed() < TIME_SLICE {
                slice = Some(began);
            } else {
                // Let the answered callers, the driver and the sockets run before the next job.
                tokio::task::yield_now().await;
            }
        }
        if self.applied.history.has_save_failed() {
            self.save_history().await;
        }
        last
    }

    /// The next job; `None` once the driver has ended.
    async fn next(&mut self, work: &mut Queue) -> Option<(Work, Option<Hold>)> {
        if let Some((query, hold)) = self.queries.next_ready().filter(|_| !work.is_closed()) {
            return Some((Work::Query(query), hold));
        }
        tokio::select! {
            biased;
            Some((token, result, hold)) = self.queries.answered() => {
                Some((Work::Respond { token, result }, hold))
            }
            next = work.recv() => next,
        }
    }

    /// Wakes the driver and the callers for the results so far.
    fn flush(&mut self) {
        self.mailbox.put_all(&mut self.results);
        self.wakeups.flush();
    }

    async fn stop_on_corruption(&self) {
        let mut machine = self.machine.write().await;
        let (index, mailbox) = (machine.applied(), self.mailbox.clone());
        machine.on_corruption(Box::new(move |MachineError { reason }| {
            mailbox.input(Input::MachineFailed { index, reason });
        }));
    }

    async fn apply(&mut self, apply: Committed, callers: Option<&BatchWaiters>) {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let began = Instant::now();
        let (applied, machine, apply) = if self.offloads(&apply) {
            let interrupt = self.interrupt.clone();
            let work = move || (interrupt.during(|| machine.apply(&apply)), machine, apply);
            match tokio::task::spawn_blocking(work).await {
                Ok(done) => done,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down and did not apply the batch, so no other may follow.
                Err(_) => return self.is_abandoned.store(true, Ordering::Relaxed),
            }
        } else {
            (self.interrupt.during(|| machine.apply(&apply)), machine, apply)
        };
        let Applied { result, mut responses, answers } = applied;
        let result = result.map_err(|error| self.blame_timer(error, &apply));
        self.measure(machine.sessions());
        let mut is_save_due = false;
        if result.is_ok() {
            self.applied.record_usage(machine.quota_usage());
            self.applied.record_index(machine.applied());
            is_save_due = self.applied.history.record_batch(
                &apply.entries,
                machine.unexecuted(),
                machine.emitted(),
            );
            self.report_emitted(machine.emitted());
        }
        self.report_holds(machine.sessions().feed_holds());
        let timer = self.timer_of(&*machine);
        drop(machine);
        self.report_timer(timer);
        self.latency.record(Since(began));
        // Before any response, so that its caller finds the command applied in the node's status.
        if let Ok(index) = result {
            self.emit_applied(&apply);
            self.mailbox.applied(index);
            self.applied.notify();
        }
        let callers = callers.map(|all| all.lock().unwrap_or_else(PoisonError::into_inner));
        let callers = callers.map(|mut all| mem::take(&mut *all)).unwrap_or_default();
        self.done.increment(if result.is_ok() { callers.len() as u64 } else { 0 });
        let mut waiting = Waiting { tokens: &apply.tokens, callers: callers.into_iter() };
        let mut answers = answers.into_iter().filter(|one| one.token.is_some()).peekable();
        loop {
            if let Some(responses) = &mut responses {
                responses.send_local(&mut waiting, &mut self.wakeups);
            }
            let Some(&(_, token)) = waiting.tokens.split_off_first() else { break };
            if let Some(result) = responses.as_mut().and_then(|all| all.encode_next(token)) {
                self.respond(token, result).await;
            } else if let Some(answer) = answers.next_if(|one| one.token == Some(token)) {
                if is_remote(token) {
                    self.respond(token, answer.result).await;
                } else if let Some(Caller::Session(reply)) = waiting.take_caller(token) {
                    self.wakeups.push(reply.send(answer.result.map_err(Into::into)));
                }
            }
        }
        if let Err(ApplyError { index, reason }) = result {
            for (_, waiter) in waiting.callers {
                let error = Refused::Stopped { outcome: Outcome::Unknown, position: None };
                self.wakeups.push(waiter.refuse(error));
            }
            self.results.push(Message::Input(Input::MachineFailed { index, reason }));
        }
        if is_save_due {
            self.save_history().await;
        }
    }

    async fn save_history(&mut self) {
        if let Some(save) = self.history_saver() {
            self.flush();
            let _cancelled = tokio::task::spawn_blocking(self.workers.track(save)).await;
        }
    }

    /// The blocking job that makes the feed's history durable; `None` once the node has ended.
    fn history_saver(&self) -> Option<impl FnOnce() + use<>> {
        let (applied, store) = (Arc::clone(&self.applied), self.feed.upgrade()?);
        Some(move || applied.history.save(&*store))
    }

    /// Whether a batch has a command that must be applied on a blocking thread.
    fn offloads(&self, apply: &Committed) -> bool {
        let Some(offload) = &self.hooks.offload else { return false };
        apply.entries.iter().any(|entry| match &entry.payload {
            Payload::Command(command) => offload(command),
            Payload::Session(bytes) => match SessionEntry::decode(bytes) {
                Ok(
                    SessionEntry::Command { command, .. } | SessionEntry::Single { command, .. },
                ) => offload(&command),
                _ => false,
            },
            _ => false,
        })
    }

    fn timer_of(&self, machine: &dyn Machine) -> Timer {
        if self.runs_timers { machine.timer() } else { Ok(None) }
    }

    /// Adds the remedy if the failed entry is the command of the timer from before its batch.
    fn blame_timer(&self, mut error: ApplyError, apply: &Committed) -> ApplyError {
        if let Ok(Some((due, command))) = &self.timer
            && let Some(entry) = apply.entries.iter().find(|entry| entry.index == error.index)
            && *due <= entry.time
            && matches!(&entry.payload, Payload::Command(failed) if failed == command)
            && MachineErrorKind::of(&error.reason) != MachineErrorKind::Corruption
        {
            error.reason.push_str(
                " (the entry came from the state machine's timer, which fires again after a skip \
                 unless the node is started with `Builder::timers(false)` or --no-timers)",
            );
        }
        error
    }

    /// Passes a changed timer on. The driver must have it before the result of the job.
    fn report_timer(&mut self, timer: Timer) {
        if timer != self.timer {
            self.timer = timer.clone();
            self.mailbox.put(Message::Timer(Box::new(timer)));
        }
    }

    /// Items take disk space until a checkpoint and a compaction, so they bring both forward.
    fn report_emitted(&mut self, emitted: &[(Index, Emitted)]) {
        let bytes: usize = emitted.iter().map(|(_, items)| items.0.len()).sum();
        self.unreported_items += bytes as u64;
        if let Some(&(index, _)) = emitted.last()
            && self.unreported_items >= EMITTED_REPORT_BYTES
        {
            let bytes = mem::take(&mut self.unreported_items);
            self.results.push(Message::Emitted { index, bytes });
        }
    }

    /// Passes changed holds on. The result of the job may start a compaction, so they precede it.
    fn report_holds(&mut self, holds: &[FeedHold]) {
        if self.holds.as_deref() != Some(holds) {
            self.holds = Some(holds.to_vec());
            if !holds.is_empty() {
                // The consumer may resume on this node.
                self.applied.history.require();
            }
            self.mailbox.put(Message::FeedHolds(holds.to_vec()));
        }
    }

    /// Publishes a state that was opened or restored. The state machine is locked for writing.
    fn state_replaced(&mut self, machine: &dyn Machine) {
        self.applied.record_usage(machine.quota_usage());
        self.applied.record_index(machine.applied());
        self.applied.history.record_state(machine.sessions_at());
        self.applied.notify();
        self.report_timer(self.timer_of(machine));
        self.report_holds(machine.sessions().feed_holds());
    }

    #[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
    fn measure(&self, sessions: &Sessions) {
        let [count, bytes] = &self.sessions;
        count.set(sessions.len() as f64);
        bytes.set(sessions.bytes() as f64);
    }

    fn emit_applied(&self, apply: &Committed) {
        if !self.events.has_subscribers() {
            return;
        }
        let is_command = |payload: &Payload| match payload {
            Payload::Command(_) => true,
            Payload::Session(bytes) => Environment::decode(bytes).is_none(),
            _ => false,
        };
        for entry in apply.entries.iter().filter(|entry| is_command(&entry.payload)) {
            self.events.send(Event::AppliedLog(entry.index));
        }
    }

    async fn capture(&self, log: &Arc<dyn LogReader>) {
        let guard = |view| guarded(view, log, &self.mailbox, false);
        let result = self.machine.read().await.capture_prefix(&guard);
        let result = result.map_err(|error| error.to_string());
        self.mailbox.input(Input::Captured { result });
    }

    async fn restore(&mut self, content: &Bytes, mark: Checkpoint) {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let result = self.interrupt.during(|| machine.restore(content, mark));
        self.state_replaced(&*machine);
        drop(machine);
        let result = result.map_err(|error| error.to_string());
        self.mailbox.input(Input::Restored { result });
    }

    /// Restores from the snapshot store on a blocking thread, because a snapshot may be large.
    async fn restore_snapshot(&mut self, position: Position, node: NodeId) {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let Some(store) = self.store.upgrade() else { return };
        let interrupt = self.interrupt.clone();
        let restored = tokio::task::spawn_blocking(move || {
            (interrupt.during(|| machine.restore_snapshot(&*store, position, node)), machine)
        });
        let result = match restored.await {
            Ok((result, machine)) => {
                self.state_replaced(&*machine);
                result.map_err(|error| error.to_string())
            }
            Err(error) => Err(format!("restoring the snapshot panicked: {error}")),
        };
        self.mailbox.input(Input::Restored { result });
    }

    /// Makes the state machine's data durable. Blocks this task or thread.
    async fn checkpoint(&self, mark: Checkpoint, is_final: bool) -> Result<(), String> {
        let position = mark.position;
        let Some(save_history) = self.history_saver() else { return Ok(()) };
        save_history();
        if is_final && self.applied.history.has_save_failed() {
            // A restart recovers the history from the batch records, which a checkpoint deletes.
            let reason = "the feed history cannot be saved; free disk space before the next start";
            return if self.emits { Ok(()) } else { Err(reason.to_owned()) };
        }
        let mut machine = self.machine.write().await;
        let result = self.interrupt.during(|| machine.checkpoint(mark));
        drop(machine);
        let result = result.map_err(|error| error.to_string());
        if let Err(reason) = &result {
            // Log it here: during shutdown the replica no longer receives the result.
            tracing::error!(target: "skiff::machine_task", %reason, %position,
                "state machine checkpoint failed");
        }
        // Before the result, which allows a compaction.
        self.files.run(&*self.machine.read().await, &self.mailbox);
        self.mailbox.input(Input::Checkpointed { position, result: result.clone() });
        result
    }

    /// Captures a view of the state, and passes it to the snapshot task to be written.
    async fn take_snapshot(
        &self,
        mut meta: Box<SnapshotMeta>,
        log: &Arc<dyn LogReader>,
        removes_stubs: bool,
    ) {
        let position = meta.position;
        let machine = self.machine.read().await;
        if !meta.is_stub() {
            meta.machine_version = machine.snapshot_version();
        }
        let view = machine.view_for(&meta);
        // A stub fails for displaced files, and an engine may put them back for a full snapshot.
        self.files.run(&*machine, &self.mailbox);
        match view {
            Ok(view) => {
                let Some(save_history) = self.history_saver() else { return };
                let view = guarded(
                    Box::new(move |to| {
                        save_history();
                        view(to)
                    }),
                    log,
                    &self.mailbox,
                    true,
                );
                let _ended = self.snapshots.send(SnapshotWork::Write { meta, view, removes_stubs });
            }
            Err(error) => {
                let result = Err(NotKept { recoverable: true, reason: error.to_string() });
                self.mailbox.input(Input::SnapshotTaken { position, result });
            }
        }
    }

    /// Computes a digest on a blocking thread, while reads continue and commands wait. A scrub or a
    /// deferred digest delays only the result. `latest` is the last of those, which the next one
    /// waits for.
    async fn digest(&self, index: Index, latest: &mut Option<JoinHandle<()>>) {
        let machine = Arc::clone(&self.machine).read_owned().await;
        let job = match blocking(move || start_digest(&*machine, index)).await {
            Ok(StartedDigest::Deferred(job)) => job,
            Ok(StartedDigest::Computed(digest)) => {
                return self.mailbox.input(Input::Digested { index, result: Ok(digest) });
            }
            Err(reason) => {
                return self.mailbox.input(Input::Digested { index, result: Err(reason) });
            }
        };
        let previous = latest.take();
        let mailbox = self.mailbox.clone();
        let interrupt = self.interrupt.clone();
        *latest = Some(self.workers.spawn(async move {
            if let Some(previous) = previous {
                let _ended = previous.await;
            }
            if mailbox.is_closed() {
                return;
            }
            let result = blocking(move || interrupt.during(job)).await;
            mailbox.input(Input::Digested { index, result });
        }));
    }

    async fn answer(&mut self, query: Query, hold: &mut Option<Hold>) {
        let token = query.token;
        let started = match self.hooks.query {
            // Skip an expired query, which would only delay the others.
            _ if query.until < Instant::now() => {
                Err(Refused::Timeout { outcome: Outcome::NotApplied, position: None })
            }
            Some(start) => start(&*self.machine.read().await, &query.bytes),
            None => Err(Refused::Unsupported { what: "a remote query".to_owned() }),
        };
        let result = match started {
            Ok(StartedQuery::Answered(answer)) => Ok(answer),
            Ok(StartedQuery::Deferred(job)) => {
                let job = interruptible(job, self.interrupt.until(query.until));
                match self.queries.start(query, job, hold.take()) {
                    Ok(()) => return,
                    Err(busy) => Err(busy),
                }
            }
            Err(refused) => Err(refused),
        };
        self.respond(token, result).await;
    }

    async fn respond(&mut self, token: Token, result: Result<Bytes, Refused>) {
        let is_large = result.as_ref().is_ok_and(|response| response.len() > LARGE_RESPONSE);
        self.results.push(Message::Input(Input::Responded { token, result }));
        if is_large {
            let (reply, taken) = oneshot::channel();
            self.results.push(Message::Barrier(reply));
            self.flush();
            let _dropped = taken.await;
        }
    }
}

enum StartedDigest {
    Computed(Option<u64>),
    Deferred(Box<dyn FnOnce() -> Result<Option<u64>, MachineError> + Send>),
}

fn start_digest(machine: &dyn Machine, index: Index) -> Result<StartedDigest, MachineError> {
    if let Some(job) = machine.defer_digest(index)? {
        return Ok(StartedDigest::Deferred(Box::new(move || job().map(Some))));
    }
    let digest = machine.digest(index)?;
    Ok(match machine.scrub() {
        Some(scrub) => StartedDigest::Deferred(Box::new(move || scrub().map(|()| digest))),
        None => StartedDigest::Computed(digest),
    })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MachineError> + Send + 'static,
) -> Result<T, String> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| error.reason),
        Err(error) => Err(format!("the state machine panicked: {error}")),
    }
}
