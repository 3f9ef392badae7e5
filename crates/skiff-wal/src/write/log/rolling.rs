//! Moves the log from one segment to the next, and recycles the segments that it no longer needs.
//!
//! The log requests its next segment from the allocator in advance, so that a write rarely waits
//! for a new file. A compacted segment becomes a *spare* file, which a later request can reuse.
//!
//! A log that has filled its volume must still start, vote and free segments. Each takes a batch,
//! which may need a new segment. Such a batch gets a segment of the smallest size. If it frees
//! segments, it borrows the [space for the next start](start_space) for that.
//!
//! On Windows, a backup program may hold a spare file open for minutes. Waiting for that file would
//! stall the writes, so the log skips it, and keeps it listed for a later request.

use skiff_storage::StoreError;

use super::{Log, write_batch};
use crate::{
    directory::start_space::{self, StartSpace},
    disk::Disk,
    format::{
        batch::BatchBuilder,
        record::Record,
        segment::{self, FIRST_BATCH, RESERVE, SIZE_MIN, Segment, SegmentRequest},
    },
    recovery::walk::Link,
};

/// The number of compacted segments that are always kept for recycling.
const SPARE_MIN: usize = 2;
/// The number that is kept while [`AMPLE_SPACE`] bytes are free. It covers the log between two
/// snapshots at the default settings, so a node under steady load fills no segment with zeros.
/// The longer log of large entries needs no zeros either.
const SPARE_MAX: usize = 8;
const AMPLE_SPACE: u64 = 4 << 30;

impl<D: Disk> Log<D> {
    /// Switches to the next segment. Its number is first recorded in the current segment, so that
    /// recovery detects its loss.
    pub(super) fn roll(&mut self, span: u64) -> Result<(), StoreError> {
        // The segment is durable before the link to it. Otherwise a crash could leave a link to a
        // missing file, which recovery reports as data loss.
        let next = match self.next_segment_for(span) {
            Err(StoreError::Full { .. }) if self.is_vital(span) => self.small_segment()?,
            next => next?,
        };
        let mut batch = BatchBuilder::default();
        batch.push(&Record::NextSegment(next.number));
        // The link carries the durable state, because a crash may lose the pending batch after it.
        let header = self.header(self.hard_state, self.first_segment);
        let (bytes, header) = batch.seal(header);
        let written = write_batch(&self.directory, &self.current, bytes, self.offset);
        self.highest = header.number;
        if let Err(error) = written {
            self.spare.push(segment::name(next.number));
            return Err(error);
        }
        self.link = Link::after(&header);
        self.directory.set_synced(header.number);
        let mut visible = self.shared.write();
        visible.segments.insert(next.number, next.size);
        visible.free_bytes = next.size;
        drop(visible);
        self.directory.watch().watch_segment(&next);
        self.current = next;
        self.is_segment_empty = true;
        self.offset = FIRST_BATCH;
        Ok(())
    }

    /// Returns a segment with enough space for a batch of `span` bytes.
    fn next_segment_for(&mut self, span: u64) -> Result<Segment<D::File>, StoreError> {
        let needed = FIRST_BATCH + span + RESERVE;
        if self.is_requested {
            match self.take_segment() {
                // Writes to a deleted file would succeed, but a restart would not find them.
                Ok(next) if self.is_deleted(&next) => {}
                Ok(next) if next.size >= needed => return Ok(next),
                Ok(next) => self.spare.push(segment::name(next.number)),
                // The error dates from the earlier request; the shortage may have ended since.
                Err(error) if error.is_recoverable() => {}
                Err(error) => return Err(error),
            }
        }
        let request = self.next_segment_request(needed.max(self.options.segment_size()));
        self.request_segment(SegmentRequest { is_awaited: true, ..request });
        self.take_segment()
    }

    /// Whether the pending batch of `span` bytes gets a small segment on a full volume.
    fn is_vital(&self, span: u64) -> bool {
        // Entries would use up the space that starts and votes need.
        let is_needed = self.frees_segments() || !self.group.has_entries();
        !self.is_journal && is_needed && FIRST_BATCH + span + RESERVE <= SIZE_MIN
    }

    fn frees_segments(&self) -> bool {
        self.group.is_reset || self.first_needed() > self.first_segment
    }

    /// Creates the smallest segment. A batch that frees segments takes the space for the next start
    /// instead, because only such a batch can return that space.
    fn small_segment(&mut self) -> Result<Segment<D::File>, StoreError> {
        let borrows =
            self.frees_segments() && self.directory.disk().open(start_space::NAME).is_ok();
        self.owes_start_space |= borrows;
        let number = self.next_segment;
        self.next_segment += 1;
        self.request_segment(SegmentRequest {
            log: self.log,
            number,
            size: SIZE_MIN,
            reuse: borrows.then(|| start_space::NAME.to_owned()),
            batch_bytes: 0,
            is_awaited: true,
        });
        self.take_segment()
    }

    /// Keeps the space for the next start again, after a batch has freed segments.
    pub(super) fn return_start_space(&mut self) {
        if !std::mem::take(&mut self.owes_start_space) {
            return;
        }
        // The allocator would remove the file too late.
        if let Some(spare) = self.take_spare() {
            let _removed_by_the_next_start = self.directory.disk().remove(&spare);
        }
        StartSpace::new(self.directory.disk().clone(), self.options.segment_size()).keep();
    }

    /// Whether a segment that was prepared in advance has been deleted or replaced since.
    fn is_deleted(&self, next: &Segment<D::File>) -> bool {
        let name = segment::name(next.number);
        matches!(self.directory.disk().is_same_file(&name, &next.file), Ok(false))
    }

    /// Takes the requested segment from the allocator.
    fn take_segment(&mut self) -> Result<Segment<D::File>, StoreError> {
        self.is_requested = false;
        let taken = self.allocator.take();
        // A file that another program holds keeps its name, so the retry needs another number.
        let is_held = matches!(taken, Err(StoreError::HeldOpen { .. }));
        if !is_held && taken.as_ref().is_err_and(StoreError::is_recoverable) {
            // No segment was created. Reusing its number keeps retries from consuming numbers.
            self.next_segment -= 1;
        }
        taken
    }

    /// Requests the next segment, so that it is ready when the current one is full.
    pub(super) fn request_segment_ahead(&mut self) {
        self.allocator.prepare_to_look_ahead();
        let request = self.next_segment_request(self.options.segment_size());
        self.request_segment(request);
    }

    fn request_segment(&mut self, request: SegmentRequest) {
        self.is_requested = true;
        self.allocator.request(request);
        self.remove_spare();
    }

    /// Deletes the files beyond those that are kept for recycling.
    pub(super) fn remove_spare(&mut self) {
        if self.spare.len() <= SPARE_MIN {
            return;
        }
        let disk = self.directory.disk();
        let is_ample = disk.space().ok().flatten().is_some_and(|space| space.free >= AMPLE_SPACE);
        let kept = if is_ample && !disk.is_copy_on_write() { SPARE_MAX } else { SPARE_MIN };
        let held: Vec<_> = self.spare.extract_if(.., |name| disk.is_held_open(name)).collect();
        let too_many = self.spare.split_off(self.spare.len().min(kept));
        self.spare.extend(held);
        if !too_many.is_empty() {
            self.allocator.remove(too_many);
        }
    }

    fn next_segment_request(&mut self, size: u64) -> SegmentRequest {
        let number = self.next_segment;
        self.next_segment += 1;
        // A spare file of the default size cannot be recycled as a larger segment.
        let reuse = if size > self.options.segment_size() { None } else { self.take_spare() };
        let batch_bytes = self.mean_batch;
        SegmentRequest { log: self.log, number, size, reuse, batch_bytes, is_awaited: false }
    }

    /// The number of spare files that can be renamed now.
    pub(crate) fn usable_spares(&self) -> usize {
        let disk = self.directory.disk();
        self.spare.iter().filter(|name| !disk.is_held_open(name)).count()
    }

    /// Takes the last spare file that can be renamed now.
    fn take_spare(&mut self) -> Option<String> {
        let disk = self.directory.disk();
        let position = self.spare.iter().rposition(|name| !disk.is_held_open(name))?;
        Some(self.spare.remove(position))
    }
}
