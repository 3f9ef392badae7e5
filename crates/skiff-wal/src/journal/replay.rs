//! Rebuilds the table from the journal, and decides which groups its corruption affects.

use std::ops::Range;

use skiff_core::{Index, Payload};
use skiff_storage::{Recovered, StoreError};

use super::{record::Record, runs::Location, table::Table};
use crate::{disk::Disk, reader::Reader};

const READ_BYTES: usize = 4 << 20;

/// A group is lost if its newest state precedes a gap that no summary covers: the gap may have held
/// its vote. Missing entries alone show as gaps in the group's log.
pub(super) fn replay<D: Disk>(reader: &Reader<D>, log: &Recovered) -> Result<Table, StoreError> {
    let (mut table, mut uncovered) = (Table::default(), Vec::<Range<Index>>::new());
    let (mut next, end) = (log.base.index.next(), log.last.index.next());
    let gaps = log.holes.iter().map(|gap| gap.first..gap.last.index.next());
    for gap in gaps.chain(Some(end..end)) {
        while next < gap.start {
            for (entry, place) in reader.read_placed(next, gap.start, READ_BYTES)? {
                next = entry.index.next();
                let Payload::Command(bytes) = entry.payload else {
                    // The placeholder for an earlier gap.
                    uncovered.push(entry.index..next);
                    continue;
                };
                let at = Location { record: entry.index, place, length: bytes.len() };
                let malformed = || reader.corrupt(place, at.record, "a record is malformed");
                let record = Record::decode(bytes).ok_or_else(malformed)?;
                table.apply(&record, at);
                if let Record::Summary { since, states } = record {
                    uncovered.iter_mut().for_each(|gap| gap.end = gap.end.min(since));
                    uncovered.retain(|gap| !gap.is_empty());
                    states.into_iter().for_each(|state| table.set(state, at.record));
                    // A tombstone that was forgotten because of a gap must not return.
                    if since == Index::ZERO {
                        table.forget_deleted(at.record);
                    }
                }
            }
        }
        next = gap.end;
        uncovered.extend(Some(gap).filter(|gap| !gap.is_empty()));
    }
    if let Some(gap) = uncovered.last() {
        table.lose_before(gap.end);
    }
    Ok(table)
}
