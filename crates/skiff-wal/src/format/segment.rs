//! Segments: the files that store the log. A new segment is zero-filled before use.
//!
//! A batch then overwrites existing bytes, so its sync need not change the file's length or, on
//! most file systems, allocate space. To avoid writing the zeros, the log also *recycles* obsolete
//! segments under a new number. Their old batches stay in the file, but name the old number and are
//! therefore invalid.
//!
//! The log links to a segment only after its length, header and name are durable. A crash during
//! its creation therefore leaves an unused file, which the next start removes.

use std::{io, sync::Arc};

use bytes::{Buf, BufMut};
use crc32c::crc32c;
use skiff_storage::StoreError;

use crate::{
    disk::{Disk, DiskFile, exhaustion_error},
    format::location::{Alignment, LogId, PAGE, whole_pages},
    platform,
};

const MAGIC: &[u8; 8] = b"SKIFFSEG";
/// The format version of a data directory. Snapshots and backups are versioned separately.
pub const FORMAT: u32 = 2;
const HEADER: usize = 64;
const CHECKED_FROM: usize = 12;
const RECYCLED: u64 = 1;
const PREFIX: &str = "log-";
/// Marks the number of a repair file, which has the segment format but is not in the segment chain.
pub(crate) const REPAIR_BIT: u64 = 1 << 63;
const REPAIR_PREFIX: &str = "mend-";
/// The offset of the first batch in a new segment.
pub(crate) const FIRST_BATCH: u64 = Alignment::Page.first_batch();
/// Space reserved in each segment for the batch that links to the next segment.
pub(crate) const RESERVE: u64 = PAGE;
/// Fits the header, one batch and the link to the next segment, with a page to spare.
pub(crate) const SIZE_MIN: u64 = 4 * PAGE;

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The ID of the log.
    pub log: LogId,
    /// The segment number, which is never reused within a log.
    pub number: u64,
    /// The file's length in bytes at creation.
    pub size: u64,
    /// `true` if the file was reused from an earlier segment, so that its unwritten part holds
    /// stale bytes.
    pub recycled: bool,
}

/// Why a segment's header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    Corrupt(&'static str),
    Newer(u32),
}

impl SegmentHeader {
    pub(crate) fn encode(&self, alignment: Alignment) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER);
        out.put_slice(MAGIC);
        out.put_u32_le(0);
        out.put_u32_le(if alignment == Alignment::Page { FORMAT } else { 1 });
        out.put_u128_le(self.log.0);
        out.put_u64_le(self.number);
        out.put_u64_le(self.size);
        out.put_u64_le(if self.recycled { RECYCLED } else { 0 });
        out.resize(HEADER, 0);
        let checksum = crc32c(&out[CHECKED_FROM..]);
        out[8..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, Alignment), BadHeader> {
        let bytes =
            bytes.get(..HEADER).ok_or(BadHeader::Corrupt("the segment header is truncated"))?;
        let (magic, mut rest) = bytes.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(BadHeader::Corrupt("the segment's magic number is wrong"));
        }
        let checksum = rest.get_u32_le();
        let format = rest.get_u32_le();
        if checksum != crc32c(&bytes[CHECKED_FROM..]) {
            return Err(BadHeader::Corrupt("the checksum of the segment's header is wrong"));
        }
        if format > FORMAT {
            return Err(BadHeader::Newer(format));
        }
        let log = LogId(rest.get_u128_le());
        let number = rest.get_u64_le();
        let size = rest.get_u64_le();
        let alignment = if format > 1 { Alignment::Page } else { Alignment::Sector };
        Ok((Self { log, number, size, recycled: rest.get_u64_le() & RECYCLED != 0 }, alignment))
    }
}

/// Returns the file name of a segment or repair file.
pub(crate) fn name(number: u64) -> String {
    if number & REPAIR_BIT == 0 {
        format!("{PREFIX}{number:020}")
    } else {
        format!("{REPAIR_PREFIX}{:020}", number & !REPAIR_BIT)
    }
}

/// Parses the number from a segment's file name.
pub(crate) fn number(file_name: &str) -> Option<u64> {
    parse(file_name, PREFIX, 0)
}

/// Parses the number from a repair file's name.
pub(crate) fn repair_number(file_name: &str) -> Option<u64> {
    parse(file_name, REPAIR_PREFIX, REPAIR_BIT)
}

fn parse(file_name: &str, prefix: &str, kind: u64) -> Option<u64> {
    let number: u64 = file_name.strip_prefix(prefix)?.parse().ok()?;
    // No real log reaches this limit, and the next number must remain representable.
    let number = (number < REPAIR_BIT - 1).then_some(number | kind)?;
    // Other spellings of the number, such as `log-7`, are not Skiff's files.
    (name(number) == file_name).then_some(number)
}

/// A segment that can be written.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) number: u64,
    pub(crate) size: u64,
    pub(crate) file: Arc<F>,
}

/// A request to create a segment.
#[derive(Clone, Debug)]
pub(crate) struct SegmentRequest {
    pub(crate) log: LogId,
    pub(crate) number: u64,
    pub(crate) size: u64,
    /// An existing file to recycle.
    pub(crate) reuse: Option<String>,
    /// The mean size of recent batches.
    pub(crate) batch_bytes: u64,
    /// Whether the log can write nothing until the segment exists.
    pub(crate) is_awaited: bool,
}

/// Creates a segment durably. On failure, tries to remove the file.
pub(crate) fn allocate<D: Disk>(
    disk: &D,
    request: &SegmentRequest,
) -> Result<Segment<D::File>, StoreError> {
    let name = name(request.number);
    let result = match &request.reuse {
        Some(old) => recycle(disk, request, old, &name),
        None => create(disk, request, &name),
    };
    result.map_err(|error| {
        // Best effort: no batch links to the file, so the next open also removes it.
        let _ = disk.remove(&name);
        exhaustion_error(&error, disk.path(""))
            .unwrap_or_else(|| StoreError::io("create the segment", disk.path(&name), error))
    })
}

/// Turns the obsolete segment `old` into the requested one. Creates a new file instead if the old
/// one is missing, too short or held open by another program.
fn recycle<D: Disk>(
    disk: &D,
    request: &SegmentRequest,
    old: &str,
    name: &str,
) -> io::Result<Segment<D::File>> {
    match disk.rename(old, name) {
        // The file was removed in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return create(disk, request, name);
        }
        // The other program came after the log chose this file. The next start removes the file.
        Err(error) if platform::may_be_held(&error) || disk.is_held_open(old) => {
            return create(disk, request, name);
        }
        renamed => renamed?,
    }
    let file = disk.open(name)?;
    let size = file.size()? / PAGE * PAGE;
    if size < request.size {
        return create(disk, request, name);
    }
    finish(disk, request, file, size, true)
}

/// A write to a block that was only reserved also needs a journal commit. From this batch size on,
/// that costs less than filling the segment with zeros.
const LARGE_BATCH: u64 = 128 << 10;

/// Creates the requested segment as a new file that reads as zeros.
fn create<D: Disk>(disk: &D, request: &SegmentRequest, name: &str) -> io::Result<Segment<D::File>> {
    let file = disk.create(name)?;
    let size = whole_pages(request.size);
    // btrfs reports reserved blocks as free for a while, which would hide a full disk.
    let may_reserve = request.batch_bytes >= LARGE_BATCH && !disk.is_copy_on_write();
    if may_reserve && is_reserved(file.allocate(size))? {
        file.sync()?;
    } else {
        let syncs = if request.is_awaited { Syncs::AtEnd } else { Syncs::EachChunk };
        fill_with_zeros(&file, 0, size, syncs)?;
    }
    finish(disk, request, file, size, false)
}

/// Whether an allocation has reserved the segment's blocks, so that it needs no zeros. Without space,
/// the zeros would take all that is left, and also the ballast that a journal then releases for
/// snapshots.
fn is_reserved(allocation: io::Result<()>) -> io::Result<bool> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match allocation {
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => Err(error),
        allocation => Ok(allocation.is_ok()),
    }
}

/// Writes the header, and makes the segment and its name durable. The file's length must be durable
/// already: recovery takes a file that is shorter than its header says for data loss.
fn finish<D: Disk>(
    disk: &D,
    request: &SegmentRequest,
    file: D::File,
    size: u64,
    recycled: bool,
) -> io::Result<Segment<D::File>> {
    let header = SegmentHeader { log: request.log, number: request.number, size, recycled };
    file.write_at(&header.encode(Alignment::Page), 0)?;
    file.sync()?;
    // Without a durable directory entry, a power cut could lose the segment and its batches.
    disk.sync_dir()?;
    Ok(Segment { number: request.number, size, file: Arc::new(file) })
}

/// When a run of zeros is synced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syncs {
    /// Concurrent log writes then never wait for a large flush.
    EachChunk,
    /// The quickest way. On a slow disk, a sync for each chunk would take many seconds.
    AtEnd,
}

/// Writes and syncs zeros from `from` to `to`, without delaying concurrent log writes.
pub(crate) fn write_zeros(file: &impl DiskFile, from: u64, to: u64) -> io::Result<()> {
    fill_with_zeros(file, from, to, Syncs::EachChunk)
}

fn fill_with_zeros(file: &impl DiskFile, from: u64, to: u64, syncs: Syncs) -> io::Result<()> {
    const CHUNK: usize = 256 << 10;
    let zeros = vec![0; CHUNK.min(usize::try_from(to.saturating_sub(from)).unwrap_or(CHUNK))];
    let mut at = from;
    while at < to {
        let count = usize::try_from(to - at).unwrap_or(CHUNK).min(zeros.len());
        file.write_at(&zeros[..count], at)?;
        at += count as u64;
        if at < to && syncs == Syncs::EachChunk {
            file.sync()?;
        }
    }
    file.sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn only_a_segment_that_no_write_awaits_is_synced_in_chunks() {
        let syncs = |is_awaited| {
            let disk = SimDisk::new();
            let log = LogId::default();
            let request = SegmentRequest {
                log,
                number: 1,
                size: 4 << 20,
                reuse: None,
                batch_bytes: 0,
                is_awaited,
            };
            allocate(&disk, &request).unwrap();
            disk.counts().syncs
        };
        // The header has a sync of its own.
        assert_eq!(syncs(true), 1 + 1);
        assert_eq!(syncs(false), 16 + 1);
    }

    #[test]
    fn zeros_replace_a_failed_allocation_unless_it_lacked_space() {
        assert!(is_reserved(Ok(())).unwrap());
        assert!(!is_reserved(Err(io::ErrorKind::Unsupported.into())).unwrap());
        is_reserved(Err(io::ErrorKind::StorageFull.into())).unwrap_err();
    }
}
