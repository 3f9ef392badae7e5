//! Salvages entries from a partly corrupt batch. Each entry's own checksum verifies its content,
//! but not that it was still in the log when the batch was written.

use std::collections::BTreeMap;

use bytes::Buf;
use skiff_core::{Entry, Index, Position};

use crate::{
    directory::files::Files,
    disk::Disk,
    format::{
        batch::HEADER,
        location::{LogId, Place},
        record::{self, HEAD},
    },
    read::read_buffer::ReadBuffer,
    recovery::walk::{End, Reason},
};

/// Scan limit when the batch's length is unknown.
const SCAN_BYTES_MAX: usize = 64 << 20;

/// The locations of entries that may survive only in corrupt batches.
#[derive(Clone, Debug, Default)]
pub(super) struct Salvaged {
    /// For each index, the entry that was found last.
    entries: BTreeMap<Index, Found>,
}

/// An intact entry in a corrupt batch.
#[derive(Clone, Copy, Debug)]
struct Found {
    /// The entry's index and term.
    position: Position,
    /// Where its record begins.
    place: Place,
    /// The length of its record in bytes, including the head.
    size: usize,
}

impl Salvaged {
    /// Scans the invalid batch at `end` for intact entries.
    pub(super) fn scan<D: Disk>(&mut self, disk: &D, log: LogId, files: &Files, end: &End) {
        let Some(found) = files.segments.get(&end.place.segment) else { return };
        let length = match (end.reason, end.header) {
            (Reason::Corrupt { .. }, Some(header)) => header.length as usize,
            // Without a header, the batch's length is unknown.
            (Reason::NoBatch(_), _) => SCAN_BYTES_MAX,
            _ => return,
        };
        let place = Place { offset: end.place.offset + HEADER as u64, ..end.place };
        let mut buffer = ReadBuffer::new(disk.clone());
        let head = buffer.get(place, found.end(), HEAD).ok();
        if head.is_none_or(|head| next(head).is_none() && head.iter().all(|byte| *byte == 0)) {
            return; // Nothing was ever written here.
        }
        let Ok(payload) = buffer.get(place, found.end(), length) else { return };
        let seed = record::entry_seed(log, place.segment);
        let mut rest = payload;
        let mut offset = place.offset;
        while let Some((body, after)) = next(rest) {
            let size = rest.len() - after.len();
            if rest[4] == record::kind::ENTRY
                && let Some(raw) = record::salvage_entry(body, seed)
            {
                let at = Place { offset, ..place };
                let position = raw.position;
                self.entries.insert(position.index, Found { position, place: at, size });
            }
            offset += size as u64;
            rest = after;
        }
    }

    /// Returns the first entry from `from` through `to` whose term is at most that of `to`.
    pub(super) fn next<D: Disk>(
        &self,
        disk: &D,
        log: LogId,
        from: Index,
        to: Position,
    ) -> Option<Entry> {
        if from > to.index {
            return None;
        }
        // Terms never decrease along a log, so an entry of a later term cannot precede `to`.
        let fits = |position: Position| {
            if position.index == to.index {
                position.term == to.term
            } else {
                position.term <= to.term
            }
        };
        let within = self.entries.range(from..=to.index).map(|(_, found)| *found);
        within.filter(|found| fits(found.position)).find_map(|Found { place, size, .. }| {
            let mut buffer = ReadBuffer::for_reading(disk.clone(), size);
            let bytes = buffer.get(place, place.offset + size as u64, size).ok()?;
            let (body, _) = next(bytes)?;
            record::salvage_entry(body, record::entry_seed(log, place.segment))?.to_entry().ok()
        })
    }

    /// Returns the position of the salvaged entry with the highest index.
    pub(super) fn last(&self) -> Option<Position> {
        self.entries.values().next_back().map(|found| found.position)
    }
}

/// Splits off the body of the next record, and returns it with the remaining bytes.
fn next(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, after) = bytes.split_at_checked(HEAD)?;
    let length = (&head[..4]).get_u32_le() as usize;
    // Zero padding follows the last record.
    if head.iter().all(|byte| *byte == 0) { None } else { after.split_at_checked(length) }
}
