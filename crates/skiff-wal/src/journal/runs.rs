//! Where the entries of one group are in the journal.

use std::collections::VecDeque;

use skiff_core::{Index, Position};

use crate::location::Place;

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
        match (self.runs.front(), self.runs.back()) {
            (_, Some(back)) if back.last.index <= index => self.runs.len(),
            (Some(front), _) if index < front.last.index => 0,
            _ => self.runs.partition_point(|run| run.last.index <= index),
        }
    }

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
        let ends = [
            self.runs[from].within(Index::ZERO, after),
            self.runs[to - 1].within(last, Index(u64::MAX)),
        ];
        self.bytes -= self.runs.drain(from..to).map(|run| run.at.length as u64).sum::<u64>();
        self.runs.shrink_to(4 * self.runs.len());
        ends.into_iter().flatten().for_each(|run| self.insert(run));
    }

    /// Adds a run in place of any entries at its indexes.
    pub(super) fn insert(&mut self, run: Run) {
        self.remove(run.prev.index, run.last.index);
        self.bytes += run.at.length as u64;
        self.runs.insert(self.find(run.prev.index), run);
    }

    /// Returns whether the record was still in use.
    pub(super) fn mark_corrupt(&mut self, record: Index) -> bool {
        let runs = self.runs.iter_mut().filter(|run| run.at.record == record);
        runs.fold(false, |_, run| {
            run.is_corrupt = true;
            true
        })
    }

    /// The log from `base` to `last`, found backwards by log matching. Where a run does not end with
    /// the entry that its successor follows, a lost write has added or replaced entries.
    pub(super) fn chain(&self, base: Position, last: Position) -> Vec<Part> {
        let (mut parts, mut wanted) = (Vec::new(), last);
        for run in self.runs.iter().rev().filter(|run| !run.is_corrupt) {
            if run.last == wanted {
                parts.push(Part::Run(*run));
                wanted = run.prev;
            } else if let Some(run) = run.within(base.index, wanted.index.prev())
                && run.last.term <= wanted.term
            {
                parts.extend([Part::Gap(wanted), Part::Run(run)]);
                wanted = run.prev;
            }
        }
        let mut is_linked = wanted == base;
        // Runs that cannot follow the base were replaced too.
        while !is_linked {
            if wanted.index > base.index && wanted.term >= base.term {
                parts.push(Part::Gap(wanted));
                break;
            }
            let gap = parts.iter().rposition(|part| matches!(part, Part::Gap(_)));
            match parts.drain(gap.unwrap_or(0)..).next() {
                Some(Part::Gap(end)) => wanted = end,
                _ => is_linked = true,
            }
        }
        if parts.is_empty() && last != base {
            parts.push(Part::Gap(last));
        }
        parts.reverse();
        parts
    }
}
