//! Rebuilds the table from the journal, and decides which groups its corruption affects.
//!
//! An unreadable sector counts as a corrupt page. A vote can be hidden only by several corrupt
//! batches, or by one corrupt batch just before a crash.

use std::ops::Range;

use skiff_core::{Entry, Index, Payload};
use skiff_storage::{Recovered, StoreError};

use super::{extents::Location, record::Record, table::Table};
use crate::{disk::Disk, format::location::Place, read::reader::Reader};

const READ_BYTES: usize = 4 << 20;

/// A group is lost if its newest state precedes a gap that no summary covers: the gap may have held
/// its vote. Missing entries alone show as gaps in the group's log.
pub(super) fn replay<D: Disk>(reader: &Reader<D>, log: &Recovered) -> Result<Table, StoreError> {
    let mut replay = Replay { reader, table: Table::default(), uncovered: Vec::new() };
    let mut next = log.base.index.next();
    for gap in &log.holes {
        replay.read(next..gap.first)?;
        next = gap.last.index.next();
        replay.uncovered.push(gap.first..next);
    }
    replay.read(next..log.last.index.next())?;
    if let Some(gap) = replay.uncovered.last() {
        replay.table.lose_before(gap.end);
    }
    Ok(replay.table)
}

struct Replay<'a, D: Disk> {
    reader: &'a Reader<D>,
    table: Table,
    /// The lost records that no summary has covered so far, oldest first.
    uncovered: Vec<Range<Index>>,
}

impl<D: Disk> Replay<'_, D> {
    fn read(&mut self, records: Range<Index>) -> Result<(), StoreError> {
        let mut next = records.start;
        while next < records.end {
            for (entry, place) in self.reader.read_placed(next, records.end, READ_BYTES)? {
                next = entry.index.next();
                self.apply(entry, place)?;
            }
        }
        Ok(())
    }

    fn apply(&mut self, entry: Entry, place: Place) -> Result<(), StoreError> {
        let Payload::Command(bytes) = entry.payload else {
            // The placeholder for a gap that an earlier start has found.
            self.uncovered.push(entry.index..entry.index.next());
            return Ok(());
        };
        let at = Location { record: entry.index, place, length: bytes.len() };
        let Some(record) = Record::decode(bytes) else {
            return Err(self.reader.corrupt(place, at.record, "a record is malformed"));
        };
        self.table.apply(&record, at);
        let Record::Summary { since, states } = record else { return Ok(()) };

        // The summary has the state of every group that wrote from `since` on.
        for gap in &mut self.uncovered {
            gap.end = gap.end.min(since);
        }
        self.uncovered.retain(|gap| !gap.is_empty());
        for state in states {
            self.table.set(state, at.record);
        }
        // A tombstone that was forgotten because of a gap must not return.
        if since == Index::ZERO {
            self.table.forget_deleted(at.record);
        }
        Ok(())
    }
}
