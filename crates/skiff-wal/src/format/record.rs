//! The records that make up a batch.
//!
//! A record has a length, a type, a link in the batch's checksum chain, and a body. The chain
//! covers every byte except entry payloads. Each entry has its own checksum, which the chain
//! covers. Each byte is therefore read once, and an entry can be verified in isolation.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use crc32c::{crc32c, crc32c_append};
use skiff_core::{Entry, Index, LogTime, Malformed, Payload, Position, Term};

use crate::format::location::LogId;

/// The length of a record's head: the body's length, the type, reserved bytes and the chain's
/// value.
pub(crate) const HEAD: usize = 12;
/// Index, term, time, kind and checksum of an entry, before its payload.
const ENTRY: usize = 32;
/// The length of an entry's record without its payload. No other record is longer.
pub(crate) const ENTRY_HEAD: usize = HEAD + ENTRY;
/// The bytes of a head that hold the chain's value.
pub(crate) const LINK: Range<usize> = 8..HEAD;
/// The offset of an entry's checksum, which covers the bytes before it and the payload.
const ENTRY_CHECKED: usize = 28;

pub(crate) mod kind {
    pub(crate) const ENTRY: u8 = 1;
    pub(super) const TRUNCATE: u8 = 2;
    pub(super) const BEGIN_AFTER: u8 = 3;
    pub(super) const NEXT_SEGMENT: u8 = 4;
    pub(super) const OPENED: u8 = 5;
    pub(super) const CLOSED: u8 = 6;
    pub(super) const COMPACT_TO: u8 = 7;
}

/// A record in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Record<'a> {
    /// An entry of the log.
    Entry(RawEntry<'a>),
    /// Discards the entries from this index on.
    TruncateFrom(Index),
    /// Discards all entries. The log then begins after this position.
    BeginAfter(Position),
    /// Compacts the entries up to this position, which a snapshot covers.
    CompactTo(Position),
    /// The log continues in the segment with this number. Always the last record of a segment.
    NextSegment(u64),
    /// The log was opened. No earlier batch has a number above `highest`. Batches numbered between
    /// the previous batch and this one were never acknowledged and are discarded.
    Opened {
        /// The highest batch number that was found.
        highest: u64,
    },
    /// The log was closed, and all earlier batches were synced.
    Closed,
}

/// An entry whose payload has not been decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawEntry<'a> {
    /// Index and term.
    pub position: Position,
    /// The log time.
    pub time: LogTime,
    /// The kind of the payload.
    pub kind: u32,
    /// The payload's bytes.
    pub payload: &'a [u8],
}

impl RawEntry<'_> {
    /// Decodes the entry, copying its payload.
    ///
    /// # Errors
    ///
    /// If the payload is malformed for its kind.
    pub fn to_entry(&self) -> Result<Entry, Malformed> {
        let payload = Payload::from_parts(self.kind, Bytes::copy_from_slice(self.payload))?;
        let Position { term, index } = self.position;
        Ok(Entry { term, index, time: self.time, payload })
    }
}

/// Returns the record of `entry`, given its encoded payload.
pub(crate) fn of_entry<'a>(entry: &Entry, payload: &'a [u8]) -> Record<'a> {
    let position = entry.position();
    let kind = entry.payload.kind();
    Record::Entry(RawEntry { position, time: entry.time, kind, payload })
}

/// Returns the record size of an entry with `payload` bytes of payload.
pub(crate) const fn entry_len(payload: usize) -> usize {
    HEAD + ENTRY + payload
}

/// Appends a record whose checksums are not filled in yet.
pub(crate) fn encode(out: &mut Vec<u8>, record: &Record<'_>) {
    match record {
        Record::Entry(entry) => {
            put_head(out, kind::ENTRY, ENTRY + entry.payload.len());
            out.put_u64_le(entry.position.index.0);
            out.put_u64_le(entry.position.term.0);
            out.put_u64_le(entry.time.0);
            out.put_u32_le(entry.kind);
            out.put_u32_le(0);
            out.put_slice(entry.payload);
        }
        Record::TruncateFrom(index) => {
            put_head(out, kind::TRUNCATE, 8);
            out.put_u64_le(index.0);
        }
        Record::BeginAfter(position) => {
            put_head(out, kind::BEGIN_AFTER, 16);
            out.put_u64_le(position.index.0);
            out.put_u64_le(position.term.0);
        }
        Record::CompactTo(position) => {
            put_head(out, kind::COMPACT_TO, 16);
            out.put_u64_le(position.index.0);
            out.put_u64_le(position.term.0);
        }
        Record::NextSegment(number) => {
            put_head(out, kind::NEXT_SEGMENT, 8);
            out.put_u64_le(*number);
        }
        Record::Opened { highest } => {
            put_head(out, kind::OPENED, 8);
            out.put_u64_le(*highest);
        }
        Record::Closed => put_head(out, kind::CLOSED, 0),
    }
}

fn put_head(out: &mut Vec<u8>, kind: u8, body: usize) {
    // Oversized entries are rejected earlier.
    out.put_u32_le(u32::try_from(body).unwrap_or(u32::MAX));
    out.put_u8(kind);
    out.put_bytes(0, 3);
    out.put_u32_le(0);
}

/// Fills in the record checksums of a batch's `payload`. Returns the last link of the chain.
pub(crate) fn seal(payload: &mut [u8], seed: u32, mut chain: u32) -> u32 {
    let mut rest = payload;
    while rest.len() >= HEAD {
        let body = body_len(rest);
        let (record, after) = rest.split_at_mut(HEAD + body);
        let (head, body) = record.split_at_mut(HEAD);
        let checked = if head[4] == kind::ENTRY {
            let own = entry_checksum(seed, body);
            body[ENTRY_CHECKED..ENTRY].copy_from_slice(&own.to_le_bytes());
            &body[..ENTRY]
        } else {
            &body[..]
        };
        chain = link(chain, head, checked);
        head[8..HEAD].copy_from_slice(&chain.to_le_bytes());
        rest = after;
    }
    chain
}

fn body_len(head: &[u8]) -> usize {
    head.get(..4).map_or(0, |mut bytes| bytes.get_u32_le() as usize)
}

/// Continues the checksum chain over a record's head, without its chain field, and over `checked`.
fn link(chain: u32, head: &[u8], checked: &[u8]) -> u32 {
    crc32c_append(crc32c_append(chain, &head[..8]), checked)
}

fn entry_checksum(seed: u32, body: &[u8]) -> u32 {
    crc32c_append(crc32c_append(seed, &body[..ENTRY_CHECKED]), &body[ENTRY..])
}

/// Returns the seed of entry checksums, which binds an entry to its log and segment.
pub(crate) fn entry_seed(log: LogId, segment: u64) -> u32 {
    crc32c_append(crc32c(&log.0.to_le_bytes()), &segment.to_le_bytes())
}

/// Verifies and consumes the first record of `rest`, and advances `chain`.
pub(crate) fn decode<'a>(
    rest: &mut &'a [u8],
    seed: u32,
    chain: &mut u32,
) -> Result<Record<'a>, &'static str> {
    let (head, after) = rest.split_at_checked(HEAD).ok_or("a record is truncated")?;
    let (body, after) = after.split_at_checked(body_len(head)).ok_or("a record is too long")?;
    let is_entry = head[4] == kind::ENTRY;
    let checked = if is_entry { body.get(..ENTRY) } else { Some(body) };
    *chain = link(*chain, head, checked.ok_or("an entry is too short")?);
    if *chain != (&head[8..]).get_u32_le() {
        return Err("a record's checksum is wrong");
    }
    if is_entry && entry_checksum(seed, body) != (&body[ENTRY_CHECKED..]).get_u32_le() {
        return Err("an entry's checksum is wrong");
    }
    *rest = after;
    parse(head[4], body).ok_or("a record is malformed or has an unknown type")
}

/// Returns the length that the first record of `rest` states for itself, without verifying it.
pub(crate) fn stated_len(rest: &[u8]) -> usize {
    body_len(rest).saturating_add(HEAD)
}

/// Returns the length of the first record of `rest` if its link is valid, and advances `chain`. An
/// entry's payload is not verified.
pub(crate) fn linked_len(rest: &[u8], chain: &mut u32) -> Option<usize> {
    let record = rest.get(..stated_len(rest))?;
    let end = if record[4] == kind::ENTRY { ENTRY_HEAD } else { record.len() };
    *chain = link(*chain, record, record.get(HEAD..end)?);
    (record[LINK] == chain.to_le_bytes()).then_some(record.len())
}

/// Decodes the record that fills `record`, without verifying it.
pub(crate) fn guess(record: &[u8]) -> Option<Record<'_>> {
    let (head, body) = record.split_at_checked(HEAD)?;
    // Only one type has no body, whatever its corrupt head says. Zeros are padding, not a record.
    let is_close_marker = body.is_empty() && head != [0; HEAD];
    parse(if is_close_marker { kind::CLOSED } else { head[4] }, body)
}

/// Returns the number of the bit in an entry's record whose flip in the payload explains the wrong
/// checksum, if there is one.
pub(crate) fn flipped_bit(record: &[u8], seed: u32) -> Option<usize> {
    /// The polynomial of CRC-32C, lowest bit first.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let stored = record.get(HEAD + ENTRY_CHECKED..)?.try_get_u32_le().ok()?;
    let difference = stored ^ entry_checksum(seed, &record[HEAD..]);
    // A CRC is linear, so the effect of a flip depends only on the number of bits after it.
    let mut effect = 1_u32;
    for bit in (8 * ENTRY_HEAD..8 * record.len()).rev() {
        effect = (effect >> 1) ^ if effect & 1 == 1 { POLYNOMIAL } else { 0 };
        if effect == difference {
            return Some(bit);
        }
    }
    None
}

/// Decodes the body of an entry record if its own checksum is valid, ignoring the chain.
pub(crate) fn salvage_entry(body: &[u8], seed: u32) -> Option<RawEntry<'_>> {
    let Record::Entry(entry) = parse(kind::ENTRY, body)? else { return None };
    (entry_checksum(seed, body) == (&body[ENTRY_CHECKED..]).get_u32_le()).then_some(entry)
}

fn parse(kind: u8, mut body: &[u8]) -> Option<Record<'_>> {
    let record = match kind {
        kind::ENTRY => {
            let index = Index(body.try_get_u64_le().ok()?);
            let term = Term(body.try_get_u64_le().ok()?);
            let time = LogTime(body.try_get_u64_le().ok()?);
            let kind = body.try_get_u32_le().ok()?;
            let payload = body.get(4..)?;
            body = &[];
            Record::Entry(RawEntry { position: Position { term, index }, time, kind, payload })
        }
        kind::TRUNCATE => Record::TruncateFrom(Index(body.try_get_u64_le().ok()?)),
        kind::BEGIN_AFTER => {
            let index = Index(body.try_get_u64_le().ok()?);
            let term = Term(body.try_get_u64_le().ok()?);
            Record::BeginAfter(Position { term, index })
        }
        kind::COMPACT_TO => {
            let index = Index(body.try_get_u64_le().ok()?);
            let term = Term(body.try_get_u64_le().ok()?);
            Record::CompactTo(Position { term, index })
        }
        kind::NEXT_SEGMENT => Record::NextSegment(body.try_get_u64_le().ok()?),
        kind::OPENED => Record::Opened { highest: body.try_get_u64_le().ok()? },
        kind::CLOSED => Record::Closed,
        _ => return None,
    };
    body.is_empty().then_some(record)
}
