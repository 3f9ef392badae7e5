//! Batches: the unit in which the log is written and synced.
//!
//! A batch starts on a page boundary with a separately checksummed header, so recovery can find and
//! trust it even if the preceding data is corrupt. Its records take effect atomically.

use std::ops::Range;

use bytes::{Buf, BufMut};
use crc32c::{crc32c, crc32c_append};
use skiff_core::{HardState, Index, NodeId, Position, Term};

use crate::format::{
    location::{Alignment, LogId, Place, ZERO_PAGE, whole_sectors},
    record::{self, Record},
};

pub(crate) const MAGIC: &[u8; 8] = b"SKIFFBAT";
/// The length of a header in bytes.
pub(crate) const HEADER: usize = 160;
/// The offset from which the header's checksum covers the header.
const CHECKED_FROM: usize = 12;
/// The offset of the flags in a header.
const FLAGS: usize = 28;
/// The offset of the log ID in a header. The segment number and the batch's offset follow it.
const ADDRESS: usize = 32;
const HAS_VOTE: u32 = 1;
const PAGE_ALIGNED: u32 = 2;
/// The start of a trailer. As a record's length, these bytes exceed that of any record.
pub(crate) const TRAILER_MAGIC: &[u8; 4] = b"LAST";
const TRAILER: usize = 8;

/// Returns the bytes of the trailer of a page-aligned batch whose records end at `end`.
///
/// A *trailer* shows recovery that the end of a batch was written. It lies within one sector of the
/// padding, which earlier releases ignore. They find the next batch by the length of the records,
/// so a batch whose last page is full has no trailer. A batch in its header's sector needs none.
pub(crate) fn trailer_range(end: usize) -> Option<Range<usize>> {
    const SECTOR: usize = 512;
    let sector_end = end.next_multiple_of(SECTOR);
    let start = if end + TRAILER <= sector_end { end } else { sector_end };
    let fits = start < end.next_multiple_of(ZERO_PAGE.len());
    (end > SECTOR && fits).then_some(start..start + TRAILER)
}

/// The alignment of the batch whose valid header is at the start of `bytes`.
pub(crate) fn alignment(bytes: &[u8]) -> Alignment {
    match bytes.get(FLAGS) {
        Some(flags) if u32::from(*flags) & PAGE_ALIGNED != 0 => Alignment::Page,
        _ => Alignment::Sector,
    }
}

/// Whether `bytes` begin with a header that was written for `place` in `log`, and has changed
/// since.
pub(crate) fn is_corrupt_header(bytes: &[u8], log: LogId, place: Place) -> bool {
    let Some(found) = bytes.first_chunk::<HEADER>() else { return false };
    if BatchHeader::decode(found, log, place).is_ok() {
        return false;
    }
    let mut restored = *found;
    let mut address = &mut restored[ADDRESS..];
    address.put_u128_le(log.0);
    address.put_u64_le(place.segment);
    address.put_u64_le(place.offset);
    if restored != *found {
        // The checksum must confirm the address. A recycled segment's old header names another.
        return BatchHeader::decode(&restored, log, place).is_ok();
    }
    let is_flipped = |bit: usize| {
        let mut restored = *found;
        restored[bit / 8] ^= 1 << (bit % 8);
        BatchHeader::decode(&restored, log, place).is_ok_and(|header| header.length == 0)
    };
    // If only zeros follow, a short write has ended within the header, or the batch has no
    // records.
    bytes[HEADER..].iter().any(|byte| *byte != 0) || (0..8 * HEADER).any(is_flipped)
}

/// The header of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchHeader {
    /// The ID of the log.
    pub log: LogId,
    /// The location of the batch.
    pub place: Place,
    /// The batch number. Numbers increase, but not always by one.
    pub number: u64,
    /// The number of the previous batch, which was synced before this one was written.
    pub previous: u64,
    /// The boot counter when the batch was written.
    pub boot: u64,
    /// The oldest segment that the log still needs.
    pub first_segment: u64,
    /// The term and vote as of this batch.
    pub hard_state: HardState,
    /// The position after which the log began before this batch.
    pub base: Position,
    /// The last position of the log before this batch. All entries up to it are synced.
    pub synced: Position,
    /// The number of records.
    pub records: u32,
    /// The total length of the records in bytes.
    pub length: u32,
    /// The checksum chain's value after the previous batch.
    pub chain_in: u32,
    /// The checksum chain's value after this batch.
    pub chain_out: u32,
}

impl BatchHeader {
    /// The location of the record at this offset in the payload.
    pub(crate) const fn place_of(&self, at: u32) -> Place {
        Place { offset: self.place.offset + HEADER as u64 + at as u64, ..self.place }
    }

    /// The length of the header and the records, in bytes, rounded up to 512. Since format 2, the
    /// next batch begins at the following multiple of 4,096.
    #[must_use]
    pub fn span(&self) -> u64 {
        whole_sectors(HEADER as u64 + u64::from(self.length))
    }

    /// Returns the location at which this batch's padding ends.
    pub(crate) fn end(&self, alignment: Alignment) -> Place {
        Place { offset: alignment.round_up(self.place.offset + self.span()), ..self.place }
    }

    /// Returns the seed of this batch's checksum chain. It binds the records to the previous batch
    /// and to this write attempt (batch number and boot counter).
    pub(crate) fn seed(&self) -> u32 {
        let seed = crc32c_append(self.chain_in, &self.number.to_le_bytes());
        crc32c_append(seed, &self.boot.to_le_bytes())
    }

    /// Returns this batch's trailer. The chain's value sets it apart from that of any other write.
    pub(crate) fn trailer(&self) -> [u8; TRAILER] {
        let mut bytes = [0; TRAILER];
        let mut out = &mut bytes[..];
        out.put_slice(TRAILER_MAGIC);
        out.put_u32_le(self.chain_out);
        bytes
    }

    /// Encodes the header with its checksum. The order of the fields is part of the disk format.
    fn encode(&self, alignment: Alignment) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        let mut out = &mut bytes[..];
        out.put_slice(MAGIC);
        out.put_u32_le(0);
        out.put_u32_le(self.length);
        out.put_u32_le(self.records);
        out.put_u32_le(self.chain_in);
        out.put_u32_le(self.chain_out);
        let vote = if self.hard_state.vote.is_some() { HAS_VOTE } else { 0 };
        out.put_u32_le(vote | if alignment == Alignment::Page { PAGE_ALIGNED } else { 0 });
        out.put_u128_le(self.log.0);
        for number in [
            self.place.segment,
            self.place.offset,
            self.number,
            self.previous,
            self.boot,
            self.first_segment,
            self.base.index.0,
            self.base.term.0,
            self.synced.index.0,
            self.synced.term.0,
            self.hard_state.term.0,
        ] {
            out.put_u64_le(number);
        }
        out.put_u128_le(self.hard_state.vote.map_or(0, |vote| vote.0));
        out.put_u64_le(0);
        let checksum = crc32c(&bytes[CHECKED_FROM..]);
        bytes[8..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes a header and checks that it belongs to `log` at `place`.
    pub(crate) fn decode(bytes: &[u8], log: LogId, place: Place) -> Result<Self, &'static str> {
        let bytes = bytes.get(..HEADER).ok_or("a batch is truncated")?;
        let (magic, mut rest) = bytes.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err("no batch header was found");
        }
        if rest.get_u32_le() != crc32c(&bytes[CHECKED_FROM..]) {
            return Err("a batch header's checksum is wrong");
        }
        let header = Self::fields(rest);
        if header.log != log || header.place != place {
            return Err("a batch belongs to another log or location");
        }
        if header.first_segment > place.segment {
            return Err("a batch header says that the log starts in a later segment");
        }
        Ok(header)
    }

    /// Decodes the fields that follow the checksum. The caller must have checked the header's
    /// length.
    fn fields(mut from: &[u8]) -> Self {
        let length = from.get_u32_le();
        let records = from.get_u32_le();
        let chain_in = from.get_u32_le();
        let chain_out = from.get_u32_le();
        let flags = from.get_u32_le();
        let log = LogId(from.get_u128_le());
        let mut number = || from.get_u64_le();
        let place = Place { segment: number(), offset: number() };
        let this = number();
        let previous = number();
        let boot = number();
        let first_segment = number();
        let mut position = || Position { index: Index(number()), term: Term(number()) };
        let base = position();
        let synced = position();
        let term = Term(number());
        let vote = NodeId(from.get_u128_le());
        let hard_state = HardState { term, vote: (flags & HAS_VOTE != 0).then_some(vote) };
        Self {
            log,
            place,
            number: this,
            previous,
            boot,
            first_segment,
            hard_state,
            base,
            synced,
            records,
            length,
            chain_in,
            chain_out,
        }
    }

    /// Verifies and decodes the records in `payload`, each with its offset in the payload.
    pub(crate) fn records<'a>(&self, payload: &'a [u8]) -> Result<Vec<(u32, Record<'a>)>, Defect> {
        let mut rest = payload;
        let mut chain = self.seed();
        let seed = record::entry_seed(self.log, self.place.segment);
        let mut records = Vec::new();
        while !rest.is_empty() {
            // A batch's length is 32 bits wide.
            let at = u32::try_from(payload.len() - rest.len()).unwrap_or(u32::MAX);
            let defect = |reason| Defect { at, reason };
            records.push((at, record::decode(&mut rest, seed, &mut chain).map_err(defect)?));
        }
        if chain != self.chain_out || records.len() != self.records as usize {
            return Err(Defect { at: self.length, reason: "a batch is missing records" });
        }
        Ok(records)
    }
}

/// A defect in a batch's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Defect {
    /// The byte offset in the payload.
    pub(crate) at: u32,
    pub(crate) reason: &'static str,
}

/// A batch under construction.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    /// Space for the header, followed by the records.
    bytes: Vec<u8>,
    records: u32,
    alignment: Alignment,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::aligned(Alignment::Page)
    }
}

impl BatchBuilder {
    pub(crate) fn aligned(alignment: Alignment) -> Self {
        Self { bytes: vec![0; HEADER], records: 0, alignment }
    }

    pub(crate) fn clear(&mut self) {
        // Releases a buffer that grew for one large batch.
        if self.bytes.capacity() > 4 << 20 {
            *self = Self::aligned(self.alignment);
        }
        self.bytes.truncate(HEADER);
        self.records = 0;
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Returns the total length of the records in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - HEADER
    }

    /// Returns the batch's length on disk, including the header and padding.
    pub(crate) fn span(&self) -> u64 {
        self.alignment.round_up(self.bytes.len() as u64)
    }

    /// Appends a record and returns its offset in the payload.
    pub(crate) fn push(&mut self, record: &Record<'_>) -> u32 {
        let at = u32::try_from(self.len()).unwrap_or(u32::MAX);
        record::encode(&mut self.bytes, record);
        self.records += 1;
        at
    }

    /// Fills in the checksums and returns the bytes to write and their header. The caller supplies
    /// all header fields except `records`, `length` and `chain_out`.
    pub(crate) fn seal(&mut self, header: BatchHeader) -> (&[u8], BatchHeader) {
        let length = u32::try_from(self.len()).unwrap_or(u32::MAX);
        let mut header = BatchHeader { records: self.records, length, ..header };
        let seed = record::entry_seed(header.log, header.place.segment);
        header.chain_out = record::seal(&mut self.bytes[HEADER..], seed, header.seed());
        self.bytes[..HEADER].copy_from_slice(&header.encode(self.alignment));
        let span = usize::try_from(self.span()).unwrap_or(usize::MAX);
        let end = self.bytes.len();
        self.bytes.extend_from_slice(&ZERO_PAGE[..span - end]);
        if self.alignment == Alignment::Page
            && let Some(range) = trailer_range(end)
        {
            self.bytes[range].copy_from_slice(&header.trailer());
        }
        (&self.bytes, header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(header: BatchHeader) -> (Vec<u8>, BatchHeader) {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::TruncateFrom(Index(5)));
        batch.push(&Record::NextSegment(6));
        let (bytes, header) = batch.seal(header);
        (bytes.to_vec(), header)
    }

    fn header() -> BatchHeader {
        let vote = Some(NodeId(u128::MAX - 3));
        BatchHeader {
            log: LogId(1),
            place: Place { segment: 2, offset: 1_024 },
            number: 9,
            previous: 7,
            boot: 3,
            first_segment: 1,
            hard_state: HardState { term: Term(4), vote },
            base: Position::new(1, 2),
            synced: Position::new(3, 4),
            chain_in: 77,
            ..BatchHeader::default()
        }
    }

    #[test]
    fn batch_header_round_trips() {
        let (bytes, written) = sealed(header());
        let read = BatchHeader::decode(&bytes, LogId(1), written.place).unwrap();
        assert_eq!(read, written);
        let records = read.records(&bytes[HEADER..HEADER + read.length as usize]).unwrap();
        assert_eq!(records[0], (0, Record::TruncateFrom(Index(5))));
        assert_eq!(records[1].1, Record::NextSegment(6));
    }

    #[test]
    fn batch_header_is_valid_only_at_its_own_location() {
        let (bytes, written) = sealed(header());
        let place = written.place;
        let elsewhere = Place { offset: 512, ..place };
        let in_another = Place { segment: 3, ..place };
        assert!(BatchHeader::decode(&bytes, LogId(1), elsewhere).is_err());
        assert!(BatchHeader::decode(&bytes, LogId(1), in_another).is_err());
        assert!(BatchHeader::decode(&bytes, LogId(2), place).is_err());
    }

    /// Remnants of a discarded batch never complete another batch, even one with the same records
    /// at the same location: the checksum chain depends on the batch number, the boot counter and
    /// the preceding batches.
    #[test]
    fn records_are_rejected_under_another_batch_header() {
        let (bytes, written) = sealed(header());
        let payload = &bytes[HEADER..HEADER + written.length as usize];
        assert!(written.records(payload).is_ok());
        let other_number = BatchHeader { number: 10, ..header() };
        let other_boot = BatchHeader { boot: 4, ..header() };
        let other_chain = BatchHeader { chain_in: 78, ..header() };
        for other in [other_number, other_boot, other_chain] {
            let (_, other) = sealed(other);
            assert!(other.records(payload).is_err(), "{other:?}");
        }
    }
}
