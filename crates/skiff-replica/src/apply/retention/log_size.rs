//! Estimates the disk space of the log's suffixes.
//!
//! Unlike the core's count, the estimate includes padding and the entries of earlier processes, so
//! that restarts do not raise the limit of a hold. The writes of this process are counted. The
//! store tells only the total size of the inherited entries, so those count as equally large.
//!
//! After a restart, the estimate can be too low by one segment, or by three segments on a
//! copy-on-write file system.

use std::collections::VecDeque;

use skiff_core::Index;
use skiff_storage::DiskSpace;

/// The bytes of log between two samples of its size.
const SAMPLE_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct LogSize {
    /// The bytes written since start-up, by last index. The first is at or before the log's base,
    /// and the last is the log's end.
    samples: VecDeque<Sample>,
    /// The entries of earlier processes that the log had when it was last measured.
    inherited: Span,
    /// The log's base at the previous measurement.
    measured_base: Index,
    /// The bytes that the write in flight has added to the last sample.
    writing: u64,
}

/// The running total after a write.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The log's last index at that time.
    last: Index,
    /// The bytes written since start-up.
    total: u64,
}

/// The entries after `after` up to `last`, and their size.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    after: Index,
    last: Index,
    bytes: u64,
}

impl LogSize {
    pub(super) fn new(base: Index, last: Index) -> Self {
        let inherited = Span { after: base, last, bytes: 0 };
        let samples = [Sample { last, total: 0 }].into();
        Self { samples, inherited, measured_base: base, writing: 0 }
    }

    /// Counts a write. `last` is its last index, if it has entries.
    pub(super) fn write_started(&mut self, last: Option<Index>, bytes: u64) {
        self.writing = 0;
        if let Some(last) = last {
            self.add(last, bytes);
            self.writing = bytes;
        }
    }

    /// A refused write takes no space. Otherwise its retries would grow a hold beyond its bound.
    pub(super) fn write_refused(&mut self) {
        if let Some(sample) = self.samples.back_mut() {
            sample.total -= std::mem::take(&mut self.writing);
        }
    }

    pub(super) fn add(&mut self, last: Index, bytes: u64) {
        let total = self.total() + bytes;
        if self.samples.iter().nth_back(1).is_some_and(|sample| total - sample.total < SAMPLE_BYTES)
        {
            self.samples.pop_back();
        }
        // The write may replace entries.
        while self.samples.back().is_some_and(|sample| sample.last >= last) {
            self.samples.pop_back();
        }
        self.samples.push_back(Sample { last, total });
    }

    pub(super) fn compacted(&mut self, base: Index) {
        while self.samples.get(1).is_some_and(|sample| sample.last <= base) {
            self.samples.pop_front();
        }
    }

    /// Derives the size of the inherited entries from that of the log after `base`.
    pub(super) fn measured(&mut self, base: Index, room: &DiskSpace, is_unwritable: bool) {
        // A compaction reaches the disk with a write, which the next measurement may still precede.
        let is_written = std::mem::replace(&mut self.measured_base, base) == base && !is_unwritable;
        if base == self.inherited.after || is_written {
            self.inherited.after = base.min(self.inherited.last);
            self.inherited.bytes = entry_bytes(room).saturating_sub(self.written_after(base));
        }
    }

    /// The size of the entries after `index`.
    pub(super) fn after(&self, index: Index) -> u64 {
        self.written_after(index) + self.inherited.bytes_after(index)
    }

    /// The entries between two samples count as equally large.
    fn written_after(&self, index: Index) -> u64 {
        let next = self.samples.partition_point(|sample| sample.last <= index);
        let Some(Sample { last, total: upper }) = self.samples.get(next).copied() else { return 0 };
        let Sample { last: after, total: lower } = self.samples[next.saturating_sub(1)];
        self.total() - upper + Span { after, last, bytes: upper - lower }.bytes_after(index)
    }

    fn total(&self) -> u64 {
        self.samples.back().map_or(0, |sample| sample.total)
    }
}

impl Span {
    fn bytes_after(self, index: Index) -> u64 {
        let each = self.bytes.checked_div(self.last.0 - self.after.0).unwrap_or(0);
        each * self.last.0.saturating_sub(index.max(self.after).0)
    }
}

/// A lower bound of the space that the log's entries take. Its first segment may be filled with
/// compacted entries. A store that reports no preallocated space also counts the rest of its last
/// segment, and a spare one.
const fn entry_bytes(room: &DiskSpace) -> u64 {
    let segments = if room.own == 0 { 3 } else { 1 };
    room.log.saturating_sub(room.own).saturating_sub(room.step.saturating_mul(segments))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measure(size: &mut LogSize, base: u64, log: u64) {
        size.compacted(Index(base));
        size.measured(Index(base), &DiskSpace { log, ..DiskSpace::default() }, false);
    }

    #[test]
    fn the_size_includes_the_log_of_earlier_processes() {
        let mut size = LogSize::new(Index(10), Index(20));
        size.add(Index(21), 4096);
        measure(&mut size, 10, 14_096);
        (22..=120).for_each(|index| size.add(Index(index), 4096));
        let after = [15, 20, 117, 120].map(|index| size.after(Index(index)));
        assert_eq!(after, [414_600, 409_600, 3 * 4096, 0]);
        measure(&mut size, 100, 0);
        assert_eq!((size.after(Index(100)), size.samples.len()), (20 * 4096, 3));
    }

    #[test]
    fn large_entries_before_a_hold_do_not_count_once_they_are_compacted() {
        let mut size = LogSize::new(Index(0), Index(20));
        measure(&mut size, 0, 50_000_000);
        // The first measurement after the compaction still includes its entries.
        measure(&mut size, 10, 50_000_000);
        assert_eq!(size.after(Index(10)), 25_000_000);
        measure(&mut size, 10, 200_000);
        assert_eq!(size.after(Index(10)), 200_000);
    }
}
