//! How much the entries of the log weigh that came since the node started: enough to know where the last
//! so many bytes of it begin, without a number for each entry.

use alloc::collections::VecDeque;

use crate::types::Index;

/// A mark is made each time so many bytes have come.
const STEP: u64 = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct LogSize {
    /// All bytes that came.
    total: u64,
    /// Up to this index so many bytes had come; ascending in both.
    points: VecDeque<(Index, u64)>,
    /// So many bytes had come where the log begins, at the most.
    floor: u64,
}

impl LogSize {
    /// An entry was appended.
    pub(crate) fn add(&mut self, index: Index, size: usize) {
        self.total = self.total.saturating_add(size as u64);
        let recorded = self.points.back().map_or(self.floor, |point| point.1);
        if self.total - recorded >= STEP {
            self.points.push_back((index, self.total));
        }
    }

    /// The log was cut from `from` on.
    pub(crate) fn truncate(&mut self, from: Index) {
        while self.points.back().is_some_and(|(index, _)| *index >= from) {
            self.points.pop_back();
        }
        self.total = self.points.back().map_or(self.floor, |point| point.1);
    }

    /// The log begins after `index`.
    pub(crate) fn compact(&mut self, index: Index) {
        while let Some((_, bytes)) = self.points.front().filter(|point| point.0 <= index) {
            self.floor = *bytes;
            self.points.pop_front();
        }
    }

    /// The first index known after which no more than `bytes` have come; zero if all that came is less.
    pub(crate) fn start_of(&self, bytes: usize) -> Index {
        if self.total - self.floor <= bytes as u64 {
            return Index::ZERO;
        }
        let exceeds = |point: &(Index, u64)| self.total - point.1 > bytes as u64;
        let first = self.points.partition_point(exceeds);
        self.points.get(first).or_else(|| self.points.back()).map_or(Index::ZERO, |point| point.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_so_many_bytes_begin_after_a_mark() {
        let mut size = LogSize::default();
        (1..=100).for_each(|index| size.add(Index(index), 10 << 10));
        assert_eq!(size.start_of(usize::MAX), Index::ZERO);
        let start = size.start_of(200 << 10);
        assert!(start >= Index(80) && start < Index(88), "{start}");
        size.compact(start);
        assert_eq!(size.start_of(300 << 10), Index::ZERO);
        let later = size.start_of(100 << 10);
        assert!(later >= Index(90) && later < Index(98), "{later}");
    }

    #[test]
    fn what_was_cut_does_not_weigh() {
        let mut size = LogSize::default();
        (1..=100).for_each(|index| size.add(Index(index), 10 << 10));
        size.truncate(Index(15));
        (15..=20).for_each(|index| size.add(Index(index), 10 << 10));
        assert_eq!(size.start_of(300 << 10), Index::ZERO);
    }
}
