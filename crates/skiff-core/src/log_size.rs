//! Estimates where the last N bytes of the log start, without storing a size per entry. Counts only
//! the entries appended since startup.

use alloc::collections::VecDeque;

use crate::{entry::Entry, types::Index};

/// Bytes between two sample points.
const STEP: u64 = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct LogSize {
    total: u64,
    /// Samples of `total` by index, in ascending order.
    points: VecDeque<Point>,
    /// The last sample at or before the start of the log.
    floor: u64,
}

/// A sample of the running total.
#[derive(Clone, Copy, Debug, Default)]
struct Point {
    /// The entry at which the sample was taken.
    index: Index,
    /// The bytes counted up to and including that entry.
    total: u64,
}

impl LogSize {
    /// Counts entries of `size` bytes in all.
    pub(crate) fn add_all(&mut self, entries: &[Entry], size: usize) {
        let mut due = self.points.back().map_or(self.floor, |point| point.total) + STEP;
        let mut total = self.total;
        self.total += size as u64;
        let mut entries = entries.iter();
        while due <= self.total
            && let Some(entry) = entries.next()
        {
            total += entry.size() as u64;
            if due <= total {
                self.points.push_back(Point { index: entry.index, total });
                due = total + STEP;
            }
        }
    }

    pub(crate) fn truncate(&mut self, from: Index) {
        while self.points.back().is_some_and(|point| point.index >= from) {
            self.points.pop_back();
        }
        self.total = self.points.back().map_or(self.floor, |point| point.total);
    }

    pub(crate) fn compact(&mut self, index: Index) {
        while let Some(point) = self.points.front().filter(|point| point.index <= index) {
            self.floor = point.total;
            self.points.pop_front();
        }
    }

    /// The first sampled index followed by at most `bytes` bytes; zero if the whole log fits.
    pub(crate) fn start_of(&self, bytes: usize) -> Index {
        if self.total - self.floor <= bytes as u64 {
            return Index::ZERO;
        }
        let exceeds = |point: &Point| self.total - point.total > bytes as u64;
        let first = self.points.partition_point(exceeds);
        let start = self.points.get(first).or_else(|| self.points.back());
        start.map_or(Index::ZERO, |point| point.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LogTime, Payload, Term};

    fn add_10_kib(size: &mut LogSize, index: u64) {
        let payload = Payload::Command(alloc::vec![0; (10 << 10) - Entry::OVERHEAD].into());
        size.add_all(
            &[Entry { term: Term(1), index: Index(index), time: LogTime::ZERO, payload }],
            10 << 10,
        );
    }

    #[test]
    fn log_size_locates_start_of_suffix_of_given_size() {
        let mut size = LogSize::default();
        (1..=100).for_each(|index| add_10_kib(&mut size, index));
        assert_eq!(size.start_of(usize::MAX), Index::ZERO);
        let start = size.start_of(200 << 10);
        assert!(start >= Index(80) && start < Index(88), "{start}");
        size.compact(start);
        assert_eq!(size.start_of(300 << 10), Index::ZERO);
        let later = size.start_of(100 << 10);
        assert!(later >= Index(90) && later < Index(98), "{later}");
    }

    #[test]
    fn truncated_entries_do_not_count_towards_log_size() {
        let mut size = LogSize::default();
        (1..=100).for_each(|index| add_10_kib(&mut size, index));
        size.truncate(Index(15));
        (15..=20).for_each(|index| add_10_kib(&mut size, index));
        assert_eq!(size.start_of(300 << 10), Index::ZERO);
    }
}
