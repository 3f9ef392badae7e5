//! The driver's side of the state machine: its task, and the batches in flight.
//!
//! The state machine is the application's code, and may be slow or block. The driver therefore does
//! not call it. It queues `Work` in the `MachineLane`, and a separate task runs that work in order
//! and sends the results to the mailbox. Local reads bypass the queue, and take the state machine's
//! read lock, or [read its last commit](access).
//!
//! For example, for a `Job::Apply` the lane records the batch's last index and queues the batch.
//! The record stays until `Input::Applied` passes that index. Meanwhile, the driver uses it to
//! report a slow batch, and to time out a caller in the batch.
//!
//! The module uses these terms:
//!
//! - A *durable* state machine keeps its state in its own files, and syncs them at each
//!   *checkpoint*.
//! - The *feed* delivers the applied commands to consumers, with any *items* that they emitted in
//!   `apply`. Its *history* stores what the log does not show, such as those items. A *feed hold*
//!   keeps the log for a consumer.
//! - A `Hold` has nothing to do with feeds. Tokio advances the paused clock of a test whenever the
//!   runtime is idle, and a `Hold` prevents that while a job runs on another thread.
//! - A *host* runs the nodes of many clusters in one process, with one pool of threads for their
//!   state machines.
//! - `workers` counts the background work for which `Node::stop` waits, so that the node's files
//!   are free afterwards.

mod access;
mod erased;
mod file_check;
mod queries;
mod query_task;
mod source;
mod space_guard;
mod task;

use std::{
    collections::VecDeque,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use skiff_replica::{
    Index, Instant, Refused, ReplicaError, StartError, Token,
    storage::{FeedStore, Remark},
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};
use tracing::{Span, warn};

pub(super) use self::{erased::Committed, queries::Query, task::Work};
use self::{
    erased::SharedMachine,
    file_check::FileCheck,
    queries::{DeferredQueries, WaitingQuery},
    query_task::{Answerer, QueryLane, QueryTask},
    source::DeferredOpen,
    task::{MachineHandle, MachineTask, OwnThread, QueuedWork},
};
pub(crate) use self::{
    erased::{Hooks, Machine, MachineType},
    source::{MachineSlot, MachineSource},
};
use super::{
    applied::AppliedLog,
    callers::{BatchWaiters, remove_waiter},
    final_snapshot::FinalSnapshot,
    mailbox::Mailbox,
    shutdown::CHECKPOINT_TIMEOUT,
    storage::Storage,
    wakeups::{Relay, Wakeups},
};
use crate::{
    clock::{Clock, nanos},
    error::NodeError,
    host::pool::Pool,
    interrupt::Interrupt,
    options::Options,
    telemetry::{EventBus, NodeMetrics},
    threads::{self, ExitWait},
};

/// How long a node that ends waits for the state machine's thread, so that no `apply` follows and
/// the state machine's files are free for a restart. A stuck thread is left behind.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a state machine runs. `application` is the callers' runtime, which is also the current one
/// for the state machine's code.
pub(crate) enum Executor {
    /// A task on the driver's runtime.
    Task,
    /// A thread of its own, which wakes the callers through `relay`.
    Thread { application: Handle, relay: Relay },
    /// A host's threads.
    Pool { application: Handle, pool: Arc<Pool> },
}

impl Executor {
    /// The *relay*, if the node has one: a task on the callers' runtime that wakes a batch of
    /// callers for the cost of one wake-up across threads. Without it, each caller is woken
    /// directly.
    pub(crate) fn relay(&self) -> Option<Relay> {
        match self {
            Self::Thread { relay, .. } => Some(relay.clone()),
            Self::Task | Self::Pool { .. } => None,
        }
    }

    /// The setting of a state machine that leaves the driver's runtime, and the means to await its
    /// end.
    fn into_own_thread(self) -> Option<(OwnThread, ExitWait)> {
        let (runtime, pool) = match self {
            Self::Task => return None,
            Self::Thread { application, .. } => (application, None),
            Self::Pool { application, pool } => (application, Some(pool)),
        };
        let (running, exit) = ExitWait::new(EXIT_TIMEOUT);
        Some((OwnThread { runtime, subscriber: threads::subscriber(), pool, running }, exit))
    }
}

/// A state machine, and how to run it.
pub(crate) struct MachineSetup<'a> {
    pub(crate) initial: Initial,
    /// The builder's functions that answer remote queries and recognise slow commands.
    pub(crate) hooks: Hooks,
    pub(crate) options: &'a Options,
    pub(crate) executor: Executor,
}

/// The state machine that a node starts with.
pub(crate) enum Initial {
    Open(SharedMachine, MachineType),
    /// The node has lost data, and rejoins as a new node. The state machine is opened after its old
    /// files are *quarantined*: renamed, so that they are kept but no longer used.
    Deferred(MachineSource),
}

impl Initial {
    pub(crate) const fn machine_type(&self) -> MachineType {
        let (Self::Open(_, machine_type) | Self::Deferred(MachineSource { machine_type, .. })) =
            self;
        *machine_type
    }

    /// Adds the state machine's own reason to the error of a start that lacks its data.
    pub(crate) fn explain(&self, mut error: StartError) -> StartError {
        if let StartError::StateLost { cause, .. } = &mut error
            && let Self::Open(machine, _) = self
            && let Ok(mut machine) = machine.try_write()
        {
            *cause = machine.opening_failure();
        }
        error
    }
}

/// Ends the state machine's work when dropped, however the node ends.
struct Teardown {
    slot: MachineSlot,
    /// Whether the state machine stores its own data. Its files are then released.
    is_durable: bool,
    /// Tells the task to drop its remaining jobs.
    is_abandoned: Arc<AtomicBool>,
    interrupt: Interrupt,
    applied: Arc<AppliedLog>,
    /// Keeps the store open until the history is saved for the last time.
    _feed: Option<Arc<dyn FeedStore>>,
}

impl Teardown {
    /// Saves the state if the stored data is corrupt, and then releases the state machine.
    async fn finish(self, last: Option<FinalSnapshot>) -> Result<(), NodeError> {
        let finish = move || {
            // Moves all of it, so that the state machine is also closed on this thread.
            let teardown = self;
            let Some(last) = last else { return Ok(()) };
            let machine = teardown.slot.get().map(|access| access.machine);
            // Only a state machine that is stuck in a job is still locked.
            let machine = machine.as_ref().and_then(|machine| machine.try_read().ok());
            last.save_if_needed(machine.as_deref(), &teardown.applied)
        };
        // The runtime may be shutting down.
        spawn_blocking(finish).await.unwrap_or(Ok(())).map_err(NodeError::from)
    }
}

impl Drop for Teardown {
    fn drop(&mut self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
        self.interrupt.stop();
        self.applied.close();
        if self.is_durable {
            self.slot.close();
        }
    }
}

/// A batch that is queued or being applied.
struct BatchInFlight {
    /// The index of its first entry.
    first: Index,
    /// The index of its last entry.
    last: Index,
    /// Its local callers; `None` if it has none.
    callers: Option<BatchWaiters>,
}

/// The queue of the state machine's task, and the means to end that task.
pub(crate) struct MachineLane {
    work: mpsc::UnboundedSender<QueuedWork>,
    /// Bypasses `work` for an engine with a commit reader. `None` if the node answers no queries.
    queries: Option<QueryLane>,
    teardown: Teardown,
    /// Present if the state machine has its own thread. Dropped after the fields that end it.
    thread: Option<ExitWait>,
    clock: Clock,
    task: MachineHandle,
    /// Opens a deferred state machine, once the node's old files are quarantined.
    opener: Option<oneshot::Sender<Vec<Remark>>>,
    files: Arc<FileCheck>,
    /// The batches in flight, oldest first.
    batches: VecDeque<BatchInFlight>,
    /// When the current batch began; `None` once it has been reported as slow.
    busy_since: Option<Instant>,
    /// When the state machine last finished a batch, or received one while idle.
    progressed_at: Instant,
}

impl MachineLane {
    /// Starts the state machine's task, or the task that waits to open a deferred state machine.
    pub(crate) fn new(
        setup: MachineSetup<'_>,
        clock: Clock,
        storage: &Storage,
        mailbox: &Mailbox,
        events: Arc<EventBus>,
        metrics: &NodeMetrics,
    ) -> Self {
        let MachineSetup { initial, hooks, options, executor } = setup;
        let machine_type = initial.machine_type();
        let (work, queue) = mpsc::unbounded_channel();
        let relay = executor.relay();
        // The task gets `own_thread`. The lane keeps `thread`, which waits briefly for the task's
        // end if the lane is dropped. Both are `None` if the task runs on the driver's runtime.
        let (own_thread, thread) = executor.into_own_thread().unzip();
        let emits = machine_type.emits;
        let is_abandoned = Arc::default();
        let applied = Arc::new(AppliedLog::new(emits));
        // A node without feeds or sessions normally saves no history. Emitted items cannot be
        // recovered from the log, so `require` has them saved even before a feed is opened.
        if emits {
            applied.history.require();
        }
        let files = Arc::<FileCheck>::default();
        let interrupt = Interrupt::default();
        // Local reads get the state machine from the slot. A reader keeps a durable state machine's
        // files open, so it counts as a worker, and `Node::stop` waits for it too.
        let slot = MachineSlot::new(machine_type.is_durable.then(|| storage.workers().clone()));
        let queries = hooks.query.map(|start| {
            let workers = storage.workers().clone();
            let application = own_thread.as_ref().map(|thread| thread.runtime.clone());
            QueryLane::new(QueryTask {
                answerer: Answerer { slot: slot.clone(), applied: Arc::clone(&applied), start },
                queries: DeferredQueries::new(options.max_deferred_queries, workers),
                application: application.unwrap_or_else(Handle::current),
                interrupt: interrupt.clone(),
                mailbox: mailbox.clone(),
            })
        });
        // A deferred state machine is opened later, so the task's parts are gathered in a closure
        // that lacks only the state machine. Until the closure runs, jobs wait in `queue`.
        let spawn = {
            let interrupt = interrupt.clone();
            let files = Arc::clone(&files);
            let mailbox = mailbox.clone();
            let wakeups = Wakeups::new(relay);
            let is_abandoned = Arc::clone(&is_abandoned);
            let applied = Arc::clone(&applied);
            let done = metrics.local.done.clone();
            let latency = metrics.apply.clone();
            let sessions = metrics.session_gauges();
            let (store, snapshots) = storage.snapshots();
            let workers = storage.workers().clone();
            let runs_timers = options.timers;
            let digests = task::DigestJobs::new(options);
            let queries = DeferredQueries::new(options.max_deferred_queries, workers.clone());
            // Weak, like `store`, so that a stuck state machine does not keep the data directory
            // locked. `Teardown` has a strong reference.
            let feed = Arc::downgrade(&storage.feed());
            move |machine| {
                // No job holds a paused clock yet, but the new thread's first reports wake the
                // driver. If the thread is preempted in the middle of that wake-up, tokio regards
                // the driver as woken without having queued it, so even its timer cannot make it
                // run. The runtime would look idle, and skip to the application's timeouts.
                let start_hold = own_thread.as_ref().and_then(|_| clock.hold(clock.now()));
                let task = MachineTask {
                    is_abandoned,
                    interrupt,
                    applied,
                    // The driver knows of no timer and no feed holds yet. The task reports those of
                    // the opened state before its first job.
                    timer: Ok(None),
                    holds: None,
                    reported_results: None,
                    requires_login: false,
                    is_checkpoint_postponed: false,
                    runs_timers,
                    emits,
                    unreported_items: 0,
                    digests,
                    queries,
                    files,
                    wakeups,
                    results: Vec::new(),
                    machine,
                    mailbox,
                    events,
                    hooks,
                    done,
                    latency,
                    sessions,
                    store,
                    feed,
                    snapshots,
                    workers,
                    start_hold,
                };
                task.spawn(queue, own_thread)
            }
        };
        let (task, opener) = match initial {
            Initial::Open(machine, _) => (spawn(slot.put(machine)), None),
            Initial::Deferred(source) => {
                // The driver takes `opener`, and uses it once the store has quarantined the files.
                let (opener, quarantined) = oneshot::channel();
                let deferred = DeferredOpen {
                    quarantined,
                    source,
                    slot: slot.clone(),
                    mailbox: mailbox.clone(),
                };
                (storage.workers().spawn(deferred.open(spawn)), Some(opener))
            }
        };
        let teardown = Teardown {
            slot,
            is_durable: machine_type.is_durable,
            is_abandoned,
            interrupt,
            applied,
            _feed: Some(storage.feed()),
        };
        let batches = VecDeque::new();
        Self {
            work,
            queries,
            teardown,
            thread,
            clock,
            task,
            opener,
            files,
            batches,
            busy_since: None,
            // A placeholder: `apply` sets this with the first batch, before it is read.
            progressed_at: Instant(0),
        }
    }

    pub(crate) fn slot(&self) -> MachineSlot {
        self.teardown.slot.clone()
    }

    pub(crate) fn applied_log(&self) -> Arc<AppliedLog> {
        Arc::clone(&self.teardown.applied)
    }

    /// Takes the sender that opens a deferred state machine. It carries the store's warnings.
    pub(super) const fn take_opener(&mut self) -> Option<oneshot::Sender<Vec<Remark>>> {
        self.opener.take()
    }

    pub(super) fn batches_in_flight(&self) -> usize {
        self.batches.len()
    }

    /// Queues a job. If it runs on another thread, it holds a paused clock until it is done.
    pub(super) fn submit(&self, work: Work, now: Instant) {
        let hold = self.thread.as_ref().and_then(|_| self.clock.hold(now));
        let _ended = self.work.send(QueuedWork { work, hold });
    }

    /// Queues a remote query, whose index is applied.
    pub(super) fn query(&mut self, query: Query, now: Instant) {
        match &mut self.queries {
            Some(queries) if self.teardown.slot.has_commit_reader() => {
                queries.submit(WaitingQuery { query, hold: self.clock.hold(now) });
            }
            _ => self.submit(Work::Query(query), now),
        }
    }

    /// Fails all reads from now on, also those during the batches in flight.
    pub(super) fn close_diverged(&self, index: Index, reason: String, now: Instant) {
        self.teardown.applied.record_divergence();
        self.submit(Work::Close { index, reason }, now);
    }

    /// Has a durable state machine check that its files are in place. Nothing waits for the result,
    /// so this does not hold a paused clock.
    pub(super) fn check_files(&self) {
        if self.teardown.is_durable && self.files.request() {
            let _ended = self.work.send(QueuedWork { work: Work::CheckFiles, hold: None });
        }
    }

    /// Queues a batch, and records it as in flight.
    pub(super) fn apply(&mut self, apply: Committed, callers: Option<BatchWaiters>, now: Instant) {
        if let Some(first) = apply.entries.first()
            && let Some(last) = apply.entries.last()
        {
            // Behind another batch, this one's time starts only when that one is applied.
            if self.batches.is_empty() {
                self.busy_since = Some(now);
                self.progressed_at = now;
            }
            self.batches.push_back(BatchInFlight {
                first: first.index,
                last: last.index,
                callers: callers.clone(),
            });
        }
        self.submit(Work::Apply { apply, callers }, now);
    }

    /// Records that all entries up to `index` are applied.
    pub(super) fn applied(&mut self, index: Index, now: Instant) {
        let done = self.batches.partition_point(|batch| batch.last <= index);
        self.batches.drain(..done);
        // A slow batch is applied in parts.
        if let Some(batch) = self.batches.front_mut() {
            batch.first = batch.first.max(index.next());
        }
        self.busy_since = Some(now);
        self.progressed_at = now;
    }

    /// Nanoseconds since the state machine last made progress, if it has a batch to apply.
    pub(super) fn pending_for(&self, now: Instant) -> Option<u64> {
        self.batches.front().map(|_| now.since(self.progressed_at))
    }

    /// The entry that is being applied, if the engine reports it, and otherwise the whole batch.
    pub(super) fn applying(&self) -> Option<RangeInclusive<u64>> {
        let batch = self.batches.front()?;
        let entries = batch.first.0..=batch.last.0;
        let reported = self.teardown.interrupt.reported_entry().0;
        Some(if entries.contains(&reported) { reported..=reported } else { entries })
    }

    /// Fails a caller whose batch is still in flight.
    pub(super) fn refuse(&self, token: Token, reason: Refused) {
        if let Some(waiter) =
            self.batches.iter().find_map(|batch| remove_waiter(batch.callers.as_ref()?, token))
        {
            waiter.refuse(reason);
        }
    }

    /// Returns the last submitted index if the current batch has taken longer than `limit`. Reports
    /// each batch once.
    pub(super) fn check_slow(&mut self, now: Instant, limit: Duration) -> Option<Index> {
        let last = self.batches.back()?.last;
        self.busy_since.take_if(|since| now.since(*since) > nanos(limit)).map(|_| last)
    }

    /// Ends the task's queue at once. The returned future waits for the task. That includes a
    /// durable state machine's final checkpoint, which shortens the next start, the `last`
    /// check for corruption, and the closing of the state machine.
    pub(super) fn close(
        self,
        now: Instant,
        span: Span,
        last: Option<FinalSnapshot>,
    ) -> impl Future<Output = Result<(), NodeError>> {
        let Self { task, teardown, thread, clock, .. } = self;
        // An engine that waits for disk space, or runs a long query, would delay the stop.
        teardown.interrupt.stop();
        let hold = thread.as_ref().and_then(|_| clock.hold(now));
        // Dropping the `ExitWait` would block the driver's thread. The future below waits instead.
        thread.into_iter().for_each(ExitWait::skip);
        async move {
            let _hold = hold;
            if !teardown.is_durable {
                let _ended_or_stuck = tokio::time::timeout(EXIT_TIMEOUT, task).await;
                return teardown.finish(last).await;
            }
            let ended = tokio::time::timeout(CHECKPOINT_TIMEOUT, task).await;
            // This runs even if the task is stuck, so that the stored data is still checked.
            teardown.finish(last).await?;
            match ended {
                // The task ended in time, but its last checkpoint failed.
                Ok(Ok(Err(error))) => Err(ReplicaError::machine_state("keep", error).into()),
                Ok(_) => Ok(()),
                Err(_) => {
                    warn!(
                            target: "skiff::driver",
                            parent: &span,
                        "the state machine did not finish its final checkpoint within \
                         {CHECKPOINT_TIMEOUT:?}; the next start reapplies the entries since the \
                         previous checkpoint"
                    );
                    Ok(())
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Mutex, task::Poll};

    use super::*;
    use crate::driver::{
        callers::{BatchWaiter, Caller},
        reply::{channel, tests::poll},
    };

    /// A lane with batches up to entries 3 and 5 in flight since time 0.
    fn lane(callers: BatchWaiters) -> MachineLane {
        MachineLane {
            work: mpsc::unbounded_channel().0,
            queries: None,
            thread: None,
            clock: Clock::start(),
            task: tokio::spawn(async { Ok(()) }),
            teardown: Teardown {
                slot: MachineSlot::new(None),
                is_durable: false,
                is_abandoned: Arc::default(),
                interrupt: Interrupt::default(),
                applied: Arc::default(),
                _feed: None,
            },
            opener: None,
            files: Arc::default(),
            batches: VecDeque::from([
                BatchInFlight { first: Index(1), last: Index(3), callers: None },
                BatchInFlight { first: Index(4), last: Index(5), callers: Some(callers) },
            ]),
            busy_since: Some(Instant(0)),
            progressed_at: Instant(0),
        }
    }

    #[tokio::test]
    async fn each_slow_batch_is_reported_once() {
        let mut lane = lane(BatchWaiters::default());
        let limit = Duration::from_nanos(10);
        assert_eq!(lane.check_slow(Instant(10), limit), None);
        assert_eq!(lane.check_slow(Instant(11), limit), Some(Index(5)));
        assert_eq!(lane.check_slow(Instant(50), limit), None);
        lane.applied(Index(3), Instant(50));
        assert_eq!(lane.check_slow(Instant(61), limit), Some(Index(5)));
        lane.applied(Index(5), Instant(70));
        assert_eq!((lane.check_slow(Instant(99), limit), lane.batches_in_flight()), (None, 0));
    }

    #[tokio::test]
    async fn a_reported_entry_narrows_only_its_own_batch() {
        let mut lane = lane(BatchWaiters::default());
        lane.teardown.interrupt.during(|| Interrupt::report_entry(Index(2)));
        assert_eq!(lane.applying(), Some(2..=2));
        lane.applied(Index(3), Instant(1));
        assert_eq!(lane.applying(), Some(4..=5));
    }

    #[tokio::test]
    async fn a_caller_can_be_refused_while_its_batch_is_in_flight() {
        let (reply, mut answer) = channel();
        let waiter = BatchWaiter { token: Token(9), caller: Caller::Session(reply) };
        let lane = lane(Arc::new(Mutex::new(vec![waiter])));
        lane.refuse(Token(8), Refused::ResponseLost);
        assert!(poll(&mut answer).is_pending());
        lane.refuse(Token(9), Refused::ResponseLost);
        assert!(matches!(poll(&mut answer), Poll::Ready(Some(Err(_)))));
    }
}
