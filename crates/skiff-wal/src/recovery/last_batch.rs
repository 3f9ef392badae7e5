//! Decides whether an invalid batch at the end of the log is torn or corrupt.
//!
//! Nothing outside that batch shows whether it was synced, and a second write for each commit would
//! be too slow. The decision therefore rests on the batch's content. An interrupted write leaves
//! each sector either written or as it was, and may fill whole pages with one byte. A defect in
//! sectors that were written is thus corruption. A sector was written in each of these cases:
//!
//! - It holds the header, or a valid link of the checksum chain. Both belong to this write alone.
//! - The segment held only zeros there, the sector has other bytes, and its page is not uniform.
//! - Flipping one of its bits makes the whole batch valid. Only this case is not a proof: the old
//!   content may have differed in just that bit. Such a write is then reported as corrupt, which
//!   loses no acknowledged data.
//!
//! A write that fails can also end at any byte, so a defect is no proof if only zeros follow it.
//!
//! For example, a batch with one entry of 100 bytes fits in its header's sector. If the header is
//! valid and the entry is not, no power cut explains that, and the entry may have been acknowledged.
//!
//! A corrupt batch is still dropped if its loss is harmless: a marker, a link to the next segment,
//! or an entry that the log's owner declares expendable.

use std::{collections::BTreeSet, io, ops::Range};

use crate::{
    directory::files::LogFile,
    disk::Disk,
    format::{
        batch::{self, BatchHeader, HEADER},
        location::{Alignment, LogId},
        record::{self, ENTRY_HEAD, HEAD, Record},
    },
    read::read_buffer::ReadBuffer,
    recovery::walk::{Batch, End},
};

const SECTOR: usize = 512;
const PAGE: usize = 4_096;
/// The largest record that is searched for a flipped bit. The checksum of a torn record of n bits
/// points to one by chance in n of 2^32 cases, which is 1 in 4,096 at this size.
const SEARCHED_MAX: usize = 128 << 10;

/// Whether the loss of a batch is harmless if its only entry has this unverified payload.
pub(crate) type IsExpendable = fn(&[u8]) -> bool;

/// A node needs every entry of its own log.
pub(crate) const NONE_EXPENDABLE: IsExpendable = |_| false;

/// Tracks whether abandoned writes may have left data in the unused part of a segment.
#[derive(Default)]
pub(super) struct Remains {
    /// The newest segment that may hold such data.
    segment: Option<u64>,
    /// The number of the newest batch, if that is a close marker.
    closed: Option<u64>,
    /// The number of the newest batch.
    newest: Option<u64>,
}

impl Remains {
    /// Takes note of the next valid batch.
    pub(super) fn observe(&mut self, batch: &Batch<'_>) {
        let header = &batch.header;
        let first = batch.records.first().map(|(_, record)| record);
        // A start after a crash wipes the remains of a torn batch, but cannot prove that it did.
        let is_start = matches!(first, Some(Record::Opened { .. }));
        let follows_crash = is_start && header.previous != self.closed.unwrap_or(0);
        if follows_crash || self.skips_a_number(header) {
            self.segment = Some(header.place.segment);
        }
        self.closed = matches!(first, Some(Record::Closed)).then_some(header.number);
        self.newest = Some(header.number);
    }

    /// Whether a failed write or a corrupt batch precedes this batch.
    fn skips_a_number(&self, header: &BatchHeader) -> bool {
        self.newest.unwrap_or(header.previous).checked_add(1) != Some(header.number)
    }

    fn may_be_under(&self, header: &BatchHeader) -> bool {
        self.segment == Some(header.place.segment) || self.skips_a_number(header)
    }
}

/// The place at which the valid batches end.
pub(super) struct LastBatch<'a, D: Disk> {
    pub(super) disk: &'a D,
    pub(super) log: LogId,
    pub(super) segment: &'a LogFile,
    pub(super) end: &'a End,
    pub(super) remains: &'a Remains,
    pub(super) is_expendable: IsExpendable,
}

impl<D: Disk> LastBatch<'_, D> {
    /// Whether a batch is stored here that was written, is corrupt, and must not be dropped.
    pub(super) fn is_lost(&self) -> io::Result<bool> {
        match &self.end.header {
            Some(header) => self.has_lost_records(header),
            None => self.has_lost_header(),
        }
    }

    fn has_lost_header(&self) -> io::Result<bool> {
        let sector = self.read(SECTOR)?;
        if !batch::is_corrupt_header(&sector, self.log, self.end.place) {
            return Ok(false);
        }
        // The header's counts are unreliable, so only padding shows that no second record follows.
        let length = record::stated_len(&sector[HEADER..]);
        let bytes = self.read(length.saturating_add(HEADER + HEAD))?;
        let records = bytes.get(HEADER..).and_then(|rest| rest.split_at_checked(length));
        let Some((first, after)) = records else { return Ok(true) };
        Ok(!(is_zero(after) && self.is_harmless(first)))
    }

    fn has_lost_records(&self, header: &BatchHeader) -> io::Result<bool> {
        let end = (header.length as usize).saturating_add(HEADER);
        let mut bytes = self.read(end.saturating_add(PAGE))?;
        let alignment = batch::alignment(&bytes);
        bytes.truncate(usize::try_from(alignment.round_up(end as u64)).unwrap_or(usize::MAX));
        // The batch can be valid by now, if an inspection has met a running node's write.
        let Some(Err(defect)) = bytes.get(HEADER..end).map(|payload| header.records(payload))
        else {
            return Ok(false);
        };
        let chain = Chain::follow(header, &bytes[..end], HEADER + defect.at as usize);
        let was_zero = alignment == Alignment::Page && self.was_zero(header);
        let is_written = |sector: usize| {
            chain.sectors.contains(&sector) || (was_zero && holds_data(&bytes, sector))
        };
        let mut sectors = chain.suspect.start / SECTOR..chain.suspect.end.div_ceil(SECTOR);
        // A short write can end within a sector, so the old bytes must not reach back to the defect.
        let has_zero_tail = is_zero(&bytes[chain.suspect.end - 1..]);
        let has_stale_tail = !was_zero && !is_zero(&bytes[end..]);
        let is_complete = sectors.all(is_written) && !has_zero_tail && !has_stale_tail;
        // The search comes in any case, because the flipped bit may be in the record's type.
        let is_restored = restore_flipped_bit(header, &mut bytes, &chain);
        let is_harmless = header.records == 1 && self.is_harmless(&bytes[HEADER..end]);
        Ok((is_complete || is_restored) && !is_harmless)
    }

    /// Whether the batch was written over nothing but zeros.
    fn was_zero(&self, header: &BatchHeader) -> bool {
        let is_new = self.segment.header.is_ok_and(|segment| !segment.recycled);
        // A copy-on-write file system can run out of space within a write. If a power cut tears the
        // retry, the header may be that of the first attempt, which shows no skipped number.
        is_new && !self.remains.may_be_under(header) && !self.disk.is_copy_on_write()
    }

    /// Whether a batch with only this unverified record may be dropped.
    fn is_harmless(&self, record: &[u8]) -> bool {
        match record::guess(record) {
            Some(Record::Opened { .. } | Record::Closed | Record::NextSegment(_)) => true,
            Some(Record::Entry(entry)) => (self.is_expendable)(entry.payload),
            _ => false,
        }
    }

    /// Reads up to `length` bytes from the start of the batch.
    fn read(&self, length: usize) -> io::Result<Vec<u8>> {
        let mut buffer = ReadBuffer::for_reading(self.disk.clone(), 0);
        Ok(buffer.get(self.end.place, self.segment.size, length)?.to_vec())
    }
}

/// What the checksum chain shows of an invalid batch. Offsets count from the batch's start.
struct Chain {
    /// The sectors that hold the header or a valid link.
    sectors: BTreeSet<usize>,
    /// The bytes that contain the first defect.
    suspect: Range<usize>,
    /// Whether those bytes are an entry whose head is valid.
    is_in_payload: bool,
}

impl Chain {
    /// Follows the valid links. They do not cover payloads, so they go on after a corrupt payload.
    /// The first invalid record begins at `defect`.
    fn follow(header: &BatchHeader, batch: &[u8], defect: usize) -> Self {
        let mut chain = Self {
            sectors: BTreeSet::from([0]),
            suspect: defect..batch.len().min(defect + ENTRY_HEAD),
            is_in_payload: false,
        };
        let mut value = header.seed();
        let mut at = HEADER;
        while let Some(length) = record::linked_len(&batch[at..], &mut value) {
            // A part of a link is too short to rule out that the old bytes were the same.
            let sector = (at + record::LINK.start) / SECTOR;
            if sector == (at + record::LINK.end - 1) / SECTOR {
                chain.sectors.insert(sector);
            }
            if at == defect {
                chain.suspect = at..at + length;
                chain.is_in_payload = true;
            }
            at += length;
        }
        chain
    }
}

/// Flips the one bit that makes the batch valid. Returns `false`, with `batch` unchanged, if there
/// is no such bit or its sector may be unwritten.
fn restore_flipped_bit(header: &BatchHeader, batch: &mut [u8], chain: &Chain) -> bool {
    let end = HEADER + header.length as usize;
    let suspect = chain.suspect.clone();
    // Padding with data is a sign of a stale sector.
    if suspect.len() > SEARCHED_MAX || !is_zero(&batch[end..]) {
        return false;
    }
    let mut candidates = 0..8 * suspect.len();
    if chain.is_in_payload {
        let seed = record::entry_seed(header.log, header.place.segment);
        let Some(bit) = record::flipped_bit(&batch[suspect.clone()], seed) else { return false };
        candidates = bit..bit + 1;
    }
    for bit in candidates {
        let at = suspect.start + bit / 8;
        // A sector of zeros with one bit set looks the same after a flip as before its write.
        if !holds_data(batch, at / SECTOR) {
            continue;
        }
        batch[at] ^= 1 << (bit % 8);
        if header.records(&batch[HEADER..end]).is_ok() {
            return true;
        }
        batch[at] ^= 1 << (bit % 8);
    }
    false
}

/// Whether this sector of the batch is neither zero nor part of a page that may be destroyed.
fn holds_data(batch: &[u8], sector: usize) -> bool {
    let page = batch.chunks(PAGE).nth(sector * SECTOR / PAGE).unwrap_or_default();
    let is_uniform = page.iter().all(|byte| *byte == page[0]);
    !is_uniform && !batch.chunks(SECTOR).nth(sector).is_none_or(is_zero)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
