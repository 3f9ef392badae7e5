//! The log store and the snapshot store: writes, reads and free-space checks.
//!
//! The driver's task must not wait for the disk. Each kind of job also has its own path, so that a
//! large snapshot or a slow read does not delay the log:
//!
//! - A log write goes straight to the store, which calls back once the write is durable.
//! - Other jobs that change the log or the identity run in order on the `disk_lane`. While one of
//!   them runs, writes queue behind it.
//! - Snapshots, and the chunks received from a leader, go to the `snapshot_task`.
//! - Reads and checks run on blocking threads, in no particular order.
//!
//! Lane jobs and checks run inline if `Blocking` says that they cannot block.
//!
//! Most results are for the *replica*, the node's protocol logic. They are returned at once, or
//! arrive from `completed` or through the driver's mailbox. The *identity* is the stored record of
//! the node's name, ID and cluster. A *feed* is a consumer's stream of applied commands. A *group*
//! is a node that shares the threads, and usually the log, of a *host* with many others.

mod backup_streams;
pub(super) mod checks;
mod data_size;
mod disk_lane;
mod loading;
mod snapshot_task;
mod write_times;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use metrics::{Counter, Histogram};
use skiff_replica::{
    Chunk, Index, Input, Instant, Notice, Position, Replica, ReplicaError,
    core::{LoadError, LoadId, Run, Write, WriteId},
    read_piece,
    storage::{
        Done, FeedStore, Identity, LogReader, LogStore, SnapshotMeta, SnapshotStore, Standing,
        Store, StoreError, Written,
    },
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
};
use tracing::{Span, warn};

pub(super) use self::{
    backup_streams::BackupStreams,
    loading::read_when_possible,
    snapshot_task::{SnapshotWork, catch_store_panic},
};
use self::{
    data_size::DataSize, disk_lane::DiskLane, snapshot_task::SnapshotTask, write_times::WriteTimes,
};
use super::{
    mailbox::{EntriesReply, Mailbox},
    shutdown::SNAPSHOT_TIMEOUT,
    workers::Workers,
};
use crate::{
    clock::{Clock, nanos},
    options::JoinHook,
    telemetry::{NodeMetrics, Since},
};

/// Interval between free-space checks.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A group postpones no check after writing this much. Its replica deducts each write from the last
/// measurement, and only the next one shows what compaction has freed.
const UNCHECKED_BYTES_MAX: usize = 256 << 10;

/// The most bytes of entries in one read. The apply window holds several, so that a replay reads
/// and applies at the same time.
const LOAD_BYTES: usize = 1 << 20;

/// The most bytes of entries that a feed reads ahead. A larger entry is read alone.
const FEED_BYTES: usize = 256 << 10;

/// Which calls of a store may block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blocking {
    None,
    /// All but those of `check_space`. This is for a group, whose host measures the free space.
    Jobs,
    All,
}

/// The node's stores. Methods that return `Option<Input>` return the job's result if it completed
/// at once.
pub(crate) struct Storage {
    lane: DiskLane,
    blocking: Blocking,
    clock: Clock,
    snapshots: Arc<dyn SnapshotStore>,
    snapshot_task: SnapshotTask,
    feed: Arc<dyn FeedStore>,
    streams: BackupStreams,
    /// When the last free-space check was requested.
    space_checked_at: Option<Instant>,
    /// The size of the entries that were written since then.
    unchecked_bytes: usize,
    /// Whether a check is in flight. It can take long on a network file system.
    is_checking_space: bool,
    /// Whether the host reports that its disk hangs.
    is_disk_hung: bool,
    /// The newest snapshot of a running member, which each check looks for.
    watched_snapshot: Option<Position>,
    /// Whether this run has tried to delete the cluster's initial snapshot.
    is_initial_removed: bool,
    before_joining: Option<JoinHook>,
    data_size: DataSize,
    write_times: WriteTimes,
    mailbox: Mailbox,
    write_latency: Histogram,
    bytes_in: Counter,
    bytes_out: Counter,
    workers: Workers,
}

impl Storage {
    pub(crate) fn new(
        store: Store,
        blocking: Blocking,
        permits: Option<Arc<Semaphore>>,
        clock: Clock,
        mailbox: Mailbox,
        metrics: &NodeMetrics,
        before_joining: Option<JoinHook>,
    ) -> Self {
        let workers = Workers::default();
        Self {
            before_joining,
            feed: store.log.feed(),
            lane: DiskLane::new(store.log, blocking != Blocking::None),
            blocking,
            clock,
            snapshot_task: SnapshotTask::spawn(
                Arc::clone(&store.snapshots),
                mailbox.clone(),
                &workers,
                permits,
            ),
            snapshots: store.snapshots,
            streams: BackupStreams::default(),
            space_checked_at: None,
            unchecked_bytes: 0,
            is_checking_space: false,
            is_disk_hung: false,
            watched_snapshot: None,
            is_initial_removed: false,
            data_size: DataSize::default(),
            write_times: WriteTimes::default(),
            mailbox,
            write_latency: metrics.write.clone(),
            bytes_in: metrics.snapshot_bytes_in.clone(),
            bytes_out: metrics.snapshot_bytes_out.clone(),
            workers,
        }
    }

    pub(crate) const fn workers(&self) -> &Workers {
        &self.workers
    }

    pub(super) fn reader(&self) -> Arc<dyn LogReader> {
        self.lane.reader()
    }

    pub(super) fn feed(&self) -> Arc<dyn FeedStore> {
        Arc::clone(&self.feed)
    }

    pub(super) const fn streams(&self) -> &BackupStreams {
        &self.streams
    }

    /// The snapshot store, and the queue of the task that writes to it.
    pub(super) fn snapshots(
        &self,
    ) -> (Weak<dyn SnapshotStore>, mpsc::UnboundedSender<SnapshotWork>) {
        (Arc::downgrade(&self.snapshots), self.snapshot_task.sender().clone())
    }

    pub(super) fn snapshot_store(&self) -> Arc<dyn SnapshotStore> {
        Arc::clone(&self.snapshots)
    }

    pub(super) const fn watch_snapshot(&mut self, newest: Option<Position>) {
        self.watched_snapshot = newest;
    }

    pub(super) fn data_bytes(&self) -> Option<u64> {
        self.data_size.bytes()
    }

    pub(super) const fn write_times(&self) -> &WriteTimes {
        &self.write_times
    }

    pub(super) fn write_ended(&mut self, write: WriteId, now: Instant) {
        self.write_times.end(write, now);
    }

    /// Whether a blocking job is running.
    pub(super) const fn is_busy(&self) -> bool {
        self.lane.is_busy()
    }

    /// Runs a job that may block, in disk lane order.
    pub(super) fn run(
        &mut self,
        job: impl FnOnce(&mut dyn LogStore) -> Option<Input> + Send + 'static,
    ) -> Option<Input> {
        self.lane.run(job)
    }

    /// Ends the wait of any job for free space or a descriptor, because the node stops.
    pub(super) const fn stop_retrying(&mut self) {
        self.lane.stop_retrying();
    }

    /// Waits for the result of the running job. Cancel safe.
    pub(super) async fn completed(&mut self) -> Option<Input> {
        self.lane.completed().await
    }

    /// Starts a write. Its result is returned if the store completes it at once, and otherwise
    /// arrives through the mailbox or from `completed`.
    pub(super) fn write(
        &mut self,
        write: Write,
        entries: Run,
        is_repair: bool,
        now: Instant,
    ) -> Option<Input> {
        self.write_times.start(write.id, entries.size(), now);
        self.unchecked_bytes = self.unchecked_bytes.saturating_add(entries.size());
        // In a test with a paused clock, timeouts must not expire while the disk works.
        let hold = self.lane.may_block().then(|| self.clock.hold(now)).flatten();
        let id = write.id;
        let mailbox = self.mailbox.clone();
        let began = std::time::Instant::now();
        let latency = self.write_latency.clone();
        let done = Done::new(move |result| {
            latency.record(Since(began));
            match result {
                Ok(()) => mailbox.input(Input::Persisted { write: id }),
                Err(error) => report_failed_write(id, &error, &mailbox),
            }
            drop(hold);
        });
        let mailbox = self.mailbox.clone();
        let submit = move |log: &mut dyn LogStore, latency: &Histogram| match log
            .write_run(write, entries, done)
        {
            Ok(Written::Done) => {
                latency.record(Since(began));
                Some(Input::Persisted { write: id })
            }
            Ok(Written::Later) => None,
            Err(error) => {
                report_failed_write(id, &error, &mailbox);
                None
            }
        };
        // A write must not overtake a job on the lane. A log under repair may write synchronously,
        // which would block the driver, so such a write takes the lane too.
        if let Some(log) = self.lane.idle_log().filter(|_| !is_repair) {
            return submit(log, &self.write_latency);
        }
        let latency = self.write_latency.clone();
        self.lane.run(move |log| submit(log, &latency))
    }

    pub(super) fn save_snapshot(
        &mut self,
        meta: Box<SnapshotMeta>,
        content: Bytes,
    ) -> Option<Input> {
        let store = Arc::clone(&self.snapshots);
        let save = move |_: &mut dyn LogStore| store.save(&meta, &content);
        self.lane.run_when_possible(save, |result| Input::SnapshotSaved { result })
    }

    /// Stores the identity, which records which node this is, and its relation to the cluster.
    pub(super) fn identify(&mut self, identity: Box<Identity>) -> Option<Input> {
        // A stale or diverged node must not wait: only its exit tells the operator what is wrong.
        let may_wait = matches!(identity.standing, Standing::Member | Standing::Removed);
        let hook = self.before_joining.clone().filter(|_| identity.standing == Standing::Member);
        let identify = move |log: &mut dyn LogStore| {
            if let Some(JoinHook(hook)) = &hook {
                hook()?;
            }
            log.identify(&identity)
        };
        let report = |result| Input::Identified { result };
        if may_wait {
            self.lane.run_when_possible(identify, report)
        } else {
            self.lane.run(move |log| Some(report(identify(log).map_err(|it| it.to_string()))))
        }
    }

    /// Reads entries in `from..to` for the replica in the background, and reports them as
    /// `Input::Loaded`.
    pub(super) fn load(&self, load: LoadId, from: Index, to: Index, bytes_max: usize, span: Span) {
        let reader = self.reader();
        let mailbox = self.mailbox.clone();
        let bytes_max = bytes_max.min(LOAD_BYTES);
        self.workers.spawn(async move {
            let result = loading::load(reader, from, to, bytes_max, || !mailbox.is_closed()).await;
            let result = result.map_err(|error| {
                warn!(target: "skiff::driver", parent: &span, %error, %from,
                    "cannot read log entries");
                if let Some(fault) = checks::read_error(&error) {
                    mailbox.notify(Notice::DataFault(fault));
                }
                load_error(&error)
            });
            mailbox.input(Input::Loaded { load, result });
        });
    }

    /// Reads entries in `from..to` for a feed. The task holds the reader, so a feed that is not
    /// polled cannot keep the store open.
    pub(super) fn read_entries(&self, from: Index, to: Index, reply: EntriesReply) {
        let reader = self.reader();
        let mailbox = self.mailbox.clone();
        self.workers.spawn(async move {
            let mut to = to;
            loop {
                let is_wanted = || !mailbox.is_closed();
                let entries =
                    loading::load(Arc::clone(&reader), from, to, FEED_BYTES, is_wanted).await;
                if let Some(fault) = entries.as_ref().err().and_then(checks::read_error) {
                    mailbox.notify(Notice::DataFault(fault));
                }
                // One unreadable entry fails the whole read, but the feed needs those before it.
                let half = to.0.saturating_sub(from.0) / 2;
                if entries.is_ok() || half == 0 {
                    let _gone = reply.send(entries);
                    return;
                }
                to = Index(from.0 + half);
            }
        });
    }

    pub(super) fn store_chunk(&self, chunk: Chunk) {
        self.bytes_in.increment(chunk.bytes.len() as u64);
        let _ended = self.snapshot_task.sender().send(SnapshotWork::StoreChunk(chunk));
    }

    pub(super) fn discard_chunks(&self) {
        let _ended = self.snapshot_task.sender().send(SnapshotWork::DiscardChunks);
    }

    /// Reads a snapshot chunk from a backup stream if `is_stream`, and otherwise from the store.
    pub(super) fn read_chunk(
        &self,
        transfer: u64,
        position: Position,
        offset: u64,
        bytes_max: usize,
        is_stream: bool,
    ) {
        let store = Arc::clone(&self.snapshots);
        let mailbox = self.mailbox.clone();
        let streams = is_stream.then(|| self.streams.clone());
        let sent = self.bytes_out.clone();
        self.workers.spawn(async move {
            let result = if let Some(streams) = streams {
                let read = spawn_blocking(move || streams.read(position, offset, bytes_max)).await;
                read.unwrap_or_else(|_| Err("the store panicked".to_owned()))
            } else {
                // The replica takes a failed read for corruption, which a shortage is not.
                let read = move || read_piece(&*store, position, offset, bytes_max);
                let result = read_when_possible(read, || !mailbox.is_closed()).await;
                result.map_err(|error| error.to_string())
            };
            sent.increment(result.as_ref().map_or(0, |chunk| chunk.len() as u64));
            mailbox.input(Input::PieceRead { transfer, offset, result });
        });
    }

    /// Deletes the snapshot that the cluster was created with, if it is large and no longer needed.
    /// Tries only once after each start of the node.
    pub(super) fn remove_initial_if_obsolete(&mut self, replica: &Replica) {
        if self.is_initial_removed || !replica.is_initial_snapshot_obsolete() {
            return;
        }
        self.is_initial_removed = true;
        let store = Arc::clone(&self.snapshots);
        self.workers.spawn_blocking(move || {
            if let Err(error) = store.remove_initial() {
                warn!(target: "skiff::driver", %error, "cannot delete the initial snapshot");
            }
        });
    }

    /// A steady group passes the `pause` for which it may postpone the check.
    pub(super) fn check_space_if_due(&mut self, now: Instant, pause: Option<u64>) {
        let mut interval = nanos(SPACE_CHECK_INTERVAL);
        // A host watches only the volume of its journal, and not a group's own storage.
        if let Some(pause) = pause
            && self.blocking == Blocking::Jobs
            && self.unchecked_bytes < UNCHECKED_BYTES_MAX
        {
            interval = interval.max(pause);
        }
        if self.space_checked_at.is_none_or(|at| now.since(at) >= interval) {
            self.check_space(now);
        }
    }

    /// Checks the free space, and that the store's files are still in place and not known to be
    /// corrupt. The findings go to the mailbox. The last is always `Input::Room`, with the free
    /// space, on which the driver calls `space_checked`. No other check starts until then.
    ///
    /// A node keeps working on open files that were deleted or moved, and would lose its data at
    /// the next start. Such a store is *detached*. These checks let the replica save its state in a
    /// snapshot while it still can.
    pub(super) fn check_space(&mut self, now: Instant) {
        // Only a host sets this flag, for the groups in its shared log. They run this check inline,
        // on a shared thread, where a read that hangs would keep them all from transferring their
        // leadership. The driver calls this again when the disk recovers.
        if self.is_disk_hung {
            return;
        }
        // A running job may be moving the files, so the check stays due until the lane is idle.
        self.space_checked_at = (!self.is_busy()).then_some(now);
        self.unchecked_bytes = 0;
        if self.is_busy() || std::mem::replace(&mut self.is_checking_space, true) {
            return;
        }
        let reader = self.reader();
        let mailbox = self.mailbox.clone();
        let may_block = self.blocking == Blocking::All;
        let data_size = may_block.then(|| self.data_size.clone());
        // Weak, so that a check that hangs does not keep the data directory locked.
        let snapshots = Arc::downgrade(&self.snapshots);
        let newest = self.watched_snapshot;
        let check = move || {
            // A panic in the store must not prevent `Input::Room`, or no further check would start.
            let presence = checks::presence(&*reader);
            // The replica answers a missing snapshot by taking a new one. It does the same for a
            // detached store, so the snapshot need not be checked then.
            let newest = newest.filter(|_| presence == Some(Ok(())));
            if let Some(presence) = presence {
                // `None` is sent too: it tells the replica that missing files are back.
                mailbox.notify(Notice::Detached(presence.err()));
            }
            if let Some(fault) = checks::log(&*reader) {
                mailbox.notify(Notice::DataFault(fault));
            }
            if let Some(newest) = newest
                && let Some(snapshots) = snapshots.upgrade()
                && let Some(fault) = checks::snapshot(&*snapshots, newest)
            {
                mailbox.notify(Notice::DataFault(fault));
            }
            mailbox.notify(Notice::StoreReserve(reader.reserve()));
            let room = catch_unwind(AssertUnwindSafe(|| reader.room())).unwrap_or_default();
            if let Some((size, room)) = data_size.zip(room.as_ref()) {
                size.measure(room);
            }
            mailbox.input(Input::Room { room });
        };
        if may_block { self.workers.spawn_blocking(check) } else { check() }
    }

    pub(super) const fn set_disk_hung(&mut self, is_hung: bool) {
        self.is_disk_hung = is_hung;
    }

    pub(super) const fn is_checking_space(&self) -> bool {
        self.is_checking_space
    }

    pub(super) const fn space_checked(&mut self) {
        self.is_checking_space = false;
    }

    /// Finishes the queued jobs and closes the stores, so that another node can open them. A disk
    /// that hangs blocks no other task. Fails if a queued write of the identity fails, because the
    /// node may then be unsafe to restart. `last_use` runs once the stores are idle, and still open.
    pub(super) async fn close(
        self,
        last_use: impl Future<Output = ()>,
    ) -> Result<(), ReplicaError> {
        let Self { mut lane, snapshots, snapshot_task, streams, .. } = self;
        drop(streams);
        let snapshot_task = snapshot_task.stop();
        let mut result = Ok(());
        lane.stop_retrying();
        while lane.is_busy() {
            if let Some(Input::Identified { result: Err(reason) }) = lane.completed().await {
                result = Err(ReplicaError::Store { reason, damaged: false });
            }
        }
        let _late = tokio::time::timeout(SNAPSHOT_TIMEOUT, snapshot_task).await;
        last_use.await;
        // Closing a store may wait for the disk.
        let _gone = spawn_blocking(move || drop((lane, snapshots))).await;
        result
    }
}

fn report_failed_write(write: WriteId, error: &StoreError, mailbox: &Mailbox) {
    mailbox.input(Input::WriteFailed { write, cause: error.classify(), reason: error.to_string() });
}

const fn load_error(error: &StoreError) -> LoadError {
    match error {
        StoreError::Compacted { .. } => LoadError::Compacted,
        StoreError::Missing { .. } => LoadError::Truncated,
        _ => LoadError::Failed,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::{disk_lane::tests::store, *};

    fn storage() -> Storage {
        Storage::new(
            store(),
            Blocking::All,
            None,
            Clock::start(),
            Mailbox::new(1).0,
            &NodeMetrics::new("a"),
            None,
        )
    }

    #[tokio::test]
    async fn no_file_is_checked_while_the_disk_hangs() {
        let mut storage = storage();
        for is_hung in [true, false] {
            storage.set_disk_hung(is_hung);
            storage.check_space_if_due(Instant(0), None);
            assert_eq!(storage.is_checking_space(), !is_hung);
        }
    }

    #[tokio::test]
    async fn only_a_group_that_writes_little_to_the_journal_postpones_its_check() {
        let second = nanos(SPACE_CHECK_INTERVAL);
        let checks = |blocking, unchecked_bytes, seconds: u64| {
            let space_checked_at = Some(Instant(0));
            let mut storage = Storage { blocking, unchecked_bytes, space_checked_at, ..storage() };
            storage.check_space_if_due(Instant(seconds * second), Some(5 * second));
            storage.is_checking_space()
        };
        assert!(!checks(Blocking::Jobs, 100, 4));
        assert!(checks(Blocking::Jobs, 100, 5));
        assert!(checks(Blocking::Jobs, UNCHECKED_BYTES_MAX, 1));
        assert!(checks(Blocking::All, 100, 1));
    }

    #[tokio::test]
    async fn a_write_is_direct_unless_a_blocking_job_is_ahead() {
        let mut storage = storage();
        assert!(matches!(
            storage.write(Write::default(), Run::default(), false, Instant(0)),
            Some(Input::Persisted { .. })
        ));
        storage.run(|_| Some(Input::Leave));
        assert!(storage.write(Write::default(), Run::default(), false, Instant(0)).is_none());
        assert!(matches!(storage.completed().await, Some(Input::Leave)));
        assert!(matches!(storage.completed().await, Some(Input::Persisted { .. })));
    }

    #[tokio::test]
    async fn a_write_during_a_repair_leaves_the_async_thread() {
        let mut storage = storage();
        assert!(storage.write(Write::default(), Run::default(), true, Instant(0)).is_none());
        assert!(matches!(storage.completed().await, Some(Input::Persisted { .. })));
    }

    #[tokio::test]
    async fn closing_reports_a_failed_identity_write() {
        let mut storage = storage();
        storage.run(|_| Some(Input::Identified { result: Err("no space".to_owned()) }));
        assert!(matches!(storage.close(async {}).await, Err(ReplicaError::Store { .. })));
    }

    #[tokio::test]
    async fn closing_finishes_the_queued_jobs() {
        let mut storage = storage();
        let (ran, order) = channel();
        for (job, ran) in [ran.clone(), ran].into_iter().enumerate() {
            storage.run(move |_| ran.send(job).ok().and(None));
        }
        storage.close(async {}).await.unwrap();
        assert_eq!(order.try_iter().collect::<Vec<_>>(), [0, 1]);
    }
}
