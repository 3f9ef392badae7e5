//! Appends records to the journal. It blocks only on disk I/O, and reads no clock.
//!
//! The journal is one ordinary log that the Raft groups of a host share. Its entries are *records*.
//! A record is a summary, or holds a change of one group and that group's *state* after it:
//! identity, term, vote and log range. The *table* in memory has the newest states, and the
//! location of each group's entries.
//!
//! A *flush* appends several records together, normally as one batch with one sync.
//!
//! Each flush starts with a summary of the states that earlier flushes changed. So if a batch is
//! corrupt, a later one shows which groups it concerned, and their votes. Without the summary, any
//! group might have voted in that batch, and all would have to rejoin as new nodes.
//!
//! No later flush covers the last one. So an idle journal is *sealed* by a flush that holds only a
//! summary, and whose loss is therefore harmless.
//!
//! The *watermark* is a batch number that is stored outside the journal. A journal that ends before
//! that batch has lost synced data, and does not open, unless `Opening::rejoin` has it quarantined.

use std::sync::{Arc, Mutex};

use skiff_core::{Entry, HardState, Index, LogTime, Payload, Position, Term, Write};
use skiff_storage::{Recovered, StoreError};

use super::{
    extents::Location,
    lock,
    reading::Logs,
    record::{Record, State},
    replay::replay,
    space::Space,
    table::Table,
};
use crate::{
    disk::Disk,
    format::location::PAGE,
    write::log::{Appended, Log},
};

/// The journal is never truncated, so one term suffices.
const TERM: Term = Term(1);
/// The number of summary levels. Every 8^n-th summary has level n and covers 2 × 8^n flushes,
/// against the loss of several batches in a row.
const LEVELS: usize = 6;

/// A change of one group.
pub(super) enum Change {
    Write(Write),
    /// Entries that fill a gap, and the position before them.
    Repair(Position, Vec<Entry>),
    State(Box<dyn FnOnce(State) -> State + Send>),
}

impl Change {
    /// The size of a change without entries.
    pub(super) const OVERHEAD: usize = 3 * State::BYTES;

    pub(super) fn entries(&self) -> &[Entry] {
        match self {
            Self::Write(Write { entries, .. }) | Self::Repair(_, entries) => entries,
            Self::State(_) => &[],
        }
    }

    /// An estimate of its bytes in the journal, where summaries repeat the state.
    pub(super) fn size(&self) -> usize {
        Self::OVERHEAD + self.entries().iter().map(Entry::size).sum::<usize>()
    }

    /// The record for this change of the group's durable state.
    fn into_record(self, group: u64, table: &Table) -> Result<Record, StoreError> {
        let mut state = table.state(group);
        let write = match self {
            Self::Write(write) => write,
            Self::Repair(prev, entries) => {
                return Ok(Record::Group { state, prev, entries, is_copy: true });
            }
            Self::State(change) => return Ok(Record::of(change(state))),
        };
        state.span().after(&write)?;
        state.base = write.compact_to.or(write.begin_after).unwrap_or(state.base);
        // The last entry that the write keeps. Replay links records by its position.
        let mut kept = write.begin_after.unwrap_or(state.last).index;
        if let Some(from) = write.truncate_from {
            kept = kept.min(from.prev());
        }
        let prev = position_at(kept, &state, table)
            .ok_or_else(|| StoreError::Misuse("cannot truncate in a gap".to_owned()))?;
        state.last = write.entries.last().map_or(prev, Entry::position);
        state.hard_state = write.hard_state;
        Ok(Record::Group { state, prev, entries: write.entries, is_copy: false })
    }
}

/// The position of a group's entry; `None` if it is in a gap.
fn position_at(index: Index, state: &State, table: &Table) -> Option<Position> {
    for end in [state.base, state.last] {
        if end.index == index {
            return Some(end);
        }
    }
    let extents = &table.groups.get(&state.group)?.extents;
    let extent = extents.after(index.prev()).next()?;
    Some(extent.within(index.prev(), index)?.last)
}

/// The journal indexes of the last two summaries of one level.
#[derive(Clone, Copy, Default)]
struct Summaries {
    last: Index,
    before_last: Index,
}

pub(super) struct Writer<D: Disk> {
    pub(super) log: Log<D>,
    pub(super) logs: Arc<Logs<D>>,
    space: Space<D>,
    /// The number of flushes since the journal was opened.
    flushes: u64,
    summaries: [Summaries; LEVELS],
    /// Whether the last flush holds only a summary, so that its loss is harmless.
    is_sealed: bool,
    /// The last batch before the last flush.
    watermark: u64,
}

impl<D: Disk> Writer<D> {
    /// Replays the journal. One record then increments all boot counters, and stores which groups
    /// are lost.
    pub(super) fn open(mut log: Log<D>, found: &Recovered) -> Result<Self, StoreError> {
        let mut table = replay(&log.reader(), found)?;
        let space = Space::open(&mut log, table.live_bytes);
        fill_gaps(&mut log, found)?;
        // The first summary covers every group, so it makes these states durable.
        let summary = found.last.index.next();
        let states: Vec<_> = table.states(Index::ZERO, Index(u64::MAX)).collect();
        for state in states {
            table.set(State { boot: state.boot.saturating_add(1), ..state }, summary);
        }
        log.places = Some(Vec::new());
        log.is_journal = true;
        let logs = Arc::new(Logs { table: Mutex::new(table), journal: log.reader() });
        let summaries = [Summaries::default(); LEVELS];
        let mut writer =
            Self { log, logs, space, flushes: 0, summaries, is_sealed: false, watermark: 0 };
        writer.commit(Vec::new(), None)?;
        writer.seal()?;
        Ok(writer)
    }

    /// The record for a group's change.
    ///
    /// Fails if the change does not follow the group's log, or the journal is short of space.
    pub(super) fn prepare(&self, group: u64, change: Change) -> Result<Record, StoreError> {
        if !self.space.admits(&change) {
            return Err(StoreError::Full { path: self.log.directory.disk().path("") });
        }
        change.into_record(group, &lock(&self.logs.table))
    }

    /// Measures the free space, by which [`prepare`](Self::prepare) and reclaiming decide.
    pub(super) fn update_space(&mut self) {
        let live_bytes = lock(&self.logs.table).live_bytes;
        self.space.update(&mut self.log, live_bytes);
    }

    pub(super) const fn space(&self) -> &Space<D> {
        &self.space
    }

    /// The bytes of records that still fit into the current segment.
    pub(super) fn segment_rest(&self) -> u64 {
        // One page is for the link to the next segment, and one for a batch's header and summary.
        self.log.current.size.saturating_sub(self.log.offset + 2 * PAGE)
    }

    /// The bytes of the journal that hold no entry of a group's log.
    pub(super) fn waste(&self) -> u64 {
        let visible = self.log.shared.read();
        let written = visible.segments.values().sum::<u64>() - visible.free_bytes;
        drop(visible);
        written.saturating_sub(lock(&self.logs.table).live_bytes)
    }

    /// Like [`flush`](Self::flush), for a caller that repeats all records after an error.
    pub(super) fn commit(
        &mut self,
        records: Vec<Record>,
        compact_to: Option<Index>,
    ) -> Result<(), StoreError> {
        match self.flush(records, compact_to).error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Makes records durable, normally with one sync, and then compacts the journal through
    /// `compact_to`. The records must be based on the current table. The result counts the durable
    /// ones, which are a prefix, and a durable compaction as one more.
    pub(super) fn flush(
        &mut self,
        mut records: Vec<Record>,
        compact_to: Option<Index>,
    ) -> Appended {
        // Every 8th flush has level 1, every 64th level 2, and so on: three zero bits for each
        // level. The first flush after opening has the highest level, and its summary covers all
        // groups.
        let level = (LEVELS - 1).min(self.flushes.trailing_zeros() as usize / 3);
        records.insert(0, self.summary(level, records.is_empty()));

        // One write for each record, so that the log reports which ones are durable.
        let first = self.log.tail.last.index.next();
        let mut writes = Vec::with_capacity(records.len() + 1);
        for (index, record) in (first.0..).zip(&records) {
            let entries = vec![entry(Index(index), Payload::Command(record.encode()))];
            writes.push(Write { entries, ..empty_write() });
        }
        if let Some(index) = compact_to {
            let compact_to = Some(Position { term: TERM, index });
            writes.push(Write { compact_to, ..empty_write() });
        }

        let previous_batch = self.log.link.number;
        let Appended { durable, error } = self.log.append(&writes);
        // A large flush takes several batches, so some records may be durable despite an error.
        self.update_table(&records, &writes);
        // A write can find no space although the measurement showed some, as under a quota. The
        // journal then turns to its reserve.
        if let Some(StoreError::Full { .. }) = error {
            self.space.write_refused(&mut self.log);
        }
        // The flush may have used the log's next segment, or freed one.
        self.update_space();
        // The summary is the first write. If it is durable, it also serves as one of each lower
        // level. Otherwise the next flush repeats this level.
        if durable > 0 {
            for summaries in &mut self.summaries[..=level] {
                *summaries = Summaries { last: first, before_last: summaries.last };
            }
            self.flushes += 1;
            self.is_sealed = false;
        }
        // The watermark advances to the batch before this flush, even if the flush failed. The
        // exception is a journal that is still sealed: its last flush stays excluded, so that its
        // loss stays harmless.
        if !self.is_sealed {
            self.watermark = previous_batch;
        }
        // The caller does not know of the summary.
        Appended { durable: durable.saturating_sub(1), error }
    }

    /// The summary that starts a flush of this level.
    fn summary(&self, level: usize, is_alone: bool) -> Record {
        let since = if level > 0 {
            self.summaries[level].before_last
        } else if is_alone {
            // No flush may follow for a long time, so this summary covers at least eight.
            self.summaries[1].before_last
        } else {
            self.summaries[0].last
        };
        let states = lock(&self.logs.table).states(since, Index(u64::MAX)).collect();
        Record::Summary { since, states }
    }

    /// Applies the records that the last append has made durable. Only those have a place.
    fn update_table(&mut self, records: &[Record], writes: &[Write]) {
        let places = self.log.places.replace(Vec::new()).unwrap_or_default();
        let entries = writes.iter().flat_map(|write| &write.entries);
        let mut table = lock(&self.logs.table);
        for ((record, entry), place) in records.iter().zip(entries).zip(places) {
            let at = Location { record: entry.index, place, length: entry.payload.size() };
            table.apply(record, at);
        }
    }

    pub(super) const fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// Follows the last flush with a summary, and records both copies of the watermark.
    pub(super) fn seal(&mut self) -> Result<(), StoreError> {
        let summarised = if self.is_sealed { Ok(()) } else { self.commit(Vec::new(), None) };
        self.is_sealed = summarised.is_ok();
        // The watermark needs no free space, so it advances even if the summary found none.
        while self.record_watermark()? {}
        summarised
    }

    /// Stores the watermark, which excludes the last flush. Otherwise one corrupt page there would
    /// count as a lost end, and cost every group its data. Returns whether one of its two copies
    /// was outdated.
    pub(super) fn record_watermark(&self) -> Result<bool, StoreError> {
        self.log.directory.set_synced(self.watermark);
        self.log.record_synced()
    }
}

/// Fills the journal's own gaps with no-ops, because a log with gaps accepts no append. Replay
/// takes a no-op for a gap, so the corruption stays known.
fn fill_gaps<D: Disk>(log: &mut Log<D>, found: &Recovered) -> Result<(), StoreError> {
    for gap in &found.holes {
        let indexes = gap.first.0..=gap.last.index.0;
        let placeholders: Vec<_> = indexes.map(|at| entry(Index(at), Payload::Noop)).collect();
        let index = gap.first.prev();
        // The base of a journal that was never compacted has term 0.
        let term = if index == found.base.index { found.base.term } else { TERM };
        log.mend(Position { term, index }, &placeholders)?;
    }
    if !found.holes.is_empty() {
        log.reload()?;
    }
    Ok(())
}

fn empty_write() -> Write {
    Write { hard_state: HardState { term: TERM, vote: None }, ..Write::default() }
}

const fn entry(index: Index, payload: Payload) -> Entry {
    Entry { term: TERM, index, time: LogTime::ZERO, payload }
}
