//! Where the entries of one group are in the journal.
//!
//! The index has one *extent* for each write and term, and not one item for each entry. An extent
//! also holds the position before its first entry. After corruption, those positions show which
//! extents still form the log: an extent may look intact although a lost write has replaced its
//! entries.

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
pub(super) struct Extent {
    pub(super) prev: Position,
    pub(super) last: Position,
    pub(super) at: Location,
    /// Only such extents, and the last one, must be read when the group starts.
    pub(super) has_membership: bool,
    /// The record has failed its checksum since the journal was opened.
    pub(super) is_corrupt: bool,
}

impl Extent {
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
    Extent(Extent),
    /// The entries from the previous part up to this one are missing.
    Gap(Position),
}

/// Extents in index order, without overlaps.
#[derive(Debug, Default)]
pub(super) struct Extents {
    extents: VecDeque<Extent>,
    /// The size of their records.
    bytes: u64,
}

impl Extents {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The position of the first extent with an entry after `index`.
    fn find(&self, index: Index) -> usize {
        // Appends and compactions touch the ends, and need no search.
        match (self.extents.front(), self.extents.back()) {
            (_, Some(back)) if back.last.index <= index => self.extents.len(),
            (Some(front), _) if index < front.last.index => 0,
            _ => self.extents.partition_point(|extent| extent.last.index <= index),
        }
    }

    /// The extents of the entries after `index`.
    pub(super) fn after(&self, index: Index) -> impl Iterator<Item = Extent> {
        self.extents
            .range(self.find(index)..)
            .filter_map(move |extent| extent.within(index, extent.last.index))
    }

    /// Removes the entries in `after + 1..=last`.
    pub(super) fn remove(&mut self, after: Index, last: Index) {
        let from = self.find(after);
        let to =
            from + self.extents.range(from..).take_while(|extent| extent.prev.index < last).count();
        if from == to {
            return;
        }
        // The first and the last extent may reach beyond the range.
        let head = self.extents[from].within(Index::ZERO, after);
        let tail = self.extents[to - 1].within(last, Index(u64::MAX));
        for extent in self.extents.drain(from..to) {
            self.bytes -= extent.at.length as u64;
        }
        // A group that was busy once must not keep that memory while it is idle.
        self.extents.shrink_to(4 * self.extents.len());
        for extent in [head, tail].into_iter().flatten() {
            self.insert(extent);
        }
    }

    /// Adds an extent in place of any entries at its indexes.
    pub(super) fn insert(&mut self, extent: Extent) {
        self.remove(extent.prev.index, extent.last.index);
        self.bytes += extent.at.length as u64;
        self.extents.insert(self.find(extent.prev.index), extent);
    }

    /// Returns whether the record was still in use.
    pub(super) fn mark_corrupt(&mut self, record: Index) -> bool {
        let mut is_used = false;
        for extent in self.extents.iter_mut().filter(|extent| extent.at.record == record) {
            extent.is_corrupt = true;
            is_used = true;
        }
        is_used
    }

    /// The last entry in a corrupt record, if any.
    pub(super) fn corrupt_through(&self) -> Option<Index> {
        self.extents.iter().rev().find(|extent| extent.is_corrupt).map(|extent| extent.last.index)
    }

    /// The log from `base` to `last`, found backwards by log matching. Where an extent does not end
    /// with the entry that its successor follows, a lost write has added or replaced entries.
    pub(super) fn chain(&self, base: Position, last: Position) -> Vec<Part> {
        // The parts, newest first, and the entry with which the next one must end.
        let mut parts = Vec::new();
        let mut wanted = last;
        for extent in self.extents.iter().rev().filter(|extent| !extent.is_corrupt) {
            if extent.last == wanted {
                parts.push(Part::Extent(*extent));
                wanted = extent.prev;
                continue;
            }
            // The wanted entry is missing. Terms never decrease in a log, so an extent of a later
            // term was replaced. Any other extent is kept for now: the repair of the gap verifies
            // it.
            if let Some(extent) = extent.within(base.index, wanted.index.prev())
                && extent.last.term <= wanted.term
            {
                parts.push(Part::Gap(wanted));
                parts.push(Part::Extent(extent));
                wanted = extent.prev;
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
    // Extents that cannot follow the base were replaced too. They are dropped up to the next gap.
    while wanted.index <= base.index || wanted.term < base.term {
        let oldest_gap = parts.iter().rposition(|part| matches!(part, Part::Gap(_)));
        match parts.drain(oldest_gap.unwrap_or(0)..).next() {
            Some(Part::Gap(end)) => wanted = end,
            _ => return,
        }
    }
    parts.push(Part::Gap(wanted));
}
