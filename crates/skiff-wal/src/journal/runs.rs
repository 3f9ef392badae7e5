//! Where the entries of one group are in the journal.
//!
//! The index has one *run* for each write and term, and not one item for each entry. A run also
//! holds the position before its first entry. After corruption, those positions show which runs
//! still form the log: a run may look intact although a lost write has replaced its entries.

use std::collections::VecDeque;

use skiff_core::{Index, Position};

use crate::format::location::Place;

/// The location of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// Its index in the journal.
    pub(super) record: Index,
    pub(super) place: Place,
    pub(super) length: usize,
}

/// Consecutive entries of one term in one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) prev: Position,
    pub(super) last: Position,
    pub(super) at: Location,
    /// Only such runs, and the last one, must be read when the group starts.
    pub(super) has_membership: bool,
    /// The record has failed its checksum since the journal was opened.
    pub(super) is_corrupt: bool,
}

impl Run {
    /// The part in `after + 1..=last`, if any.
    pub(super) fn within(mut self, after: Index, last: Index) -> Option<Self> {
        if self.prev.index < after {
            self.prev = Position { index: after, ..self.last };
        }
        self.last.index = self.last.index.min(last);
        (self.prev.index < self.last.index).then_some(self)
    }
}

/// A part of a log.
pub(super) enum Part {
    Run(Run),
    /// The entries from the previous part up to this one are missing.
    Gap(Position),
}

/// Runs in index order, without overlaps.
#[derive(Debug, Default)]
pub(super) struct Runs {
    runs: VecDeque<Run>,
    /// The size of their records.
    bytes: u64,
}

impl Runs {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The position of the first run with an entry after `index`.
    fn find(&self, index: Index) -> usize {
        // Appends and compactions touch the ends, and need no search.
        match (self.runs.front(), self.runs.back()) {
            (_, Some(back)) if back.last.index <= index => self.runs.len(),
            (Some(front), _) if index < front.last.index => 0,
            _ => self.runs.partition_point(|run| run.last.index <= index),
        }
    }

    /// The runs of the entries after `index`.
    pub(super) fn after(&self, index: Index) -> impl Iterator<Item = Run> {
        self.runs.range(self.find(index)..).filter_map(move |run| run.within(index, run.last.index))
    }

    /// Removes the entries in `after + 1..=last`.
    pub(super) fn remove(&mut self, after: Index, last: Index) {
        let from = self.find(after);
        let to = from + self.runs.range(from..).take_while(|run| run.prev.index < last).count();
        if from == to {
            return;
        }
        // The first and the last run may reach beyond the range.
        let head = self.runs[from].within(Index::ZERO, after);
        let tail = self.runs[to - 1].within(last, Index(u64::MAX));
        for run in self.runs.drain(from..to) {
            self.bytes -= run.at.length as u64;
        }
        // A group that was busy once must not keep that memory while it is idle.
        self.runs.shrink_to(4 * self.runs.len());
        for run in [head, tail].into_iter().flatten() {
            self.insert(run);
        }
    }

    /// Adds a run in place of any entries at its indexes.
    pub(super) fn insert(&mut self, run: Run) {
        self.remove(run.prev.index, run.last.index);
        self.bytes += run.at.length as u64;
        self.runs.insert(self.find(run.prev.index), run);
    }

    /// Returns whether the record was still in use.
    pub(super) fn mark_corrupt(&mut self, record: Index) -> bool {
        let mut is_used = false;
        for run in self.runs.iter_mut().filter(|run| run.at.record == record) {
            run.is_corrupt = true;
            is_used = true;
        }
        is_used
    }

    /// The last entry in a corrupt record, if any.
    pub(super) fn corrupt_through(&self) -> Option<Index> {
        self.runs.iter().rev().find(|run| run.is_corrupt).map(|run| run.last.index)
    }

    /// The log from `base` to `last`, found backwards by log matching. Where a run does not end with
    /// the entry that its successor follows, a lost write has added or replaced entries.
    pub(super) fn chain(&self, base: Position, last: Position) -> Vec<Part> {
        // The parts, newest first, and the entry with which the next one must end.
        let mut parts = Vec::new();
        let mut wanted = last;
        for run in self.runs.iter().rev().filter(|run| !run.is_corrupt) {
            if run.last == wanted {
                parts.push(Part::Run(*run));
                wanted = run.prev;
                continue;
            }
            // The wanted entry is missing. Terms never decrease in a log, so a run of a later term
            // was replaced. Any other run is kept for now: the repair of the gap verifies it.
            if let Some(run) = run.within(base.index, wanted.index.prev())
                && run.last.term <= wanted.term
            {
                parts.push(Part::Gap(wanted));
                parts.push(Part::Run(run));
                wanted = run.prev;
            }
        }
        link_to_base(&mut parts, wanted, base);
        if parts.is_empty() && last != base {
            parts.push(Part::Gap(last));
        }
        parts.reverse();
        parts
    }
}

/// Completes `parts`, which are newest first and follow the entry `wanted`, down to `base`.
fn link_to_base(parts: &mut Vec<Part>, mut wanted: Position, base: Position) {
    if wanted == base {
        return;
    }
    // Runs that cannot follow the base were replaced too. They are dropped up to the next gap.
    while wanted.index <= base.index || wanted.term < base.term {
        let oldest_gap = parts.iter().rposition(|part| matches!(part, Part::Gap(_)));
        match parts.drain(oldest_gap.unwrap_or(0)..).next() {
            Some(Part::Gap(end)) => wanted = end,
            _ => return,
        }
    }
    parts.push(Part::Gap(wanted));
}
