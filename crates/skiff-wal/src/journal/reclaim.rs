//! Frees the oldest segment by copying what is still needed from it to the end of the journal.
//!
//! One idle group with an old entry would otherwise keep its segment, and so all later ones. A
//! segment is freed in three stages, each of one or more steps:
//!
//! 1. The entries that a log still has are copied, in the order of the groups.
//! 2. The states that no later record has replaced are copied. Tombstones are dropped, because no
//!    older record of their groups remains.
//! 3. The journal is compacted through the segment's last record.
//!
//! A crash between two steps loses nothing: a copy only duplicates its original.
//!
//! With ample space, a segment is due once the journal exceeds twice its live data, which bounds
//! the copying. On a filling volume that is too late, so a *pass* then frees every segment in turn.
//! Each pass needs new garbage: copies have padding too, and no fixed size is certain to be
//! reached.

use std::collections::BTreeMap;

use skiff_core::{Entry, Index};
use skiff_storage::StoreError;

use super::{
    extents::Extent,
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
/// Consecutive extents are copied into one record, up to this size.
const MERGED_BYTES: usize = 64 << 10;
/// A bad sector must not keep its segment, and so all later ones, for good. Its records count as
/// corrupt once this many steps could write to the disk but not read them: after five minutes.
const READ_ATTEMPTS: u32 = 60;

#[derive(Default)]
pub(super) struct Reclaimer {
    /// The groups before this one need nothing from the oldest segment.
    next_group: u64,
    /// The records that the last step could not read, with the number of such steps in a row.
    unreadable: BTreeMap<Index, u32>,
    /// The number of the last segment of the pass in progress.
    pass_end: Option<u64>,
    /// The part of the journal's waste that arose since the last pass began, not counting the waste
    /// of reclaiming itself.
    garbage: u64,
    /// The journal's waste after the last step.
    waste: u64,
}

/// Entries in the oldest segment that their group still needs.
#[derive(Clone, Copy)]
struct LiveExtent {
    state: State,
    extent: Extent,
}

struct Unreadable {
    live: LiveExtent,
    error: StoreError,
}

impl Reclaimer {
    /// Copies about `budget` bytes, or compacts. Returns whether there was anything to do.
    pub(super) fn step<D: Disk>(
        &mut self,
        writer: &mut Writer<D>,
        budget: usize,
    ) -> Result<bool, StoreError> {
        let Some(end) = self.due(writer) else { return Ok(false) };
        let result = self.advance(writer, end, budget);
        self.waste = writer.waste();
        // A segment that is freed outside a pass takes garbage with it.
        self.garbage = self.garbage.min(self.waste);
        result.map(|()| true)
    }

    /// The last record of the oldest segment, if that segment should be freed.
    fn due<D: Disk>(&mut self, writer: &Writer<D>) -> Option<Index> {
        let waste = writer.waste();
        self.garbage = (self.garbage + waste).saturating_sub(self.waste);
        self.waste = waste;

        let segment_size = writer.log.options.segment_size();
        let table = lock(&writer.logs.table);
        let oldest = table.segments.front()?;
        let newest = table.segments.back()?;
        // The newest segment is still being written, so it cannot be freed.
        self.pass_end.take_if(|end| oldest.number > *end || oldest.number == newest.number);
        let is_worth_a_pass = self.garbage >= writer.space().headroom().max(segment_size / 2);
        if self.pass_end.is_none() && is_worth_a_pass && oldest.number < newest.number {
            self.pass_end = Some(newest.number);
            self.garbage = 0;
        }
        (self.pass_end.is_some() || is_too_large(&table, segment_size)).then_some(oldest.last)
    }

    /// Does the next stage for the segment that ends with the record `end`.
    fn advance<D: Disk>(
        &mut self,
        writer: &mut Writer<D>,
        end: Index,
        budget: usize,
    ) -> Result<(), StoreError> {
        let segment_rest = writer.segment_rest();
        let table = lock(&writer.logs.table);
        let mut extents = self.live_extents(&table, end, budget);
        fit_into(&mut extents, segment_rest);
        let states = if extents.is_empty() { live_states(&table, end, budget) } else { Vec::new() };
        drop(table);

        if !extents.is_empty() {
            return self.copy_extents(writer, &extents);
        }
        self.unreadable.clear();
        if !states.is_empty() {
            return writer.commit(states, None);
        }
        self.free_segment(writer, end)
    }

    /// The next extents in the records up to `end`, until they have `budget` bytes.
    fn live_extents(&self, table: &Table, end: Index, budget: usize) -> Vec<LiveExtent> {
        let mut extents = Vec::new();
        let mut bytes = 0;
        for (_, group) in table.groups.range(self.next_group..) {
            for extent in group.extents.after(Index::ZERO) {
                if extent.at.record > end || extent.is_corrupt {
                    continue;
                }
                if bytes >= budget {
                    return extents;
                }
                bytes += extent.at.length;
                extents.push(LiveExtent { state: group.state, extent });
            }
        }
        extents
    }

    fn copy_extents<D: Disk>(
        &mut self,
        writer: &mut Writer<D>,
        extents: &[LiveExtent],
    ) -> Result<(), StoreError> {
        let mut copies = Copies::default();
        let mut unreadable = Vec::new();
        let mut file = None;
        for &live in extents {
            match writer.logs.read_extent(live.state.group, live.extent, &mut file) {
                Ok(Some(entries)) => copies.add(live, entries),
                // The record is corrupt, and now a gap in the group's log.
                Ok(None) => {}
                Err(error @ StoreError::Io { action: "read", .. }) => {
                    unreadable.push(Unreadable { live, error });
                }
                Err(error) => return Err(error),
            }
        }
        // Written even without copies: a read error counts only while the disk accepts writes.
        writer.commit(copies.records, None)?;
        self.count_failed_reads(writer, unreadable)?;
        if let Some(last) = extents.last() {
            self.next_group = last.state.group;
        }
        Ok(())
    }

    /// Discards the records that have used up their attempts. Fails if others remain.
    fn count_failed_reads<D: Disk>(
        &mut self,
        writer: &Writer<D>,
        unreadable: Vec<Unreadable>,
    ) -> Result<(), StoreError> {
        let earlier = std::mem::take(&mut self.unreadable);
        let mut result = Ok(());
        for Unreadable { live, error } in unreadable {
            let record = live.extent.at.record;
            let attempts = earlier.get(&record).unwrap_or(&0) + 1;
            self.unreadable.insert(record, attempts);
            if attempts >= READ_ATTEMPTS {
                writer.logs.discard(live.state.group, live.extent, &error);
            } else {
                result = Err(error);
            }
        }
        result
    }

    fn free_segment<D: Disk>(
        &mut self,
        writer: &mut Writer<D>,
        end: Index,
    ) -> Result<(), StoreError> {
        // The compaction has its own flush, whose summary covers the last copies.
        writer.commit(Vec::new(), Some(end))?;
        let mut table = lock(&writer.logs.table);
        table.segments.pop_front();
        table.forget_deleted(end.next());
        drop(table);
        self.next_group = 0;
        // The segment is gone, so the compaction must not pass for a torn write.
        writer.seal()
    }
}

/// The records of one step. Merging small extents saves a state for each, and memory in the table.
#[derive(Default)]
struct Copies {
    records: Vec<Record>,
    /// The size of the originals of the last record.
    merged_bytes: usize,
}

impl Copies {
    fn add(&mut self, LiveExtent { state, extent }: LiveExtent, mut entries: Vec<Entry>) {
        self.merged_bytes += extent.at.length;
        if let Some(Record::Group { state: last_state, entries: last, .. }) =
            self.records.last_mut()
            && *last_state == state
            && self.merged_bytes <= MERGED_BYTES
            && last.last().map(Entry::position) == Some(extent.prev)
        {
            last.append(&mut entries);
            return;
        }
        self.merged_bytes = extent.at.length;
        self.records.push(Record::Group { state, prev: extent.prev, entries, is_copy: true });
    }
}

/// Keeps the extents that fit into the rest of the current segment, if there are any. A flush that
/// did not fit would leave that rest empty, and the copies would need more segments than they free.
fn fit_into(extents: &mut Vec<LiveExtent>, mut rest: u64) {
    let mut fitting = 0;
    for live in extents.iter() {
        // A copy has a record's header, and summaries repeat its state.
        let bytes = (live.extent.at.length + 2 * State::BYTES) as u64;
        let Some(left) = rest.checked_sub(bytes) else { break };
        rest = left;
        fitting += 1;
    }
    if fitting > 0 {
        extents.truncate(fitting);
    }
}

/// Copies of the states that are taken from the records up to `end`, of about `budget` bytes.
fn live_states(table: &Table, end: Index, budget: usize) -> Vec<Record> {
    let states = table.states(Index::ZERO, end.next());
    let live = states.filter(|state| state.phase != Phase::Deleted);
    live.take(budget.div_ceil(State::BYTES)).map(Record::of).collect()
}

fn is_too_large(table: &Table, segment_size: u64) -> bool {
    let live = table.live_bytes + (table.groups.len() * State::BYTES * STATE_COPIES) as u64;
    table.segments.len() as u64 > 2 * live / segment_size + SLACK_SEGMENTS
}
