//! Applies commands and answers their callers on a separate task or thread. On another thread, a
//! slow state machine delays neither heartbeats nor elections. As a task, it can block a thread
//! that it shares with the driver.
//!
//! This file has the task's loop and its queries. Its other jobs are in [`apply`], [`storing`] and
//! [`digest`].
//!
//! The *driver* is the node's main task, and runs the *replica*, its logic without I/O. It queues
//! `Work` for this task, and gets the results through its `mailbox`. Further terms:
//!
//! - A *checkpoint* makes a durable state machine sync its own files.
//! - A *digest* is a hash of the state, by which the nodes detect divergence.
//! - The state machine's *timer* is a command that it wants the leader to append at a given time.
//! - The *feed* delivers the applied commands to consumers, with any *items* that they emitted. Its
//!   *history* stores what the log does not show, and a *feed hold* keeps the log for a consumer.
//! - A `Hold` has nothing to do with feeds. It keeps the paused clock of a test from advancing
//!   while another thread works.
//! - A *host* runs the nodes of many clusters in one process, with one pool of threads for their
//!   state machines.

mod apply;
mod digest;
mod storing;

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use metrics::{Counter, Gauge, Histogram};
use skiff_replica::{
    ApplyError, Checkpoint, FeedHold, Index, Input, MachineError, Outcome, Position, Refused,
    ResultsKey, StartedQuery, Token,
    core::NodeId,
    storage::{FeedStore, LogReader, SnapshotMeta, SnapshotStore},
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::JoinHandle,
};
use tracing::Dispatch;

pub(super) use self::digest::DigestJobs;
use super::{
    erased::{Committed, Hooks, SharedMachine},
    file_check::FileCheck,
    queries::{AnsweredQuery, DeferredQueries, LARGE_RESPONSE, Query, WaitingQuery, interruptible},
};
use crate::{
    clock::Hold,
    driver::{
        applied::AppliedLog,
        callers::BatchWaiters,
        mailbox::{Mailbox, Message, Timer},
        storage::{BackupStreams, SnapshotWork},
        wakeups::Wakeups,
        workers::Workers,
    },
    host::pool::Pool,
    interrupt::Interrupt,
    telemetry::EventBus,
    threads,
};

/// The task runs queued jobs for this long before it yields. If it yielded after each, callers
/// would return one batch at a time, and small batches would never merge again.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// A batch above this size ends the time slice: it gains nothing from merging with the next.
const LARGE_BATCH: usize = 256 << 10;

/// The state machine's task. Its result is that of the last checkpoint.
pub(crate) type MachineHandle = JoinHandle<Result<(), MachineError>>;

/// A job for the state machine. Jobs run in order.
pub(crate) enum Work {
    Apply { apply: Committed, callers: Option<BatchWaiters> },
    Capture { log: Arc<dyn LogReader> },
    Restore { content: Bytes, mark: Box<Checkpoint> },
    RestoreSnapshot { position: Position, node: NodeId },
    Checkpoint { mark: Box<Checkpoint>, is_final: bool, ignores_holds: bool },
    TakeSnapshot { meta: Box<SnapshotMeta>, log: Arc<dyn LogReader> },
    StreamSnapshot { meta: Box<SnapshotMeta>, log: Arc<dyn LogReader>, streams: BackupStreams },
    CheckFiles,
    Digest { index: Index, is_requested: bool },
    Close { index: Index, reason: String },
    Query(Query),
    Respond { token: Token, result: Result<Bytes, Refused> },
}

/// A job that waits for the state machine.
pub(crate) struct QueuedWork {
    /// The job to run.
    pub(super) work: Work,
    /// Keeps a paused clock from advancing until a job on another thread is done.
    pub(super) hold: Option<Hold>,
}

/// The jobs for the state machine.
pub(crate) type Queue = mpsc::UnboundedReceiver<QueuedWork>;

/// The setting of a state machine that runs on its own thread.
pub(crate) struct OwnThread {
    /// The application's runtime, which is the current one for the state machine's code.
    pub(super) runtime: Handle,
    /// The `tracing` subscriber for a new thread.
    pub(super) subscriber: Option<Dispatch>,
    /// A host's threads, which take the place of the state machine's own.
    pub(super) pool: Option<Arc<Pool>>,
    /// Dropped when the task ends. A node that is dropped waits briefly for that, so that no
    /// `apply` follows.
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
    /// The rejections and the migration that the driver has been given.
    pub(super) reported_results: Option<ResultsKey>,
    /// Whether the driver has been told that a login is required.
    pub(super) requires_login: bool,
    /// Whether the last checkpoint was left out.
    pub(super) is_checkpoint_postponed: bool,
    pub(super) digests: DigestJobs,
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
    /// Counts the background work for which `Node::stop` waits.
    pub(super) workers: Workers,
    /// Holds a paused clock until the state machine's thread has made its first reports.
    pub(super) start_hold: Option<Hold>,
}

impl MachineTask {
    /// Runs until the driver ends. An uncaught panic in application code, such as a response's
    /// `Drop`, stops the node, which could apply nothing more without this task.
    ///
    /// The task's result is that of the last checkpoint.
    ///
    /// Without `thread`, the task runs on the current runtime. Otherwise it runs in the host's pool
    /// or on a new thread. In each case, the returned handle belongs to a supervising task, which
    /// reports a panic to the replica.
    pub(crate) fn spawn(self, work: Queue, thread: Option<OwnThread>) -> MachineHandle {
        // A panic inside the state machine's methods is caught there, and reported as an error.
        // This message is for any panic that escapes, wherever it arose. It only names the expected
        // source: application code that runs as a response is delivered or dropped.
        const PANICKED: &str = "the state machine task panicked while delivering responses";
        let machine = Arc::clone(&self.machine);
        let mailbox = self.mailbox.clone();
        let workers = self.workers.clone();
        let fail = async move |reason: String| {
            let index = machine.read().await.applied();
            let cause = MachineError::new(reason);
            mailbox.input(Input::MachineFailed(ApplyError { index, cause: cause.clone() }));
            Err(cause)
        };
        let Some(OwnThread { runtime, subscriber, pool, running }) = thread else {
            // Only the supervisor counts as a worker. That is enough, because it awaits the task.
            let task = tokio::spawn(self.run(work));
            return workers.spawn(async move {
                match task.await {
                    Ok(last) => last,
                    Err(error) if error.is_panic() => fail(PANICKED.to_owned()).await,
                    // Nothing aborts the task, so the runtime is shutting down, and the driver with
                    // it.
                    Err(_) => Ok(()),
                }
            });
        };
        // The result returns through a channel. Neither a thread nor the pool cancels a task, so if
        // `end` is dropped without a result, the task has panicked.
        let (end, ended) = oneshot::channel();
        // Boxed, because the enclosing future would otherwise reserve space for a second copy.
        let task = Box::pin(self.run(work));
        let task = async move {
            let _gone = end.send(task.await);
            drop(running);
        };
        let started = match pool {
            // The pool's threads already have the application's runtime and a subscriber.
            Some(pool) => {
                pool.spawn(task);
                Ok(())
            }
            None => threads::spawn("skiff-machine", subscriber, move || {
                threads::block_on(&runtime, task)
            }),
        };
        workers.spawn(async move {
            // A thread that could not start has dropped the task and `end`, so this does not hang.
            match (started, ended.await) {
                (Ok(()), Ok(last)) => last,
                (Ok(()), Err(_)) => fail(PANICKED.to_owned()).await,
                (Err(error), _) => {
                    fail(format!("cannot start the state machine's thread: {error}")).await
                }
            }
        })
    }

    /// Runs the jobs in order, until the queue is closed and empty, or the node has abandoned them.
    /// Returns the result of the last checkpoint, because a driver that is shutting down no longer
    /// reads its mailbox.
    async fn run(mut self, mut work: Queue) -> Result<(), MachineError> {
        // This installs a callback. An engine that already knows of corruption may call it at once.
        self.stop_on_corruption().await;
        let machine = Arc::clone(&self.machine);
        // The driver and the application's `Node` handles need the applied index, the timer and the
        // feed holds of the opened state before any job runs.
        self.state_replaced(&*machine.write().await);
        self.start_hold = None;
        let mut last = Ok(());
        // The start of the current time slice; `None` if the next job begins a new one.
        let mut slice_began = None;
        // `hold` lives until the end of the iteration, so a paused clock stands still until the
        // job's results are flushed. A deferred query takes its `hold` with it instead.
        while let Some(QueuedWork { work: one, mut hold }) = self.next(&mut work).await
            && !self.is_abandoned.load(Ordering::Relaxed)
        {
            let began = slice_began.take().unwrap_or_else(Instant::now);
            let is_large =
                matches!(&one, Work::Apply { apply, .. } if apply.entries.size() > LARGE_BATCH);
            match one {
                Work::Apply { apply, callers } => {
                    self.apply_in_parts(apply, callers.as_ref()).await
                }
                Work::Capture { log } => self.capture(&log).await,
                Work::Restore { content, mark } => self.restore(&content, *mark).await,
                Work::RestoreSnapshot { position, node } => {
                    self.restore_snapshot(position, node).await;
                }
                Work::Checkpoint { mark, is_final, ignores_holds } => {
                    last = self.checkpoint(*mark, is_final, ignores_holds).await;
                }
                Work::TakeSnapshot { meta, log } => {
                    self.take_snapshot(meta, &log).await;
                }
                Work::StreamSnapshot { meta, log, streams } => {
                    self.stream_snapshot(*meta, &log, streams).await;
                }
                // The driver requests this periodically, to learn whether the state machine's files
                // were deleted or replaced. The size that counts towards the node's quota is
                // recorded too, because it can fall without a command.
                Work::CheckFiles => {
                    let machine = self.machine.read().await;
                    self.files.run_requested(&*machine, &self.mailbox);
                    self.applied.record_usage(machine.quota_usage());
                }
                Work::Digest { index, is_requested } => self.digest(index, is_requested).await,
                // The state is known to be wrong, so all further reads must fail.
                Work::Close { index, reason } => self.machine.write().await.close(index, reason),
                Work::Query(query) => self.answer(query, &mut hold).await,
                // `next` creates this job when a query on a blocking thread has finished.
                Work::Respond { token, result } => self.respond(token, result).await,
            }
            self.flush();
            // With an empty queue, the task normally yields anyway, to wait for the next job.
            if work.is_empty() {
                continue;
            }
            if !is_large && began.elapsed() < TIME_SLICE {
                slice_began = Some(began);
            } else {
                // Let the answered callers, the driver and the sockets run before the next job.
                tokio::task::yield_now().await;
            }
        }
        // If the last save of the feed's history failed, a part of it may be only in memory. This
        // is the last chance to save that part.
        if self.applied.history.has_save_failed() {
            self.save_history().await;
        }
        last
    }

    /// Applies a batch. Callers, reads and the driver run between the parts of a slow one.
    async fn apply_in_parts(&mut self, mut apply: Committed, callers: Option<&BatchWaiters>) {
        while let Some(rest) = self.apply(apply, callers).await {
            self.flush();
            tokio::task::yield_now().await;
            if self.is_abandoned.load(Ordering::Relaxed) {
                return;
            }
            apply = rest;
        }
    }

    /// The next job; `None` once the driver has ended.
    async fn next(&mut self, work: &mut Queue) -> Option<QueuedWork> {
        // A query that has waited for a thread is older than any queued job.
        if let Some(WaitingQuery { query, hold }) =
            self.queries.next_ready().filter(|_| !work.is_closed())
        {
            return Some(QueuedWork { work: Work::Query(query), hold });
        }
        tokio::select! {
            biased;
            Some(AnsweredQuery { token, result, hold }) = self.queries.answered() => {
                Some(QueuedWork { work: Work::Respond { token, result }, hold })
            }
            next = work.recv() => next,
        }
    }

    /// Wakes the driver and the callers for the results so far.
    fn flush(&mut self) {
        self.mailbox.put_all(&mut self.results);
        self.wakeups.flush();
    }

    /// Gives the state machine the function with which it stops the node if its data is corrupt.
    async fn stop_on_corruption(&self) {
        let mut machine = self.machine.write().await;
        let index = machine.applied();
        let mailbox = self.mailbox.clone();
        machine.on_corruption(Box::new(move |cause| {
            mailbox.input(Input::MachineFailed(ApplyError { index, cause }));
        }));
    }

    /// Answers a remote query, or starts it on a blocking thread if the state machine defers it. A
    /// deferred query takes the `hold` with it.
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

    /// Queues the response to a remote request. After a large one, waits until the driver has it.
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
