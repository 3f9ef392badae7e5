//! The write path of the log: appending and closing. It blocks only on disk I/O.
//!
//! A node may acknowledge an entry only once it is durable, and a sync is slow. The log therefore
//! encodes many writes into one batch, and syncs once. It never changes a synced batch: a
//! truncation, a compaction and a reset (which empties the log to begin after a snapshot) are
//! records in a later batch. It writes a batch only after the previous one is synced, so a crash
//! can tear only the last batch. Recovery relies on both rules.
//!
//! For example, a follower holds entries 1 to 7, and a new leader replaces entries 6 and 7. The
//! follower writes one batch with the records "truncate from 6", "entry 6" and "entry 7". If a
//! crash tears that batch, recovery drops all of it and finds the old entries, which is safe
//! because the follower has not acknowledged the new ones.
//!
//! Batches fill preallocated files, the *segments*. A *gap* is a range of entries that were lost to
//! corruption and are not yet repaired.

mod rolling;

use std::{fmt, mem, sync::Arc};

use skiff_core::{Entry, HardState, Index, Payload, Position, Write};
use skiff_storage::{Identity, Span, StoreError};

use crate::{
    directory::Directory,
    disk::{Disk, DiskFile, exhaustion_error},
    format::{
        batch::{self, BatchHeader},
        location::{Alignment, LogId, PAGE, Place, whole_pages},
        record::{self, Record},
        segment::{self, RESERVE, SIZE_MIN, Segment},
    },
    read::reader::{Reader, Shared},
    recovery::{lost::Lost, walk::Link},
    write::{
        allocator::Allocator,
        group_commit::Group,
        segment_starts::SegmentStarts,
        tail::{Change, Tail},
    },
};

/// Options for a [`Log`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The segment size in bytes, rounded up to a multiple of 4 KiB and to at least 16 KiB. A batch
    /// that does not fit gets a larger segment.
    pub segment_size: u64,
    /// The ID for a new log. It must be random, unique and unpredictable to clients.
    pub fresh_log: LogId,
}

impl Options {
    /// The default segment size, 16 MiB.
    pub const SEGMENT_SIZE: u64 = 16 << 20;

    pub(crate) fn segment_size(&self) -> u64 {
        whole_pages(self.segment_size.max(SIZE_MIN))
    }

    /// Returns the limit on a batch's record bytes. A single record may exceed it.
    fn batch_size(&self) -> usize {
        usize::try_from(self.segment_size / 4).unwrap_or(usize::MAX).clamp(512, 1 << 20)
    }
}

/// The result of [`Log::append`].
#[derive(Debug)]
pub struct Appended {
    /// The number of writes, counted from the first, that are durable.
    pub durable: usize,
    /// The error that stopped the remaining writes, if any.
    pub error: Option<StoreError>,
}

/// A write-ahead log on a [`Disk`].
pub struct Log<D: Disk> {
    pub(crate) options: Options,
    pub(crate) log: LogId,
    pub(crate) boot: u64,
    /// The state that readers see. It changes only after a sync.
    pub(crate) shared: Arc<Shared>,
    /// The durable entries, without those of the batch under construction.
    pub(crate) tail: Tail,
    /// The durable term and vote.
    pub(crate) hard_state: HardState,
    pub(crate) current: Segment<D::File>,
    /// The offset of the next batch in the current segment.
    pub(crate) offset: u64,
    /// Whether the next batch is the first of its segment.
    pub(crate) is_segment_empty: bool,
    /// The number and checksum of the last synced batch, which the next batch names as its
    /// predecessor.
    pub(crate) link: Link,
    /// The highest batch number ever used, including by discarded batches.
    pub(crate) highest: u64,
    /// The oldest segment that the log still needs.
    pub(crate) first_segment: u64,
    pub(crate) starts: SegmentStarts,
    pub(crate) allocator: Box<dyn Allocator<D>>,
    /// Whether the next segment has been requested from the allocator.
    pub(crate) is_requested: bool,
    /// A moving average of the size of a batch. It decides whether new segments are filled with
    /// zeros.
    pub(crate) mean_batch: u64,
    pub(crate) next_segment: u64,
    pub(crate) next_repair: u64,
    /// Whether the log has gaps. Appends are rejected until repair: their predecessor is unknown.
    pub(crate) has_gaps: bool,
    /// The index of the last missing entry.
    pub(crate) last_missing: Index,
    /// Files that can be recycled as segments.
    pub(crate) spare: Vec<String>,
    /// Whether this is a host's journal, which has its own reserve for a full volume.
    pub(crate) is_journal: bool,
    /// Whether the space for the next start has become a segment.
    pub(crate) owes_start_space: bool,
    /// The group commit in progress: the batch under construction, and how many writes it
    /// completes.
    pub(crate) group: Group,
    /// If present, collects the location of each appended entry. A host's journal uses them to read
    /// single entries later.
    pub(crate) places: Option<Vec<Place>>,
    /// Declared last, so that the lock is released only after the thread of `allocator` has ended.
    pub(crate) directory: Arc<Directory<D>>,
}

impl<D: Disk> Log<D> {
    /// Makes writes durable, in order, with as few syncs as possible: one, unless the writes are
    /// large.
    pub fn append(&mut self, writes: &[Write]) -> Appended {
        self.group.start(self.hard_state);
        // A reset discards the whole log, including its gaps.
        let is_reset = writes.first().is_some_and(|write| write.begin_after.is_some());
        // A compaction through the last missing entry also removes all gaps.
        let covers = |base: Position| base.index >= self.last_missing && writes.len() == 1;
        let covers = writes.first().and_then(|write| write.compact_to).is_some_and(covers);
        let check = if self.has_gaps && !is_reset && !covers {
            Err(StoreError::Misuse("the log has gaps; repair them before appending".to_owned()))
        } else {
            self.directory.check_writable()
        };
        let result = check.and_then(|()| self.append_all(writes));
        let error = result.err().map(|error| self.classify_failure(error));
        Appended { durable: self.group.durable, error }
    }

    /// Truncates the log at `entry` and appends it in a single batch, regardless of size. With
    /// gaps, the log's last position between the two steps would be unknown.
    pub(crate) fn append_atomically(
        &mut self,
        hard_state: HardState,
        entry: &Entry,
    ) -> Result<(), StoreError> {
        self.directory.check_writable()?;
        let truncate_from = Some(entry.index);
        let entries = vec![entry.clone()];
        let write = Write { hard_state, truncate_from, entries, ..Write::default() };
        check(self.tail.span(), &write)?;
        self.group.start(hard_state);
        self.group.push(&Record::TruncateFrom(entry.index));
        self.group.push(&record::of_entry(entry, &entry.payload.body()));
        self.group.complete = 1;
        self.flush().map_err(|error| self.classify_failure(error))
    }

    /// Classifies a failure. Poisons the log if it is fatal or part of a write is already durable.
    fn classify_failure(&self, error: StoreError) -> StoreError {
        if matches!(error, StoreError::Misuse(_)) {
            return error;
        }
        // A recoverable error promises that the write had no effect, so the node would retry it on
        // a log that already holds its first entries.
        if self.group.is_split {
            let reason = format!("a write was only partly persisted: {error}");
            self.directory.poison(&reason);
            return StoreError::Poisoned { reason };
        }
        self.directory.failed(error)
    }

    /// Returns a handle that reads entries concurrently with writes.
    #[must_use]
    pub fn reader(&self) -> Reader<D> {
        Reader::new(self.directory.disk().clone(), self.log, Arc::clone(&self.shared))
            .with_watch(self.directory.watch())
    }

    /// Records outside the log how far it is synced, so that the loss of its tail is detected.
    /// Each call updates one of two copies; returns `false` if both were current already.
    ///
    /// [`DiskPersistence`](crate::DiskPersistence) does this four times a second on its own thread.
    /// Direct users of a `Log` should call it about as often.
    ///
    /// # Errors
    ///
    /// If the write or its sync fails. Unless the error is recoverable, the log has failed.
    pub fn record_synced(&self) -> Result<bool, StoreError> {
        self.directory.record_synced()
    }

    /// Replaces the identity durably.
    ///
    /// # Errors
    ///
    /// If the disk fails or is full.
    #[doc(alias = "set_identity")]
    pub fn identify(&self, identity: &Identity) -> Result<(), StoreError> {
        self.directory.identify(identity)
    }

    /// Closes the log with a marker that shows that all of it was synced. Dropping the log instead
    /// loses nothing, but a lost sector of its last batch may then be mistaken for a torn write.
    pub fn close(mut self) {
        if self.directory.check().is_err() {
            return;
        }
        self.group.start(self.hard_state);
        self.group.batch.push(&Record::Closed);
        // Prevents requesting another segment, which would never be written.
        self.is_requested = true;
        let has_space = self.offset + self.group.batch.span() + RESERVE <= self.current.size;
        // Corruption may destroy both the marker and the preceding batch, so IDENTITY also records
        // that batch as synced. If either write fails, the result equals dropping the log.
        let _marked = self.directory.mark_synced().and_then(|()| match has_space {
            true => self.flush(),
            false => Ok(()),
        });
    }

    /// Returns a handle for quarantining the directory's data. This log must not be written
    /// afterwards.
    #[doc(alias = "abandon")]
    #[must_use]
    pub fn given_up(&self) -> Lost<D> {
        Lost::of(&self.directory)
    }

    pub(crate) fn directory(&self) -> &Arc<Directory<D>> {
        &self.directory
    }

    pub(crate) const fn tail(&self) -> &Tail {
        &self.tail
    }

    /// Validates and persists `writes` in order. Stops at the first write that is invalid or fails.
    fn append_all(&mut self, writes: &[Write]) -> Result<(), StoreError> {
        let mut span = self.tail.span();
        for write in writes {
            match check(span, write) {
                Ok(after) => span = after,
                Err(misuse) => {
                    // The preceding writes are valid, so they are still persisted.
                    self.flush_pending()?;
                    return Err(misuse);
                }
            }
            self.add_write(write)?;
        }
        self.flush_pending()
    }

    /// Adds a validated write to the batch, flushing and starting a new batch whenever it grows too
    /// large. The steps follow the order that `LogStore::write` defines. The caller flushes the
    /// last batch.
    fn add_write(&mut self, write: &Write) -> Result<(), StoreError> {
        if let Some(base) = write.begin_after {
            // Recovery can start from a reset only if it is the first record of its batch.
            self.flush_pending()?;
            // `is_reset` makes the flush start a new segment, which frees all older ones. A log
            // that ends at index 0 and has no gaps is exempt.
            self.group.is_reset = self.tail.last.index > Index::ZERO || self.has_gaps;
            self.has_gaps = false;
            self.group.push(&Record::BeginAfter(base));
        }
        if let Some(base) = write.compact_to {
            self.group.push(&Record::CompactTo(base));
        }
        // A truncation and its first replacement entry share a batch. After corruption, recovery
        // could not determine the last position of a log that was only truncated.
        let mut follows_truncation = false;
        if let Some(from) = write.truncate_from {
            let first = write
                .entries
                .first()
                .map_or(0, |entry| record::entry_len(entry.payload.body().len()));
            // The body of a truncation record is an index of 8 bytes. After a reset, the batch
            // holds only this write, so a flush would split the write and is omitted.
            let length = self.group.batch.len() + record::HEAD + 8 + first;
            if length > self.options.batch_size() && write.begin_after.is_none() {
                self.flush_pending()?;
            }
            self.group.push(&Record::TruncateFrom(from));
            follows_truncation = true;
        }
        // A flush before this write's reset, truncation or first entry leaves it safe to retry: at
        // most its compaction is durable, and that can be repeated. A later flush splits the write,
        // which can then no longer fail without effect; see `classify_failure`.
        let mut has_begun = write.begin_after.is_some() || write.truncate_from.is_some();
        let mut is_split = false;
        for (at, entry) in write.entries.iter().enumerate() {
            let encoded;
            let payload = match &entry.payload {
                Payload::Command(bytes) | Payload::Session(bytes) => bytes,
                other => {
                    encoded = other.body();
                    &encoded
                }
            };
            let length = self.group.batch.len() + record::entry_len(payload.len());
            // An empty batch takes even an entry above the size limit: a record is never divided.
            let may_split = !mem::take(&mut follows_truncation) && !self.group.batch.is_empty();
            if length > self.options.batch_size() && may_split {
                // The flush that splits the write secures the space for all of it. A shortage of
                // space or descriptors thus refuses the whole write, which can be retried.
                let splits = has_begun && !is_split;
                let rest = if splits { self.span_bound(&write.entries[at..]) } else { 0 };
                self.flush_before(rest)?;
                is_split |= has_begun;
                // The flush has cleared this flag.
                self.group.is_split = is_split;
            }
            self.group.push(&record::of_entry(entry, payload));
            has_begun = true;
        }
        // Only the last batch of a split write carries the new term and vote. A crash must leave a
        // prefix of the write's steps, and `LogStore::write` defines this step as the last.
        self.group.hard_state = write.hard_state;
        self.group.complete += 1;
        // The secured space does not cover a further write in the last batch.
        if is_split { self.flush() } else { Ok(()) }
    }

    /// Flushes unless there is nothing to persist. A write that only changes the term or vote has
    /// no records, but still needs a batch for the header.
    fn flush_pending(&mut self) -> Result<(), StoreError> {
        if self.group.batch.is_empty() && self.group.complete == 0 {
            return Ok(());
        }
        self.flush()
    }

    /// An upper bound of the space that these entries take in batches of their own.
    fn span_bound(&self, entries: &[Entry]) -> u64 {
        let length = |entry: &Entry| record::entry_len(entry.payload.body().len());
        let bytes: usize = entries.iter().map(length).sum();
        // Any two consecutive batches hold more than the limit of one.
        let batches = (2 * (bytes / self.options.batch_size()) + 1).min(entries.len());
        bytes as u64 + batches as u64 * (batch::HEADER as u64 + PAGE)
    }

    /// Makes the batch durable.
    fn flush(&mut self) -> Result<(), StoreError> {
        self.flush_before(0)
    }

    /// Makes the batch durable, in a segment that has `rest` more bytes after it.
    fn flush_before(&mut self, rest: u64) -> Result<(), StoreError> {
        let span = self.group.batch.span();
        self.mean_batch = (15 * self.mean_batch + span) / 16;
        let fits = self.offset + span + rest + RESERVE <= self.current.size;
        // A reset starts a segment and names it as the log's first, which makes all older segments
        // obsolete in one step. A crash before its sync leaves the old log intact.
        if self.group.is_reset || !fits {
            self.roll(whole_pages(span + rest))?;
        }
        let first = if self.group.is_reset { self.current.number } else { self.first_needed() };
        let header = self.header(self.group.hard_state, first);
        let (bytes, header) = self.group.batch.seal(header);
        let written = write_batch(&self.directory, &self.current, bytes, self.offset);
        // A failed write uses up its number too, so that its remains cannot pass for part of the
        // retry.
        self.highest = header.number;
        written?;
        self.apply_durable_batch(&header);
        self.group.flushed();
        // The allocator has the second half of this segment as time to create the next one.
        if !self.is_requested && self.offset > self.current.size / 2 {
            self.request_segment_ahead();
        }
        Ok(())
    }

    /// Returns the oldest segment still needed once this batch is durable.
    fn first_needed(&self) -> u64 {
        let first = self.group.compacted().and_then(|base| self.starts.first(base));
        self.first_segment.max(first.unwrap_or_default())
    }

    /// Returns the header for the next batch. Its `base` and `synced` describe the log before the
    /// batch, so that recovery knows which entries are missing if the preceding batches are
    /// corrupt.
    fn header(&self, hard_state: HardState, first_segment: u64) -> BatchHeader {
        BatchHeader {
            log: self.log,
            place: Place { segment: self.current.number, offset: self.offset },
            number: self.highest + 1,
            previous: self.link.number,
            boot: self.boot,
            first_segment,
            hard_state,
            base: self.tail.base,
            synced: self.tail.last,
            chain_in: self.link.chain,
            ..BatchHeader::default()
        }
    }

    /// Applies a durable batch's changes to the in-memory state.
    fn apply_durable_batch(&mut self, header: &BatchHeader) {
        self.link = Link::after(header);
        self.offset = header.end(Alignment::Page).offset;
        self.hard_state = header.hard_state;
        self.directory.set_synced(header.number);
        if mem::take(&mut self.is_segment_empty) {
            self.starts.first_batch(header);
        }
        let mut visible = self.shared.write();
        for change in self.group.changes.drain(..) {
            if let (Some(places), Change::Append(_, at)) = (&mut self.places, change) {
                places.push(header.place_of(at));
            }
            self.starts.apply(change);
            self.tail.apply(change);
            visible.extents.apply(header.place, change);
            if !matches!(change, Change::Append(..)) {
                visible.version += 1;
            }
        }
        visible.span = self.tail.span();
        visible.free_bytes = self.current.size.saturating_sub(self.offset);
        // Older segments are released only once this batch is synced. Until then, recovery after a
        // crash would start in them.
        if header.first_segment > self.first_segment {
            self.first_segment = header.first_segment;
            let kept = visible.segments.split_off(&self.first_segment);
            let obsolete = mem::replace(&mut visible.segments, kept);
            self.spare.extend(obsolete.into_keys().map(segment::name));
            drop(visible);
            self.return_start_space();
            self.remove_spare();
        }
    }

    /// Writes the first batch after opening. It supersedes any torn write, and its number exceeds
    /// all numbers seen.
    pub(crate) fn write_open_marker(&mut self) -> Result<(), StoreError> {
        self.group.start(self.hard_state);
        let highest = self.highest;
        self.group.batch.push(&Record::Opened { highest });
        self.flush()
    }
}

impl<D: Disk> fmt::Debug for Log<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = Place { segment: self.current.number, offset: self.offset };
        let mut out = f.debug_struct("Log");
        out.field("directory", &self.directory).field("place", &place).field("tail", &self.tail);
        out.finish_non_exhaustive()
    }
}

/// Writes a batch and syncs it.
fn write_batch<D: Disk>(
    directory: &Directory<D>,
    segment: &Segment<D::File>,
    bytes: &[u8],
    offset: u64,
) -> Result<(), StoreError> {
    let disk = directory.disk();
    let name = segment::name(segment.number);
    if let Err(error) = segment.file.write_at(bytes, offset) {
        // Running out of space is recoverable: the partial batch is invalid, and the next batch,
        // which has a new number, overwrites it.
        if let Some(shortage) = exhaustion_error(&error, disk.path("")) {
            return Err(shortage);
        }
        return Err(directory.failed(StoreError::io("write", disk.path(&name), error)));
    }
    // Never retry a failed sync: the kernel may have dropped the dirty pages, and a second sync
    // would succeed without them.
    let synced = segment.file.sync();
    synced.map_err(|error| directory.failed(StoreError::io("sync", disk.path(&name), error)))
}

/// Validates `write` and returns the log's span after it.
pub(crate) fn check(span: Span, write: &Write) -> Result<Span, StoreError> {
    match write.entries.iter().find_map(|entry| unwritable(entry).map(|reason| (entry, reason))) {
        Some((entry, reason)) => Err(StoreError::Misuse(format!("entry {} {reason}", entry.index))),
        None => span.after(write),
    }
}

/// Returns the reason why `entry` could not be read back if it were written, if any.
fn unwritable(entry: &Entry) -> Option<&'static str> {
    /// Well below the limit of the format's length fields.
    const PAYLOAD_MAX: usize = 1 << 30;
    if entry.size() > PAYLOAD_MAX {
        return Some("is too large");
    }
    let Payload::Unknown { kind, body } = &entry.payload else { return None };
    let read = Payload::from_parts(*kind, body.clone());
    (read.as_ref() != Ok(&entry.payload))
        .then_some("has an `Unknown` payload with the number of a known kind")
}
