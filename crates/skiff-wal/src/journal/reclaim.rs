//! Frees the oldest segment by copying what is still needed from it to the end of the journal.

use std::{collections::BTreeMap, mem};

use skiff_core::{Entry, Index};
use skiff_storage::StoreError;

use super::{
    lock,
    record::{Phase, Record, State},
    table::Table,
    writer::Writer,
};
use crate::disk::Disk;

/// The journal may take twice its live data, and this many segments more.
const SLACK_SEGMENTS: u64 = 4;
/// The copies of each state that count as live, since summaries repeat it.
const STATE_COPIES: usize = 8;
/// Consecutive runs are copied into one record, up to this size.
const MERGED_BYTES: usize = 64 << 10;
/// A bad sector must not keep its segment, and so all later ones, for good. Its records count as
/// corrupt once this many steps could sync a round but not read them, which takes five minutes.
const READ_ATTEMPTS: u32 = 60;

#[derive(Default)]
pub(super) struct Reclaimer {
    /// The groups before this one need nothing from the oldest segment.
    next_group: u64,
    /// The records that the last step could not read, with the number of such steps in a row.
    unreadable: BTreeMap<Index, u32>,
}

impl Reclaimer {
    /// Copies about `budget` bytes, or compacts. Returns whether there was anything to do.
    pub(super) fn step<D: Disk>(
        &mut self,
        writer: &mut Writer<D>,
        budget: usize,
    ) -> Result<bool, StoreError> {
        let table = lock(&writer.logs.table);
        let Some(end) = due(&table, writer.log.options.segment_size()) else { return Ok(false) };
        let groups = table.groups.range(self.next_group..).map(|(_, group)| group);
        let runs = groups.flat_map(|it| it.runs.after(Index::ZERO).map(|run| (&it.state, run)));
        let mut bytes = 0;
        let runs: Vec<_> = runs
            .filter(|(_, run)| run.at.record <= end && !run.is_corrupt)
            .take_while(|(_, run)| {
                let sum = bytes + run.at.length;
                mem::replace(&mut bytes, sum) < budget
            })
            .map(|(state, run)| (*state, run))
            .collect();
        let mut records = Vec::new();
        if runs.is_empty() {
            let states =
                table.states(Index::ZERO, end.next()).filter(|it| it.phase != Phase::Deleted);
            records.extend(states.take(budget.div_ceil(State::BYTES)).map(Record::of));
        }
        drop(table);

        let (mut file, mut merged, mut unreadable) = (None, 0, Vec::new());
        for &(state, run) in &runs {
            let mut read = match writer.logs.read_run(state.group, run, &mut file) {
                Ok(Some(read)) => read,
                Ok(None) => continue,
                Err(error @ StoreError::Io { action: "read", .. }) => {
                    unreadable.push((state.group, run, error));
                    continue;
                }
                Err(error) => return Err(error),
            };
            merged += run.at.length;
            match records.last_mut() {
                Some(Record::Group { state: same, entries, .. })
                    if *same == state
                        && merged <= MERGED_BYTES
                        && entries.last().map(Entry::position) == Some(run.prev) =>
                {
                    entries.append(&mut read)
                }
                _ => {
                    merged = run.at.length;
                    records.push(Record::Group {
                        state,
                        prev: run.prev,
                        entries: read,
                        is_copy: true,
                    });
                }
            }
        }
        // The compaction has its own round, whose summary covers the last copies.
        let is_done = runs.is_empty() && records.is_empty();
        writer.round(records, is_done.then_some(end)).error.map_or(Ok(()), Err)?;
        let count = |record| (record, self.unreadable.get(&record).unwrap_or(&0) + 1);
        self.unreadable = unreadable.iter().map(|(_, run, _)| count(run.at.record)).collect();
        let is_lost = |record| self.unreadable[&record] >= READ_ATTEMPTS;
        for (group, run, error) in unreadable.extract_if(.., |it| is_lost(it.1.at.record)) {
            writer.logs.discard(group, run, &error);
        }
        unreadable.pop().map_or(Ok(()), |(.., error)| Err(error))?;
        self.next_group = runs.last().map_or(self.next_group, |(state, _)| state.group);
        if is_done {
            let mut table = lock(&writer.logs.table);
            table.segments.pop_front();
            table.forget_deleted(end.next());
            drop(table);
            self.next_group = 0;
            // The segment is gone, so the compaction must not pass for a torn write.
            writer.seal()?;
        }
        Ok(true)
    }
}

/// The last record of the oldest segment, if the journal is too large.
fn due(table: &Table, segment_size: u64) -> Option<Index> {
    let live = table.live_bytes + (table.groups.len() * State::BYTES * STATE_COPIES) as u64;
    let is_due = table.segments.len() as u64 > 2 * live / segment_size + SLACK_SEGMENTS;
    table.segments.front().filter(|_| is_due).map(|(_, last)| *last)
}
