//! Decides whether an invalid batch at the end of the log is torn or corrupt.
//!
//! Nothing outside that batch shows whether it was synced, and a second write for each commit would
//! be too slow. The decision therefore rests on the batch's content. An interrupted write leaves
//! each sector either written or as it was, and may fill whole pages with one byte. A defect in
//! sectors that were written is thus corruption. A sector was written in each of these cases:
//!
//! - It holds the header, a valid link of the checksum chain, or the batch's
//!   [trailer](batch::trailer_range). All three belong to this write alone.
//! - The segment held only zeros there, the sector has other bytes, and its page is not uniform.
//!
//! A write that fails can also end at any byte. Without the trailer, a defect is therefore no proof
//! if only zeros follow it.
//!
//! For example, a batch with one entry of 100 bytes fits in its header's sector. If the header is
//! valid and the entry is not, no power cut explains that, and the entry may have been
//! acknowledged.
//!
//! The inner sectors of a long entry in a recycled segment have no such evidence. There, a batch is
//! corrupt if its end was written, and flipping one bit makes it valid. That is no proof: nearly
//! equal commands overwrite each other, so an unwritten sector can differ in just one bit. The flip
//! thus counts only if the rest of the segment shows no such commands. No bit is ever corrected.
//!
//! A corrupt batch is still dropped if its loss is harmless: a marker, a link to the next segment,
//! or an entry that the log's owner declares expendable.

use std::{collections::BTreeSet, io, ops::Range};

use crate::{
    directory::files::LogFile,
    disk::Disk,
    format::{
        batch::{self, BatchHeader, HEADER},
        location::{Alignment, LogId, Place},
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
/// Two sectors are nearly equal if at most this many bytes differ. Commands that vary in more bytes
/// hardly ever differ in only one bit.
const VARYING_MAX: usize = 8;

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
        let trailer = batch::trailer_range(HEADER + length).and_then(|at| bytes.get(at.start..));
        let has_trailer = trailer.is_some_and(|bytes| bytes.starts_with(batch::TRAILER_MAGIC));
        Ok(!((has_trailer || is_zero(after)) && self.is_harmless(first)))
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
        let trailer = batch::trailer_range(end);
        let found_trailer = trailer
            .clone()
            .filter(|at| bytes.get(at.clone()).is_some_and(|found| found == header.trailer()));
        let is_written = |sector: usize| {
            chain.sectors.contains(&sector)
                || found_trailer.as_ref().is_some_and(|at| at.start / SECTOR == sector)
                || (was_zero && holds_data(&bytes, sector))
        };
        let has_trailer = found_trailer.is_some();
        let has_zero_padding = is_zero(&bytes[end..]);

        // A short write can end within a sector, so old bytes must not reach back to the defect.
        let has_zero_tail = is_zero(&bytes[chain.suspect.end - 1..]);
        let has_stale_tail = !was_zero && !has_zero_padding;
        let may_be_short = !has_trailer && (has_zero_tail || has_stale_tail);
        let mut sectors = chain.suspect.start / SECTOR..chain.suspect.end.div_ceil(SECTOR);
        let is_complete = sectors.all(is_written) && !may_be_short;

        // Most torn batches lack their end. They are not searched, because a checksum can point to
        // a bit by chance. A batch of an earlier release has no trailer, but may have other
        // evidence. A batch without space for a trailer is searched, or no flip would show.
        let may_have_end = trailer.is_none() || is_written((end - 1) / SECTOR);
        let is_searched = has_trailer || (may_have_end && has_zero_padding);
        // A complete batch is searched too, because the flipped bit may be in the record's type.
        let flip = if is_searched { find_flip(header, &bytes, &chain) } else { None };
        let is_flipped = match flip {
            Some(flip) => is_written(flip.at / SECTOR) || !self.has_near_copy(&bytes, flip)?,
            None => false,
        };
        if let Some(flip) = flip {
            bytes[flip.at] ^= flip.mask;
        }
        let is_harmless = header.records == 1 && self.is_harmless(&bytes[HEADER..end]);
        Ok((is_complete || is_flipped) && !is_harmless)
    }

    /// Whether another batch in the segment, valid or stale, has a sector that nearly equals the
    /// sector of `flip`, and has the same value in that bit. The bit then varies between commands,
    /// so the sector may be an unwritten one.
    fn has_near_copy(&self, batch: &[u8], flip: Flip) -> io::Result<bool> {
        let at = flip.at % SECTOR;
        let found = &batch[flip.at - at..];
        let own = self.end.place.offset..self.end.place.offset + batch.len() as u64;
        let mut buffer = ReadBuffer::new(self.disk.clone());
        for offset in (0..self.segment.size).step_by(SECTOR).filter(|it| !own.contains(it)) {
            let other =
                buffer.get(Place { offset, ..self.end.place }, self.segment.size, SECTOR)?;
            let has_bit = other.get(at).is_some_and(|byte| (byte ^ found[at]) & flip.mask == 0);
            let mut differences = other.iter().zip(found).filter(|(other, found)| other != found);
            if has_bit && differences.nth(VARYING_MAX).is_none() {
                return Ok(true);
            }
        }
        Ok(false)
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

/// One bit of a batch.
#[derive(Clone, Copy)]
struct Flip {
    /// The offset of its byte from the batch's start.
    at: usize,
    mask: u8,
}

/// Returns the one bit whose flip makes the batch valid, unless its sector holds no data.
fn find_flip(header: &BatchHeader, batch: &[u8], chain: &Chain) -> Option<Flip> {
    let suspect = chain.suspect.clone();
    if suspect.len() > SEARCHED_MAX {
        return None;
    }
    let mut candidates = 0..8 * suspect.len();
    if chain.is_in_payload {
        let seed = record::entry_seed(header.log, header.place.segment);
        let bit = record::flipped_bit(&batch[suspect.clone()], seed)?;
        candidates = bit..bit + 1;
    }
    let mut trial = batch[..HEADER + header.length as usize].to_vec();
    for bit in candidates {
        let flip = Flip { at: suspect.start + bit / 8, mask: 1 << (bit % 8) };
        // A sector of zeros with one bit set looks the same after a flip as before its write.
        if !holds_data(batch, flip.at / SECTOR) {
            continue;
        }
        trial[flip.at] ^= flip.mask;
        if header.records(&trial[HEADER..]).is_ok() {
            return Some(flip);
        }
        trial[flip.at] ^= flip.mask;
    }
    None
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
