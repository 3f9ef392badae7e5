//! Appends records in rounds. It blocks only on disk I/O, and reads no clock.
//!
//! Each round starts with a summary of the states that earlier rounds changed. So if a batch is
//! corrupt, a later one shows which groups it concerned, and their votes.

use std::sync::{Arc, Mutex};

use skiff_core::{Entry, HardState, Index, LogTime, Payload, Position, Term, Write};
use skiff_storage::{Recovered, StoreError};

use super::{
    lock,
    reading::Logs,
    record::{Record, State},
    replay::replay,
    runs::Location,
    table::Table,
};
use crate::{
    disk::Disk,
    log::{Appended, Log},
};

/// The journal is never truncated, so one term suffices.
const TERM: Term = Term(1);
/// Every 8^n-th summary covers 2 × 8^n rounds, against the loss of several batches in a row.
const LEVELS: usize = 6;

/// A change of one group.
pub(super) enum Change {
    Write(Write),
    /// Entries that fill a gap, and the position before them.
    Repair(Position, Vec<Entry>),
    State(Box<dyn FnOnce(State) -> State + Send>),
}

impl Change {
    pub(super) fn size(&self) -> usize {
        let entries = match self {
            Self::Write(Write { entries, .. }) | Self::Repair(_, entries) => &entries[..],
            Self::State(_) => &[],
        };
        3 * State::BYTES + entries.iter().map(Entry::size).sum::<usize>()
    }

    /// The record for this change of the group's durable state.
    pub(super) fn into_record(self, group: u64, table: &Table) -> Result<Record, StoreError> {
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
        let end = write.begin_after.unwrap_or(state.last).index;
        let index = write.truncate_from.map_or(end, |from| end.min(from.prev()));
        let prev =
            [state.base, state.last].into_iter().find(|it| it.index == index).or_else(|| {
                let run = table.groups.get(&group)?.runs.after(index.prev()).next()?;
                Some(run.within(index.prev(), index)?.last)
            });
        let prev = prev.ok_or_else(|| StoreError::Misuse("cannot truncate in a gap".to_owned()))?;
        state.last = write.entries.last().map_or(prev, Entry::position);
        state.hard_state = write.hard_state;
        Ok(Record::Group { state, prev, entries: write.entries, is_copy: false })
    }
}

pub(super) struct Writer<D: Disk> {
    pub(super) log: Log<D>,
    pub(super) logs: Arc<Logs<D>>,
    rounds: u64,
    /// For each level, its last two summaries.
    summaries: [[Index; 2]; LEVELS],
    /// Whether the last round holds only a summary, so that its loss is harmless.
    is_sealed: bool,
    /// The last batch before the last round.
    watermark: u64,
}

impl<D: Disk> Writer<D> {
    /// Replays the journal. One record then increments all boot counters, and stores which groups
    /// are lost.
    pub(super) fn open(mut log: Log<D>, found: &Recovered) -> Result<Self, StoreError> {
        let mut table = replay(&log.reader(), found)?;
        for gap in &found.holes {
            let indexes = gap.first.0..=gap.last.index.0;
            let placeholders: Vec<_> = indexes.map(|it| entry(Index(it), Payload::Noop)).collect();
            let prev = Position { term: TERM, index: gap.first.prev() };
            log.mend(
                if prev.index == found.base.index { found.base } else { prev },
                &placeholders,
            )?;
        }
        if !found.holes.is_empty() {
            log.reload()?;
        }
        let next = found.last.index.next();
        for state in table.states(Index::ZERO, Index(u64::MAX)).collect::<Vec<_>>() {
            table.set(State { boot: state.boot.saturating_add(1), ..state }, next);
        }
        log.places = Some(Vec::new());
        let logs = Arc::new(Logs { table: Mutex::new(table), journal: log.reader() });
        let summaries = [[Index::ZERO; 2]; LEVELS];
        let mut writer = Self { log, logs, rounds: 0, summaries, is_sealed: false, watermark: 0 };
        writer.round(Vec::new(), None).error.map_or(Ok(()), Err)?;
        writer.seal()?;
        Ok(writer)
    }

    /// Makes records durable, normally with one sync. They must be based on the current table.
    pub(super) fn round(&mut self, records: Vec<Record>, compact_to: Option<Index>) -> Appended {
        let level = (LEVELS - 1).min(self.rounds.trailing_zeros() as usize / 3);
        let since = match level.max(records.is_empty().into()) {
            0 => self.summaries[0][1],
            level => self.summaries[level][0],
        };
        let states = lock(&self.logs.table).states(since, Index(u64::MAX)).collect();
        let summary = Record::Summary { since, states };
        let first = self.log.tail.last.index.next();
        let records = || (first.0..).map(Index).zip([&summary].into_iter().chain(&records));
        let empty = Write { hard_state: HardState { term: TERM, vote: None }, ..Write::default() };
        let writes = records().map(|(index, record)| Write {
            entries: vec![entry(index, Payload::Command(record.encode()))],
            ..empty.clone()
        });
        let compact_to = compact_to.map(|index| Position { term: TERM, index });
        let compaction = compact_to.map(|_| Write { compact_to, ..empty.clone() });
        let writes: Vec<_> = writes.chain(compaction).collect();

        let batch = self.log.link.number;
        let Appended { durable, error } = self.log.append(&writes);
        let (mut table, places) = (lock(&self.logs.table), self.log.places.replace(Vec::new()));
        for (((index, record), write), place) in
            records().zip(&writes).zip(places.into_iter().flatten())
        {
            table.apply(
                record,
                Location { record: index, place, length: write.entries[0].payload.size() },
            );
        }
        if durable > 0 {
            self.summaries[..=level].iter_mut().for_each(|last| *last = [last[1], first]);
            (self.rounds, self.is_sealed) = (self.rounds + 1, false);
        }
        if !self.is_sealed {
            self.watermark = batch;
        }
        Appended { durable: durable.saturating_sub(1), error }
    }

    pub(super) const fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// Follows the last round with a summary, and records both copies of the watermark.
    pub(super) fn seal(&mut self) -> Result<(), StoreError> {
        let error = if self.is_sealed { None } else { self.round(Vec::new(), None).error };
        self.is_sealed = error.is_none();
        while self.record_watermark()? {}
        error.map_or(Ok(()), Err)
    }

    /// The watermark excludes the last round. Otherwise one corrupt page there would cost every
    /// group its data.
    pub(super) fn record_watermark(&self) -> Result<bool, StoreError> {
        self.log.directory.set_synced(self.watermark);
        self.log.record_synced()
    }
}

const fn entry(index: Index, payload: Payload) -> Entry {
    Entry { term: TERM, index, time: LogTime::ZERO, payload }
}
