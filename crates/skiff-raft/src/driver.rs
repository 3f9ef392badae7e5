//! The node's task. It feeds inputs to the replica and hands each resulting job to a component.
//!
//! # The problem
//!
//! The *replica* is a complete Raft node without I/O: it takes an `Input` or a request, together
//! with the time, and queues `Job`s, such as a log write or a message to send. The *driver* runs
//! those jobs, and reports their results as further inputs. It makes no protocol decision. But the
//! driver also sends the heartbeats, so it must never wait for a slow disk, state machine or
//! client.
//!
//! A `Notice` gives the replica a fact about its surroundings, such as the time of day. A node runs
//! either alone or as a *group*: one of many Raft clusters in a *host*, which shares its port,
//! threads and disk among them.
//!
//! # The loop
//!
//! One task owns the replica, and repeats these steps in `Driver::run`:
//!
//! 1. Start all jobs that the replica has queued (`jobs`, `feed_copy`).
//! 2. Admit and send what flow control has delayed, and wake the callers that have a response.
//! 3. Do the periodic work, if it is due (`ticks`).
//! 4. Wait for the `mailbox`, a blocking disk job, or the next deadline.
//! 5. Pass a batch of messages and requests to the replica (`inputs`), then a timeout if one is
//!    due.
//!
//! Jobs start only after the whole batch, so concurrent commands share one log write and one
//! message to each follower.
//!
//! # The components
//!
//! | Component | Responsibility |
//! |---|---|
//! | `network` | Connections, and flow control for clients and forwarded requests |
//! | `storage` | The log and the snapshots; checks of the files and of the free space |
//! | `machine` | The state machine's task, and the batches in flight to it |
//! | `callers` | The reply channels of local requests |
//! | `publisher` | The lease and the leadership, which a `Node` reads without asking the driver |
//! | `leader_tasks` | The runs of leader tasks: when they must end, and whether one is stuck |
//! | `telemetry` | The status, events, logs and metrics |
//! | `share` | For a group on a host, its part of the host's budgets |
//! | `routine` | For a group, how often it rebuilds its status and checks its storage |
//!
//! `machine` uses `storage` and `callers`; `network` uses none of them. Components return immediate
//! results to the driver, and send later ones to its `mailbox`. A *lane* is a queue of jobs that
//! must run in order: the disk has one, and the state machine has another.
//!
//! # The threads
//!
//! ```text
//!  application            skiff-node                 skiff-machine
//!  Node --- mailbox ----> driver, sockets -- Work -> state machine
//!   ^                      |         ^                 |       |
//!   |                      v         +---- mailbox ----+       |
//!   |                     log thread, blocking threads         |
//!   +------------------------ responses -----------------------+
//! ```
//!
//! That is an *isolated* node. An *inline* node runs its driver, and usually its state machine, as
//! tasks on the application's runtime. On a host, the drivers of many groups share a thread
//! (`host::turns`), and their state machines share a pool. Waking another thread costs a system
//! call, so work crosses threads in batches: through `mailbox` inwards, and through `wakeups`
//! outwards.
//!
//! # An example
//!
//! A command on the leader takes this path:
//!
//! 1. `Node::command` encodes the command, and puts it into the mailbox with a reply channel.
//! 2. The driver stores the channel in `callers` under a *token*, the number by which the replica
//!    knows the request. It passes all waiting commands to the replica together, as a *run*.
//! 3. The replica appends the run. It queues a `Job::Write` for `storage`, and a `Job::Send` to
//!    each follower for `network`.
//! 4. `Input::Persisted` and the followers' replies arrive in the mailbox. Once the entries are
//!    committed and locally durable, the replica queues a `Job::Apply`.
//! 5. The driver sends the entries and their reply channels to the state machine's task.
//! 6. That task applies the entries, reports `Input::Applied`, and answers the callers itself.
//!
//! A follower refuses the command, unless `forward_commands` is set. It then forwards the command,
//! and `Job::Respond` delivers the leader's response.
//!
//! # Idle groups
//!
//! A host may run thousands of groups, so an idle group must cost nothing. Its replica is *asleep*
//! when it has stopped its Raft timers. The group is *dormant* when the driver has no work in
//! flight either. A dormant group ticks once more, to publish its status, and is then *resting*: it
//! does not tick until something happens.

pub(crate) mod applied;
pub(crate) mod callers;
pub(crate) mod feed_copy;
mod final_snapshot;
mod inputs;
mod jobs;
pub(crate) mod leader_calls;
pub(crate) mod leader_tasks;
pub(crate) mod machine;
pub(crate) mod mailbox;
mod memory;
pub(crate) mod network;
pub(crate) mod publisher;
pub(crate) mod reply;
mod routine;
pub(crate) mod shutdown;
pub(crate) mod storage;
mod ticks;
pub(crate) mod wakeups;
pub(crate) mod workers;

use std::{mem, ptr, time::Duration};

use branches::prefetch_read_data;
use skiff_replica::{Input, Instant, LocalCommand, Notice, Replica, transport::Signal};
use tokio::runtime::{Handle, RuntimeFlavor};

use self::{
    callers::Callers,
    final_snapshot::FinalSnapshot,
    leader_calls::LeaderCallSender,
    leader_tasks::LeaderTasks,
    machine::MachineLane,
    mailbox::{BATCH_MAX, Delayed, Interest, Mailbox, Message, Receiver},
    memory::Memory,
    network::Network,
    publisher::Publisher,
    routine::Routine,
    storage::Storage,
    ticks::{Activity, TICK_INTERVAL},
};
use crate::{
    clock::{Clock, nanos, unix_time},
    error::NodeError,
    host::share::Share,
    telemetry::{Telemetry, node_span},
    threads::requeue,
};

/// The parts of a driver that do its I/O.
pub(crate) struct Components {
    pub(crate) network: Network,
    pub(crate) storage: Storage,
    pub(crate) machine: MachineLane,
    pub(crate) callers: Callers,
    pub(crate) telemetry: Telemetry,
    pub(crate) publisher: Publisher,
    pub(crate) leader_tasks: LeaderTasks,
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
    leader_tasks: LeaderTasks,
    /// Present once the application serves calls to the leader.
    leader_calls: Option<LeaderCallSender>,
    share: Option<Share>,
    routine: Routine,
    memory: Memory,
    mailbox: Mailbox,
    clock: Clock,
    /// The time that the replica is given. It is read once per wake-up, and not for each input.
    now: Instant,
    started_at: Instant,
    ticked_at: Instant,
    published_at: Instant,
    /// When a timeout was last attributed to the replay.
    replay_explained_at: Option<Instant>,
    /// See [`Status::server`](crate::Status::server).
    is_server: bool,
    /// Nanoseconds between ticks. For a group, each status update chooses it again.
    interval: u64,
    /// Whether a watch or a metric showed the status of this group at its last tick.
    is_observed: bool,
    /// The store has refused a write, and the free space has not been checked since one succeeded.
    was_refused: bool,
    activity: Activity,
    /// A batch that takes longer to apply is reported as slow.
    slow_apply: Duration,
    /// The size of the last batch of requests.
    last_batch: usize,
    /// An empty buffer for the next run.
    run: Vec<LocalCommand>,
    /// Stop requests that wait for the disk lane. A stopped replica would ignore a job's failure.
    deferred_stops: Vec<Input>,
    /// The result of `Job::Stop`. Once it is set, the loop shuts the node down.
    ended: Option<Result<(), NodeError>>,
}

impl Driver {
    pub(crate) fn new(
        mut replica: Replica,
        components: Components,
        mailbox: Mailbox,
        clock: Clock,
        slow_apply: Duration,
    ) -> Self {
        let Components {
            network,
            storage,
            machine,
            callers,
            telemetry,
            publisher,
            leader_tasks,
            share,
        } = components;
        let now = clock.now();
        replica.notify(now, Notice::WallClock(unix_time()));
        Self {
            replica,
            network,
            storage,
            machine,
            callers,
            telemetry,
            publisher,
            leader_tasks,
            leader_calls: None,
            share,
            routine: Routine::default(),
            memory: Memory::default(),
            interval: nanos(TICK_INTERVAL),
            is_observed: false,
            was_refused: false,
            activity: Activity::Active,
            mailbox,
            clock,
            now,
            started_at: now,
            ticked_at: now,
            published_at: now,
            replay_explained_at: None,
            is_server: false,
            slow_apply,
            last_batch: 0,
            run: Vec::new(),
            deferred_stops: Vec::new(),
            ended: None,
        }
    }

    /// Runs the node until it stops, and returns the reason.
    pub(crate) async fn run(mut self: Box<Self>, mut inbox: Receiver) -> Result<(), NodeError> {
        // Whether this is a multi-thread runtime.
        let has_workers = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
        let timer = tokio::time::sleep_until(self.clock.runtime_instant(self.now));
        tokio::pin!(timer);
        // The deadline that the timer is set to.
        let mut armed_for = self.now;
        loop {
            // Finish all that the last batch has caused before waiting again.
            self.run_jobs();
            self.admit_clients();
            self.network.flush(self.now, &self.replica);
            self.callers.wake();
            if let Some(ended) = self.ended.take() {
                // Boxed, so that the future of a running node reserves no space for the shutdown.
                return Box::pin(self.shut_down(ended, inbox)).await;
            }
            // `tick` does the periodic work if it is due, and returns when it must be called again
            // at the latest.
            let tick = self.tick();
            let tick = self.leader_tasks.deadline().map_or(tick, |at| at.min(tick));
            let deadline = self.replica.deadline().map_or(tick, |at| at.min(tick));
            // Thousands of idle groups must not each keep the buffers of their last burst.
            if self.activity == Activity::Resting {
                inbox.shrink();
            }
            // An early wake-up is harmless, and cheaper than resetting the timer for every message.
            // A group is the exception: it has few messages, and each wake-up loads its state into
            // the CPU's cache again.
            if timer.is_elapsed()
                || deadline < armed_for
                || (self.share.is_some() && deadline > armed_for)
            {
                armed_for = deadline;
                timer.as_mut().reset(self.clock.runtime_instant(deadline));
            }
            let interest = self.interest();
            tokio::select! {
                biased;
                // The disk lane comes first, so that a full mailbox cannot delay the writes that
                // queue behind its job. The result may stop the node or move a deadline, so the
                // loop starts again.
                result = self.storage.completed(), if self.storage.is_busy() => {
                    self.disk_job_completed(result);
                    continue;
                }
                () = inbox.wait(interest) => {}
                () = &mut timer => {}
            }
            // A group may have to let the other groups of its host run first.
            if self.share.is_some() {
                self.prefetch();
                self.await_turn(&mut inbox, deadline < tick).await;
            }
            // A multi-thread runtime runs a woken task next, so the first caller to submit would
            // start a batch of one. `requeue` lets the other runnable callers submit too, and
            // `take` collects their requests. A lone caller is spared that delay: others are
            // expected only if the last batch had several requests, or some caller is still
            // waiting.
            if has_workers
                && inbox.requests() > 0
                && (self.last_batch > 1 || self.callers.any_waiting())
            {
                requeue().await;
                inbox.take(None);
            }
            self.handle_unawaited(&mut inbox);
            self.now = self.clock.now();
            // Handle messages before timeouts: a heartbeat that has arrived prevents an election.
            self.handle_batch(&mut inbox, BATCH_MAX);
            // The messages may have postponed the replica's deadline, so it is read again. A
            // deadline that they have only just made due may wait for the next iteration.
            if deadline <= self.now && self.replica.deadline().is_some_and(|at| at <= self.now) {
                // A deadline can change the status without ending the sleep, as when a conflict
                // expires.
                self.activity.end_rest();
                self.step(Input::Timeout);
            }
        }
    }

    /// An input on which no work of the replica depends stays in the mailbox until the next wake-up.
    fn interest(&self) -> Interest {
        // The result of a disk job would overtake the unawaited inputs.
        let may_delay = self.share.is_some() && !self.storage.is_busy();
        let delayed = || Delayed { inputs: self.replica.unawaited(), clock: self.clock };
        Interest { awaits_apply: self.replica.awaits_apply(), unawaited: may_delay.then(delayed) }
    }

    /// Requests all of the driver's memory at once. Thousands of groups do not fit in the CPU's
    /// cache, so a turn would otherwise wait for one cache line after another.
    fn prefetch(&self) {
        const CACHE_LINE: usize = 64;
        const NEAREST_CACHE: i32 = 0;
        let start = ptr::from_ref(self).cast::<u8>();
        for offset in (0..size_of::<Self>()).step_by(CACHE_LINE) {
            prefetch_read_data::<u8, NEAREST_CACHE>(start.wrapping_add(offset));
        }
    }

    /// Lets a group wait behind the others, unless it has work that a client or a peer awaits.
    ///
    /// When a host restarts or fails, thousands of groups wake at once. If all of them ran, they
    /// would miss their election timeouts. `is_replica_due` says whether the timer was set for a
    /// deadline of the replica, and not for a tick.
    async fn await_turn(&mut self, inbox: &mut Receiver, is_replica_due: bool) {
        let Some(share) = &self.share else { return };
        // Two kinds of work can wait: the timeout of a replica that has no leader and no request,
        // and connections that went up or down while the group was dormant.
        let can_wait = if inbox.is_empty() {
            is_replica_due && self.replica.only_lacks_leader()
        } else {
            self.activity != Activity::Active
        };
        if self.activity == Activity::Resting
            && inbox.is_empty()
            && !self.storage.is_busy()
            && self.replica.only_awaits_waking()
        {
            // Only the end of the sleep is due, which is the least urgent work of all. In both
            // branches, urgent work that arrives meanwhile ends the wait.
            let timer = self.replica.timer_deadline();
            let timer_at = self.clock.runtime_instant(timer.unwrap_or(self.now));
            tokio::select! {
                () = share.budgets.pace_last() => {}
                () = tokio::time::sleep_until(timer_at), if timer.is_some() => {}
                () = inbox.wait(Interest::ALL) => {}
            }
        } else if can_wait && !self.storage.is_busy() && inbox.has_only_link_changes() {
            tokio::select! {
                () = share.budgets.pace() => {}
                () = inbox.wait_for_work() => {}
            }
        }
        // Other groups may have used up the journal's reserve since this group's last check.
        if self.activity != Activity::Active {
            let reserve = self.storage.reader().reserve();
            self.replica.notify(self.now, Notice::StoreReserve(reserve));
        }
        // Traffic that does not wake the replica needs no tick. Anything else, such as a request or
        // a lost connection, may change the status, so the group ticks once more.
        if !inbox.has_only_traffic() {
            self.activity.end_rest();
        }
        // A `while_leader` task keeps its leader awake.
        self.replica.notify(self.now, Notice::PreventSleep(self.publisher.has_leader_task()));
    }

    /// Passes the result of a disk lane job to the replica, and resumes what waited for the lane.
    fn disk_job_completed(&mut self, result: Option<Input>) {
        self.now = self.clock.now();
        self.activity.end_rest();
        self.step_if(result);
        self.run_jobs();
        // A check of the free space is postponed while the lane is busy, and the ticks of a dormant
        // group do not make up for it.
        if self.activity != Activity::Active {
            self.storage.check_space_if_due(self.now, None);
        }
        // If the lane has started another job, `handle` defers these again.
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
        // The stopped replica refuses each remaining request, so every caller gets an outcome.
        inbox.close();
        self.handle_batch(&mut inbox, usize::MAX);
        self.run_jobs();
        let span = node_span(&self.replica);
        let last = self.replica.take_final_state();
        if let Some(position) = last.as_ref().and_then(|state| state.stopped_at) {
            self.on_disk(move |log| {
                if let Err(error) = log.set_stopped_at(position) {
                    let effect = "after the restart, local reads will wait for a leader";
                    tracing::warn!(%error, "cannot record the applied index: {effect}");
                }
                None
            });
        }
        let last = last.map(|state| FinalSnapshot::new(*state, &self.storage, span.clone()));
        let machine = self.machine.close(self.now, span, last);
        self.network.shutdown();
        // This withdraws the lease and publishes the final status, before the slow steps below.
        drop((self.publisher, self.telemetry, self.replica, self.callers));
        // The final snapshot needs the log open, and no other snapshot being written.
        let mut checkpointed = Ok(());
        let stored = self.storage.close(async { checkpointed = machine.await }).await;
        stored.map_err(NodeError::from).and(ended).and(checkpointed)
    }

    /// Passes an input to the replica, after updating the components that depend on it.
    fn step(&mut self, input: Input) {
        // The status reports how long log writes take.
        if let Input::Persisted { write } | Input::WriteFailed { write, .. } = &input {
            self.storage.write_ended(*write, self.now);
        }
        match &input {
            // The *quota* limits the size of the state. The replica counts unapplied entries
            // towards it, so it needs the new usage before it learns that these entries are
            // applied.
            Input::Applied { index } => {
                self.machine.applied(*index, self.now);
                self.replica.notify(self.now, Notice::QuotaUsage(self.publisher.quota_usage()));
            }
            // A recoverable failure, such as a full disk, is not logged here: the replica retries
            // the write, and reports only the first failure in a row. It needs a new measurement of
            // the free space.
            Input::WriteFailed { cause, .. } if cause.is_recoverable() => {
                self.was_refused = true;
                self.storage.check_space(self.now);
            }
            Input::WriteFailed { reason, .. } => {
                tracing::error!(parent: &node_span(&self.replica), reason, "log write failed");
            }
            // The measurement of free space that is in flight may predate this write. The notice
            // makes the replica deduct the write from the result, or a leader could accept more
            // than its volume holds.
            Input::Persisted { .. } if self.storage.is_checking_space() => {
                self.replica.notify(self.now, Notice::MeasuringSpace);
            }
            // A write has succeeded after a refused one. Measure now, or the node could count as
            // full until the next periodic check, although it stores entries.
            Input::Persisted { .. } if self.was_refused => {
                self.was_refused = false;
                self.storage.check_space(self.now);
            }
            // A measurement of the free space has ended.
            Input::Room { .. } => {
                self.storage.space_checked();
                // The other periodic checks of the disk have no timer of their own, and run now.
                // This one finds out whether the state machine's files were deleted or replaced.
                self.machine.check_files();
                // A storage engine can shrink without a command. At the quota, commands may all be
                // refused, so no `Input::Applied` would report the lower usage.
                self.replica.notify(self.now, Notice::QuotaUsage(self.publisher.quota_usage()));
                self.save_history_if_due();
            }
            // The caller has dropped its request, and needs no response.
            Input::Cancel { token } => drop(self.callers.remove(*token)),
            // A link keeps its ID when it reconnects. The requests and responses that are queued
            // for it belong to the previous connection.
            Input::Signal { link, signal: Signal::Up | Signal::Down(_) } => {
                self.network.forget_queues(*link);
            }
            _ => {}
        }
        self.advance(|replica, now| replica.step(now, input));
    }

    /// Runs a step of the replica. If that ends the replay of the log after a restart, publishes
    /// the status at once, because local reads wait for that change.
    fn advance<T>(&mut self, step: impl FnOnce(&mut Replica, Instant) -> T) -> T {
        let was_replaying = self.replica.is_replaying();
        let result = step(&mut self.replica, self.now);
        if was_replaying && !self.replica.is_replaying() {
            self.publish_status();
        }
        result
    }

    /// Saves the feed's history in the background, if a save is due or has failed. The *feed*
    /// delivers the applied commands to consumers, and its *history* has what the log does not
    /// show, such as the items that each command emitted.
    ///
    /// The state machine's task normally does that after a batch, but a node with a full disk
    /// applies no batch. It would neither remove the history of compacted entries, nor write the
    /// rest when the space returns.
    fn save_history_if_due(&self) {
        let log = self.machine.applied_log();
        if log.history.awaits_save() {
            let store = self.storage.feed();
            self.storage.workers().spawn_blocking(move || log.history.save(&*store));
        }
    }

    /// Returns whether a change of the leader tasks may have given the replica new jobs.
    fn update_leader_tasks(&mut self) -> bool {
        if !self.publisher.has_leader_task() && self.leader_tasks.is_idle() {
            return false;
        }
        let was_stuck = self.leader_tasks.is_stuck();
        let has_changed = self.leader_tasks.update(&mut self.replica, self.now);
        if self.leader_tasks.is_stuck() != was_stuck {
            self.telemetry.report("skiff-leader-tasks".to_owned(), self.leader_tasks.conditions());
            self.publish_status();
        }
        has_changed
    }

    fn step_if(&mut self, result: Option<Input>) {
        if let Some(input) = result {
            self.step(input);
        }
    }

    /// Passes the queued requests of remote clients to the replica, as far as their budget allows.
    fn admit_clients(&mut self) {
        let admitted = self.network.admit(self.now, &self.replica);
        if !admitted.is_empty() {
            admitted.into_iter().for_each(|input| self.replica.step(self.now, input));
            self.run_jobs();
        }
    }
}
