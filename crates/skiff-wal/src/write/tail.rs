//! The log's in-memory state: the effect of records, and the on-disk location of entries.
//!
//! An index with one item for each entry would grow with the log. The log therefore keeps one
//! *extent* for about every 64 KiB of a segment, and a reader scans forwards from its start.
//!
//! For example, entries 1 to 9 are in one extent, and a later batch replaces them from entry 4 on.
//! That batch begins a second extent at entry 4. An extent ends where the next one begins, so
//! readers no longer reach the old entries 4 to 9, although those stay on the disk.

use skiff_core::{Index, Position, Term};
use skiff_storage::{Gap, Recovered, Span};

use crate::format::{
    location::{Place, SECTOR},
    record::Record,
};

/// The effect of a record on the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    BeginAfter(Position),
    CompactTo(Position),
    TruncateFrom(Index),
    /// An entry, whose record begins at this byte of the batch's payload.
    Append(Position, u32),
}

impl Change {
    pub(crate) const fn of(at: u32, record: &Record<'_>) -> Option<Self> {
        match record {
            Record::Entry(entry) => Some(Self::Append(entry.position, at)),
            Record::TruncateFrom(index) => Some(Self::TruncateFrom(*index)),
            Record::BeginAfter(position) => Some(Self::BeginAfter(*position)),
            Record::CompactTo(position) => Some(Self::CompactTo(*position)),
            Record::NextSegment(_) | Record::Opened { .. } | Record::Closed => None,
        }
    }
}

/// Where the log begins and ends, and which terms occur in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail {
    pub(crate) base: Position,
    pub(crate) last: Position,
    /// The first index and the term of each run of entries with the same term, in ascending order.
    /// A truncation needs them to find the term of the new last entry.
    terms: Vec<(Index, Term)>,
}

impl Tail {
    pub(crate) fn of(recovered: &Recovered) -> Self {
        let Recovered { base, last, terms, .. } = recovered;
        Self { base: *base, last: *last, terms: terms.clone() }
    }

    pub(crate) const fn span(&self) -> Span {
        Span { base: self.base.index, last: self.last.index }
    }

    /// Applies a change, unless it is invalid in the current state.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::BeginAfter(base) => {
                self.terms.clear();
                self.base = base;
                self.last = base;
            }
            Change::CompactTo(base) if base.index > self.last.index => {}
            Change::CompactTo(base) => {
                // The last run that begins at or before `base` stays, because it may continue after
                // `base`.
                let known = self.terms.partition_point(|(first, _)| *first <= base.index);
                self.terms.drain(..known.saturating_sub(1));
                self.base = base;
            }
            Change::TruncateFrom(from) if from <= self.base.index => {}
            Change::TruncateFrom(from) => self.truncate(from),
            Change::Append(position, _) if position.index != self.last.index.next() => {}
            Change::Append(position, _) => {
                if self.terms.last().is_none_or(|(_, term)| *term != position.term) {
                    self.terms.push((position.index, position.term));
                }
                self.last = position;
            }
        }
    }

    fn truncate(&mut self, from: Index) {
        if from > self.last.index {
            return;
        }
        while self.terms.pop_if(|(first, _)| *first >= from).is_some() {}
        self.last = match self.terms.last() {
            Some(&(_, term)) => Position { term, index: from.prev() },
            None => self.base,
        };
        if self.last.index == self.base.index {
            self.last = self.base;
        }
    }
}

/// Placeholder segment number for entries lost to corruption. No real segment has it.
pub(crate) const GAP_SEGMENT: u64 = 0;
/// The distance in bytes after which a new extent begins.
const EXTENT: u64 = 64 << 10;

/// A region of a segment that holds consecutive entries with no truncation between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The first entry in it.
    pub(crate) first: Index,
    pub(crate) segment: u64,
    /// Where the batch of the first entry begins, in sectors.
    sector: u32,
    /// The byte of that batch's payload at which the first entry begins.
    pub(crate) skip: u32,
}

impl Extent {
    pub(crate) const fn place(&self) -> Place {
        Place { segment: self.segment, offset: self.sector as u64 * SECTOR }
    }
}

/// A sparse index of entry locations, which keeps memory use low for a long log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extents {
    extents: Vec<Extent>,
    /// Whether the next entry must begin a new extent, for example after a truncation.
    must_split: bool,
}

impl Extents {
    /// Applies a change made by the batch at `place`.
    pub(crate) fn apply(&mut self, place: Place, change: Change) {
        match change {
            Change::BeginAfter(_) => {
                self.extents.clear();
                self.must_split = true;
            }
            Change::CompactTo(base) => {
                // The extent that holds the first remaining entry stays, even if it begins before
                // that entry.
                let needed = self.extents.partition_point(|one| one.first <= base.index.next());
                self.extents.drain(..needed.saturating_sub(1));
            }
            Change::TruncateFrom(from) => {
                while self.extents.pop_if(|extent| extent.first >= from).is_some() {}
                self.must_split = true;
            }
            Change::Append(position, skip) => {
                let continues = !self.must_split
                    && self.extents.last().is_some_and(|last| {
                        last.segment == place.segment && place.offset - last.place().offset < EXTENT
                    });
                if !continues {
                    // Segments are far shorter than 2^32 sectors.
                    let sector = u32::try_from(place.offset / SECTOR).unwrap_or(u32::MAX);
                    let first = position.index;
                    let segment = place.segment;
                    self.extents.push(Extent { first, segment, sector, skip });
                }
                self.must_split = false;
            }
        }
    }

    /// Makes the next entry begin an extent. Opening a log of format 1 leaves a gap up to the next
    /// page, and an extent must not span it.
    pub(crate) const fn split(&mut self) {
        self.must_split = true;
    }

    /// Marks the entries from `first` on as lost to corruption.
    pub(crate) fn open_gap(&mut self, first: Index) {
        self.apply(Place::default(), Change::TruncateFrom(first));
        self.extents.push(Extent { first, segment: GAP_SEGMENT, sector: 0, skip: 0 });
        self.must_split = true;
    }

    /// Makes `gap` the start of the log, discarding the extents before it.
    pub(crate) fn start_with_gap(&mut self, gap: &Gap) {
        let after = self.extents.partition_point(|extent| extent.first <= gap.last.index);
        self.extents.drain(..after.saturating_sub(1));
        if let Some(extent) = self.extents.first_mut() {
            extent.first = gap.first;
        }
    }

    /// Returns up to `max` extents that hold the entries from `from` to `to`, and an exclusive
    /// upper bound on the indexes in the last of them.
    pub(crate) fn find(&self, from: Index, to: Index, max: usize) -> (Vec<Extent>, Index) {
        let after = self.extents.partition_point(|extent| extent.first <= from);
        let all = &self.extents[after.saturating_sub(1)..];
        let count = all.partition_point(|extent| extent.first < to).min(max);
        let end = all.get(count).map_or(to, |extent| extent.first.min(to));
        (all[..count].to_vec(), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(extents: &mut Extents, place: Place, index: u64) {
        extents.apply(place, Change::Append(Position::new(1, index), 0));
    }

    #[test]
    fn a_million_small_batches_take_little_memory() {
        let mut extents = Extents::default();
        let per_segment = (16 << 20) / SECTOR - 2;
        for index in 0..1_000_000 {
            let segment = 1 + index / per_segment;
            let place = Place { segment, offset: (1 + index % per_segment) * SECTOR };
            append(&mut extents, place, index + 1);
        }
        assert!(extents.extents.len() < 8_000, "{}", extents.extents.len());
        let (found, end) = extents.find(Index(500_000), Index(500_001), 10);
        assert_eq!((found.len(), end), (1, Index(500_001)));
        assert!(found[0].first <= Index(500_000) && found[0].first > Index(500_000 - 128));
    }

    #[test]
    fn extents_map_replaced_entries_to_their_new_location() {
        let mut extents = Extents::default();
        let place = |sector| Place { segment: 1, offset: sector * SECTOR };
        (1..10).for_each(|index| append(&mut extents, place(index), index));
        extents.apply(place(10), Change::TruncateFrom(Index(4)));
        append(&mut extents, place(10), 4);
        let (found, end) = extents.find(Index(3), Index(9), 10);
        let places: Vec<_> = found.iter().map(|extent| (extent.first.0, extent.place())).collect();
        assert_eq!(places, [(1, place(1)), (4, place(10))]);
        assert_eq!(end, Index(9));
        extents.apply(place(11), Change::BeginAfter(Position::new(3, 20)));
        append(&mut extents, place(11), 21);
        assert_eq!(extents.find(Index(21), Index(22), 10).0[0].place(), place(11));
    }
}
