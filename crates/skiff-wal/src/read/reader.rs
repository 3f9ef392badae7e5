//! Reads entries concurrently with writes to the log.
//!
//! The log's files, the *segments*, hold *batches* of records with checksums. The index in memory
//! is sparse: it only locates *extents*, which are runs of consecutive entries in adjacent batches.
//! A read therefore scans forwards from the start of an extent.
//!
//! A reader must not make the writer wait for its I/O. It therefore copies the locations of the
//! entries under a lock, and reads the files without the lock. That is safe because a synced batch
//! never changes, and because a recycled segment cannot pass for the old one: each batch header
//! names its segment and offset.
//!
//! For example, a compaction frees a segment while a reader is in it, and the read fails. The
//! reader sees that the log's `version` has changed, so it looks the entries up again and reports
//! them as compacted instead of corrupt.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bytes::Bytes;
use skiff_core::{Entry, Index};
use skiff_storage::{DiskSpace, LogReader, MissingData, Span, StoreError};

use crate::{
    directory::file_watch::FileWatch,
    disk::{self, Disk, DiskFile},
    format::{
        batch::{self, BatchHeader, HEADER},
        location::{LogId, Place},
        record::{self, Record},
        segment,
    },
    read::read_buffer::{OpenSegment, ReadBuffer},
    write::tail::{Extent, Extents, GAP_SEGMENT},
};

/// The part of the log that readers can see. Only durable data is visible.
#[derive(Default)]
pub(crate) struct Visible {
    pub(crate) span: Span,
    pub(crate) extents: Extents,
    /// Maps each segment number to the size available for batches, in bytes.
    pub(crate) segments: BTreeMap<u64, u64>,
    /// Incremented by a truncation, compaction, reset or reload, so that in-flight reads restart.
    pub(crate) version: u64,
    /// Free bytes in the current segment.
    pub(crate) free_bytes: u64,
    /// The size of the next segment.
    pub(crate) step: u64,
}

pub(crate) struct Shared(RwLock<Visible>);

impl Shared {
    pub(crate) const fn new(visible: Visible) -> Self {
        Self(RwLock::new(visible))
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Visible> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Visible> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle for reading log entries. It may outlive the log, and then sees the log's final state.
#[derive(Clone)]
pub struct Reader<D: Disk> {
    disk: D,
    log: LogId,
    shared: Arc<Shared>,
    /// `None` if the log is not open for writing.
    watch: Option<Arc<FileWatch<D>>>,
}

impl<D: Disk> fmt::Debug for Reader<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("span", &self.shared.read().span).finish_non_exhaustive()
    }
}

/// Maximum number of extents per lookup. A longer read takes several lookups. This bounds what is
/// copied under the lock, which the writer needs too.
const EXTENTS: usize = 256;

impl<D: Disk> LogReader for Reader<D> {
    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        let to = to.max(from.next());
        loop {
            let version = self.shared.read().version;
            match self.try_read(from, to, bytes_max, version) {
                Ok(Some(read)) => return Ok(read.entries),
                // If `version` changed, the error may be due to a recycled segment, so retry.
                Err(error) if self.shared.read().version == version => {
                    let Some(watch) = &self.watch else { return Err(error) };
                    return Err(watch.explain(error));
                }
                Ok(None) | Err(_) => {}
            }
        }
    }

    fn check_present(&self) -> Result<(), StoreError> {
        self.watch.as_ref().map_or(Ok(()), |watch| watch.probe())
    }

    fn missing_data(&self) -> Option<MissingData> {
        self.watch.as_ref()?.missing_data()
    }

    /// Repeats a measurement that an allocation disturbed, since it may understate the space.
    fn room(&self) -> Option<DiskSpace> {
        const ATTEMPTS: usize = 4;
        const CHANGE_MAX: u64 = 256 << 10;
        let steady =
            (1..ATTEMPTS).map_while(|_| self.measure()).find(|(_, change)| *change <= CHANGE_MAX);
        steady.or_else(|| self.measure()).map(|(room, _)| room)
    }
}

impl<D: Disk> Reader<D> {
    /// Counts the disk's free space. Unless an overwrite takes new blocks, also counts the rest of
    /// the current segment and the preallocated and recycled ones. Also returns by how much the
    /// disk's free space changed meanwhile.
    fn measure(&self) -> Option<(DiskSpace, u64)> {
        let space = self.disk.space().ok()??;
        let names = self.disk.list().unwrap_or_default();
        let (free_bytes, step, used, spare) = {
            let visible = self.shared.read();
            let is_spare = |number| !visible.segments.contains_key(&number);
            let spare = names.iter().filter(|name| segment::number(name).is_some_and(is_spare));
            let used: u64 = visible.segments.values().sum();
            (visible.free_bytes, visible.step, used, spare.collect::<Vec<_>>())
        };
        // A file removed since the listing is already free space.
        let sizes = spare.into_iter().filter_map(|name| self.disk.open(name).ok()?.size().ok());
        // An unfinished segment is usable only if the disk also holds the rest of it.
        let mut spare = 0;
        let mut partial = 0;
        sizes.for_each(|size| if size < step { partial += size } else { spare += size });
        let (own, partial) =
            if self.disk.is_copy_on_write() { (0, 0) } else { (free_bytes + spare, partial) };
        // A segment that was allocated meanwhile must not also count as free disk space.
        let after = self.disk.space().ok().flatten().unwrap_or(space).free;
        let free = space.free.min(after) + partial + own;
        let log = used + spare;
        let room = DiskSpace { path: self.disk.path(""), free, own, total: space.total, step, log };
        Some((room, space.free.abs_diff(after)))
    }

    pub(crate) const fn new(disk: D, log: LogId, shared: Arc<Shared>) -> Self {
        Self { disk, log, shared, watch: None }
    }

    pub(crate) fn with_watch(self, watch: &Arc<FileWatch<D>>) -> Self {
        Self { watch: Some(Arc::clone(watch)), ..self }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.disk.path("")
    }

    /// Reads entries with their locations, from a log that is not being written.
    pub(crate) fn read_placed(
        &self,
        from: Index,
        to: Index,
        bytes_max: usize,
    ) -> Result<impl Iterator<Item = (Entry, Place)>, StoreError> {
        let version = self.shared.read().version;
        let read = self.try_read(from, to, bytes_max, version)?;
        Ok(read.into_iter().flat_map(|read| read.entries.into_iter().zip(read.places)))
    }

    /// Reads and verifies one entry's payload without its batch. `open` caches the segment's file.
    pub(crate) fn read_payload(
        &self,
        open: &mut Option<OpenSegment<D::File>>,
        place: Place,
        index: Index,
        length: usize,
    ) -> Result<Bytes, StoreError> {
        let name = || segment::name(place.segment);
        let failed = |action, error| disk::failed(action, self.disk.path(&name()), error);
        let OpenSegment { file, .. } = match open {
            Some(open) if open.number == place.segment => open,
            _ => {
                let file = self.disk.open(&name()).map_err(|it| failed("open", it))?;
                open.insert(OpenSegment { number: place.segment, file })
            }
        };
        let mut bytes = vec![0; record::entry_len(length)];
        disk::read_at(file, &mut bytes, place.offset).map_err(|it| failed("read", it))?;
        match record::salvage_entry(
            &bytes[record::HEAD..],
            record::entry_seed(self.log, place.segment),
        ) {
            Some(entry) if entry.position.index == index => {
                Ok(Bytes::from(bytes).slice(record::entry_len(0)..))
            }
            _ => Err(self.corrupt(place, index, "an entry's checksum is wrong")),
        }
    }

    /// Reads the entries from `from` up to but not including `to`, until the log or the budget of
    /// `bytes_max` ends. The first entry may exceed that budget.
    ///
    /// Returns `None` if a lookup finds that `version` has changed. Entries from before and after a
    /// truncation must not be combined in one result.
    fn try_read(
        &self,
        from: Index,
        to: Index,
        bytes_max: usize,
        version: u64,
    ) -> Result<Option<Request>, StoreError> {
        let mut request = Request {
            next: from,
            to,
            bytes_left: bytes_max,
            entries: Vec::new(),
            places: Vec::new(),
        };
        let mut buffer = ReadBuffer::for_reading(self.disk.clone(), bytes_max);
        // Each pass looks up a limited number of extents under the lock, and reads them without it.
        loop {
            // The read-ahead may cover pages that the writer has filled since they were read.
            buffer.clear();
            let (extents, end, sizes) = {
                let visible = self.shared.read();
                // Fails if `from` is compacted or beyond the end of the log. Checking `from` is
                // enough: within one version the log only grows, and `request.next` may validly be
                // just past its end. The order of the two checks does not matter, because `read`
                // also retries after an error if the version has changed.
                visible.span.check(from)?;
                if visible.version != version {
                    return Ok(None);
                }
                let end = to.min(visible.span.last.next());
                let (extents, end) = visible.extents.find(request.next, end, EXTENTS);
                let size = |extent: &Extent| visible.segments.get(&extent.segment).copied();
                let sizes: Vec<Option<u64>> = extents.iter().map(size).collect();
                (extents, end, sizes)
            };
            for (at, (extent, size)) in extents.iter().zip(sizes).enumerate() {
                // An extent ends where the next begins, even if replaced entries follow it on the
                // disk.
                let extent_end = extents.get(at + 1).map_or(end, |next| next.first);
                // The extent of a gap (entries lost to corruption) names a segment that does not
                // exist.
                let Some(size) = size else {
                    return Err(self.missing(extent, request.next));
                };
                let read = self.read_extent(&mut buffer, size, extent, extent_end, &mut request)?;
                if read == Progress::Full {
                    return Ok(Some(request));
                }
            }
            // A lookup below its limit has reached `to` or the end of the log.
            if request.next >= to || extents.len() < EXTENTS {
                return Ok(Some(request));
            }
        }
    }

    /// Adds the requested entries of `extent` to `request`. `end` is the first index after the
    /// extent or after the request, and `size` is the size of the extent's segment. Each batch is
    /// verified as a whole before it is used. Returns `Full` once the request has reached its last
    /// index or its byte budget.
    fn read_extent(
        &self,
        buffer: &mut ReadBuffer<D>,
        size: u64,
        extent: &Extent,
        end: Index,
        request: &mut Request,
    ) -> Result<Progress, StoreError> {
        let mut place = extent.place();
        let mut skip = extent.skip;
        let mut next = extent.first;
        while next < end {
            let failed =
                |error| disk::failed("read", self.disk.path(&segment::name(place.segment)), error);
            let batch = batch_at(buffer, size, self.log, place).map_err(failed)?;
            let (header, bytes) = batch.map_err(|reason| self.corrupt(place, next, reason))?;
            // This verifies the checksums of all records.
            let records = header.records(&bytes[HEADER..]).map_err(|defect| {
                let offset = place.offset + HEADER as u64 + u64::from(defect.at);
                self.corrupt(Place { offset, ..place }, next, defect.reason)
            })?;
            // An extent can begin inside its first batch, for example after a truncation record.
            // `skip` is its byte offset there. Like `at`, it counts from the end of the header.
            for (at, record) in records.iter().filter(|(at, _)| *at >= skip) {
                let Record::Entry(raw) = record else { continue };
                // Any further entries of this batch are not requested, or were replaced later.
                if next == end {
                    break;
                }
                if raw.position.index != next {
                    return Err(self.corrupt(place, next, "a different entry is stored here"));
                }
                next = next.next();
                // The index is sparse, so the extent can begin before the first requested entry.
                if raw.position.index < request.next {
                    continue;
                }
                let entry = raw.to_entry().map_err(|_| {
                    self.corrupt(place, raw.position.index, "an entry is malformed")
                })?;
                // A *journal* is one log that holds the writes of all Raft groups in a process. It
                // collects these locations when it opens, to read single entries later with
                // `read_payload`.
                request.places.push(header.place_of(*at));
                if request.push(entry) == Progress::Full {
                    return Ok(Progress::Full);
                }
            }
            // Each batch records its own padding, which differs between disk formats. An extent
            // never leaves its segment.
            place = header.end(batch::alignment(bytes));
            skip = 0;
        }
        Ok(Progress::Continue)
    }

    fn missing(&self, extent: &Extent, index: Index) -> StoreError {
        if extent.segment != GAP_SEGMENT {
            return self.corrupt(extent.place(), index, "the entry's segment is missing");
        }
        let reason = "the entry was lost to corruption".to_owned();
        StoreError::Corrupt { path: self.disk.path(""), offset: 0, index: Some(index), reason }
    }

    pub(crate) fn corrupt(&self, place: Place, index: Index, reason: &str) -> StoreError {
        StoreError::Corrupt {
            path: self.disk.path(&segment::name(place.segment)),
            offset: place.offset,
            index: Some(index),
            reason: reason.to_owned(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Continue,
    Full,
}

/// The entries read so far, and the remaining range and byte budget.
struct Request {
    next: Index,
    to: Index,
    bytes_left: usize,
    entries: Vec<Entry>,
    /// The location of each of `entries`. It has one more item if an entry exceeded the budget.
    places: Vec<Place>,
}

impl Request {
    fn push(&mut self, entry: Entry) -> Progress {
        let size = entry.size();
        if size > self.bytes_left && !self.entries.is_empty() {
            return Progress::Full;
        }
        self.bytes_left = self.bytes_left.saturating_sub(size);
        self.next = entry.index.next();
        self.entries.push(entry);
        if self.next >= self.to { Progress::Full } else { Progress::Continue }
    }
}

/// Reads the batch at `place`, and returns its verified header and its bytes, including the header.
/// The inner error describes corruption. The records are not verified.
fn batch_at<D: Disk>(
    buffer: &mut ReadBuffer<D>,
    size: u64,
    log: LogId,
    place: Place,
) -> io::Result<Result<(BatchHeader, &[u8]), &'static str>> {
    let bytes = buffer.get(place, size, HEADER)?;
    let header = match BatchHeader::decode(bytes, log, place) {
        Ok(header) => header,
        Err(reason) => return Ok(Err(reason)),
    };
    let length = HEADER + header.length as usize;
    let bytes = buffer.get(place, size, length)?;
    if bytes.len() < length {
        return Ok(Err("a batch is truncated"));
    }
    Ok(Ok((header, bytes)))
}
