//! The log as a [`LogStore`]. A single writer thread commits all queued writes as a group.
//!
//! Outside a repair, `write` only validates and queues, so the node does not block on the disk. For
//! example, if three writes arrive during a sync, the writer commits all three with the next sync,
//! and then calls their callbacks in order.
//!
//! The thread starts with the first ordinary write. Until then the store keeps the log itself, so
//! that the node can repair it, reload it or quarantine it.

use std::{mem, path::PathBuf, sync::Arc, thread::JoinHandle};

use skiff_core::{Entry, Membership, Position, Write};
use skiff_storage::{
    Done, FeedStore, Identity, LogReader, LogStore, Opening, Persistence, Recovered, Span, Store,
    StoreError, Successor, Written,
};

use crate::{
    directory::{
        Directory, former_members,
        monitor::Monitor,
        start_space::{self, StartSpace},
        stopped, successor,
    },
    disk::{Disk, files::FileDisk},
    feed::FeedFiles,
    format::location::LogId,
    read::reader::Reader,
    recovery::lost::Lost,
    recovery::open::Owner,
    write::{
        allocator::Preallocator,
        log::{self, Log, Options},
        queue::{Pending, WriterQueue, fail_all},
    },
};

/// A storage provider that keeps a node's data in a directory.
#[derive(Clone, Debug)]
pub struct DiskPersistence<D: Disk = FileDisk> {
    disk: D,
    segment_size: u64,
}

impl DiskPersistence {
    /// Stores the data in `dir`, which is created if necessary. Each node needs its own directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::on(FileDisk::new(dir))
    }
}

impl<D: Disk> DiskPersistence<D> {
    /// Stores the data on any [`Disk`], such as a simulated one. Not a stable API.
    #[doc(hidden)]
    pub const fn on(disk: D) -> Self {
        Self { disk, segment_size: Options::SEGMENT_SIZE }
    }

    /// Sets the size of the preallocated segment files. An existing log can be opened with any
    /// size.
    #[must_use]
    pub const fn segment_size(mut self, bytes: u64) -> Self {
        self.segment_size = bytes;
        self
    }
}

impl<D: Disk> Persistence for DiskPersistence<D> {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let disk = self.disk.anew();
        let segment_size = self.segment_size;
        let options = options(segment_size)?;
        let opened = start_space::lend(&disk, || {
            let start_space = StartSpace::new(disk.clone(), segment_size);
            let shared = start_space.clone();
            let allocator =
                Box::new(Preallocator::preceded_by(disk.clone(), move || shared.keep())?);
            let opened = Log::open_with(disk.clone(), opening, options, allocator, Owner::Node)?;
            start_space.keep();
            Ok(opened)
        });
        match opened {
            Ok(opened) => {
                let log = DiskLog::new(opened.log, opened.recovered, segment_size)?;
                let snapshots = Arc::new(opened.snapshots);
                Ok(Store { identity: opened.identity, log: Box::new(log), snapshots })
            }
            Err(error) => {
                // A member that has lost data gets a store without a log, from which it can rejoin
                // as a new node. `keep` returns every other error unchanged.
                let lost = Lost::keep(disk, opening, error)?;
                let identity = lost.identity().clone();
                let snapshots = Arc::new(lost.snapshots());
                let log = DiskLog::lost(&lost, segment_size);
                Ok(Store { identity, log: Box::new(log), snapshots })
            }
        }
    }
}

pub(crate) fn options(segment_size: u64) -> Result<Options, StoreError> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)
        .map_err(|error| StoreError::Other(format!("cannot generate a random log ID: {error}")))?;
    Ok(Options { segment_size, fresh_log: LogId(u128::from_le_bytes(random)) })
}

/// The open log. Dropping it completes the accepted writes and appends a close marker.
struct DiskLog<D: Disk> {
    directory: Arc<Directory<D>>,
    queue: Arc<WriterQueue<PendingWrites>>,
    reader: Reader<D>,
    /// The result of opening, until the first `load` takes it. Later calls read the disk again.
    recovered: Option<Recovered>,
    /// Held here for repairs until the writer starts. `None` if the log is lost.
    log: Option<Box<Log<D>>>,
    writer: Option<JoinHandle<()>>,
    monitor: Option<Monitor>,
    segment_size: u64,
}

/// The writes that wait for the writer thread.
struct PendingWrites {
    writes: Vec<Write>,
    /// One callback for each of `writes`, in the same order.
    done: Vec<Done>,
    /// The log's index range once all accepted writes are durable.
    span: Span,
}

impl PendingWrites {
    const fn after(span: Span) -> Self {
        Self { writes: Vec::new(), done: Vec::new(), span }
    }
}

impl Pending for PendingWrites {
    fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    fn revoke(&mut self) -> Vec<Done> {
        self.writes.clear();
        mem::take(&mut self.done)
    }
}

impl<D: Disk> DiskLog<D> {
    fn new(log: Log<D>, recovered: Recovered, segment_size: u64) -> Result<Self, StoreError> {
        let monitor = Monitor::start(Arc::clone(log.directory()))?;
        Ok(Self {
            directory: Arc::clone(log.directory()),
            queue: Arc::new(WriterQueue::new(PendingWrites::after(log.tail().span()))),
            reader: log.reader(),
            recovered: Some(recovered),
            log: Some(Box::new(log)),
            writer: None,
            monitor: Some(monitor),
            segment_size,
        })
    }

    fn lost(lost: &Lost<D>, segment_size: u64) -> Self {
        Self {
            directory: Arc::clone(lost.directory()),
            queue: Arc::new(WriterQueue::new(PendingWrites::after(Span::default()))),
            reader: lost.reader(),
            recovered: Some(lost.recovered()),
            log: None,
            writer: None,
            monitor: None,
            segment_size,
        }
    }

    /// Returns the log, unless the writer has started or the log is lost.
    fn idle_log(&mut self, action: &str) -> Result<&mut Log<D>, StoreError> {
        let written = || StoreError::Misuse(format!("a written or lost log cannot be {action}"));
        self.log.as_deref_mut().ok_or_else(written)
    }

    /// Moves the log to the writer thread, unless that is already running.
    fn start(&mut self) -> Result<(), StoreError> {
        if self.writer.is_some() {
            return Ok(());
        }
        let lost = || StoreError::Misuse("cannot write to a log that has lost data".to_owned());
        let log = self.log.take().ok_or_else(lost)?;
        let path = self.directory.disk().path("");
        let queue = Arc::clone(&self.queue);
        let thread = crate::threads::spawn("skiff-log", move || write_until_closed(*log, &queue));
        let thread = thread.map_err(|error| StoreError::io("start a thread for", path, error))?;
        self.writer = Some(thread);
        Ok(())
    }
}

impl<D: Disk> LogStore for DiskLog<D> {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        if let Some(recovered) = self.recovered.take() {
            return Ok(recovered);
        }
        let recovered = self.idle_log("reloaded")?.reload()?;
        let span = Span { base: recovered.base.index, last: recovered.last.index };
        self.queue.lock().pending.span = span;
        Ok(recovered)
    }

    fn mend(&mut self, prev: Position, entries: &[Entry]) -> Result<(), StoreError> {
        self.idle_log("repaired")?.mend(prev, entries)
    }

    fn end_with(&mut self, entry: &Entry) -> Result<(), StoreError> {
        self.idle_log("repaired")?.end_with(entry)
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.directory.check()?;
        // Write inline while the log has gaps: it is reloaded once a snapshot covers them.
        let is_in_repair = |log: &&mut Box<Log<D>>| log.has_gaps && write.begin_after.is_none();
        if let Some(log) = self.log.as_mut().filter(is_in_repair) {
            return log.append(&[write]).error.map_or(Ok(Written::Done), Err);
        }
        self.start()?;
        let mut waiting = self.queue.lock();
        // The writer may have panicked since the directory was checked.
        waiting.check()?;
        let pending = &mut waiting.pending;
        // The write must continue the queued writes, which may not be durable yet.
        pending.span = log::check(pending.span, &write)?;
        pending.writes.push(write);
        pending.done.push(done);
        self.queue.unlock_and_wake(waiting);
        Ok(Written::Later)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(self.reader.clone())
    }

    fn feed(&self) -> Arc<dyn FeedStore> {
        Arc::new(FeedFiles::new(Arc::clone(&self.directory)))
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        self.directory.identify(identity)
    }

    fn successor(&self) -> Result<Option<Successor>, StoreError> {
        successor::read(self.directory.disk())
    }

    fn stopped_at(&self) -> Option<Position> {
        stopped::read(self.directory.disk(), &self.directory.stored().identity)
    }

    fn set_stopped_at(&mut self, position: Position) -> Result<(), StoreError> {
        // After a failure, the directory may be another node's by now.
        self.directory.check_writable()?;
        stopped::write(self.directory.disk(), &self.directory.stored().identity, position)
    }

    fn former_members(&self) -> Result<Option<Membership>, StoreError> {
        former_members::read(self.directory.disk())
    }

    fn set_successor(&mut self, successor: Successor) -> Result<(), StoreError> {
        successor::write(self.directory.disk(), successor)
    }

    fn begin_anew(&mut self, identity: &Identity) -> Result<Recovered, StoreError> {
        if self.writer.is_some() {
            let reason = "the log cannot be quarantined after the first write".to_owned();
            return Err(StoreError::Misuse(reason));
        }
        self.monitor = None;
        self.log = None;
        let directory = &self.directory;
        let allocator = Box::new(Preallocator::new(directory.disk().clone())?);
        let options = options(self.segment_size)?;
        let opened = Lost::of(directory).rejoin_with(identity, options, allocator)?;
        *self = Self::new(opened.log, opened.recovered, self.segment_size)?;
        self.load()
    }
}

impl<D: Disk> Drop for DiskLog<D> {
    fn drop(&mut self) {
        // Stopped first, so that SYNCED never covers the close marker, whose loss must be harmless.
        self.monitor = None;
        if let Some(log) = self.log.take() {
            log.close();
        }
        if let Some(writer) = self.writer.take() {
            self.queue.close(writer);
        }
    }
}

/// The body of the writer thread.
fn write_until_closed<D: Disk>(log: Log<D>, queue: &WriterQueue<PendingWrites>) {
    let directory = Arc::clone(log.directory());
    // `serve` only borrows the log. Dropping the log waits for its allocator, which must not delay
    // the report of a panic.
    let mut log = Some(log);
    let serve = || {
        if let Some(log) = &mut log {
            commit_queued(log, queue);
        }
        if let Some(log) = log.take() {
            log.close();
        }
        Ok(())
    };
    let on_panic = || {
        let reason = "the log writer thread panicked".to_owned();
        directory.poison(&reason);
        StoreError::Poisoned { reason }
    };
    queue.supervise(serve, on_panic);
}

/// Commits the queued writes until the store closes, and reports each result in order.
fn commit_queued<D: Disk>(log: &mut Log<D>, queue: &WriterQueue<PendingWrites>) {
    while let Some(mut waiting) = queue.wait(queue.lock(), None) {
        let writes = mem::take(&mut waiting.pending.writes);
        let mut callbacks = mem::take(&mut waiting.pending.done);
        drop(waiting);
        let appended = log.append(&writes);
        drop(writes);

        // The queue is reset before any callback runs. A callback may cause a retry, which must be
        // checked against the durable log and must not be cancelled with the writes that depend on
        // the failed one.
        if appended.error.is_some() {
            let mut waiting = queue.lock();
            waiting.pending.span = log.tail().span();
            callbacks.extend(waiting.pending.revoke());
        }
        let mut callbacks = callbacks.into_iter();
        for done in callbacks.by_ref().take(appended.durable) {
            done.call(Ok(()));
        }
        if let Some(error) = appended.error {
            fail_all(callbacks, &error);
        }
    }
}
