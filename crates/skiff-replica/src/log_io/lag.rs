//! Records when the log grew and by how much, to measure replication lag in bytes and in time
//! without reading entries.

use std::collections::VecDeque;

use skiff_core::{Index, Instant, Run, Write};

/// Beyond this many steps, neighbouring steps are merged.
const STEPS: usize = 4096;

/// The log's growth since the node started.
#[derive(Debug)]
pub(crate) struct Growth {
    /// The last index whose write was not recorded.
    start: Index,
    steps: VecDeque<Step>,
}

/// One write, or several merged ones.
#[derive(Clone, Copy, Debug)]
struct Step {
    last: Index,
    /// The total size of all recorded entries up to and including `last`.
    bytes: u64,
    /// The time of the step's first write.
    at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lag {
    pub(crate) bytes: u64,
    /// When the follower's first missing entry was written.
    pub(crate) since: Option<Instant>,
}

impl Growth {
    pub(super) const fn new(last: Index) -> Self {
        Self { start: last, steps: VecDeque::new() }
    }

    pub(super) fn record(&mut self, write: &Write, entries: &Run, now: Instant) {
        if let Some(after) = write.begin_after {
            *self = Self::new(after.index);
        }
        if let Some(from) = write.truncate_from {
            self.truncate(from);
        }
        let Some(last) = entries.last() else { return };
        let bytes = entries.size();
        let before = self.steps.back().map_or(0, |step| step.bytes);
        self.steps.push_back(Step { last: last.index, bytes: before + bytes as u64, at: now });
        if self.steps.len() > STEPS {
            self.merge_pairs();
        }
    }

    /// The lag of a follower with this match index. `None` if it lacks entries from before this
    /// node started.
    pub(crate) fn lag(&self, matched: Index) -> Option<Lag> {
        if matched < self.start {
            return None;
        }
        let next = self.steps.partition_point(|step| step.last <= matched);
        let all = self.steps.back().map_or(0, |step| step.bytes);
        let has = next.checked_sub(1).and_then(|at| self.steps.get(at)).map_or(0, |s| s.bytes);
        let since = self.steps.get(next).map(|step| step.at);
        Some(Lag { bytes: all - has, since })
    }

    fn truncate(&mut self, from: Index) {
        self.start = self.start.min(from.prev());
        while let Some(step) = self.steps.back().copied().filter(|step| step.last >= from) {
            self.steps.pop_back();
            let before = self.steps.back().map_or(self.start, |step| step.last);
            if before < from.prev() {
                // Part of the step remains. Its size is unknown, so all of it counts.
                self.steps.push_back(Step { last: from.prev(), ..step });
                return;
            }
        }
    }

    fn merge_pairs(&mut self) {
        let pairs = self.steps.make_contiguous().chunks(2);
        let one = |pair: &[Step]| Some(Step { at: pair.first()?.at, ..*pair.last()? });
        self.steps = pairs.filter_map(one).collect();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skiff_core::{Entry, LogTime, Payload, Position, Term};

    use super::*;

    fn record(growth: &mut Growth, write: &Write, now: Instant) {
        growth.record(write, &write.entries.clone().into(), now);
    }

    fn write(indices: std::ops::RangeInclusive<u64>) -> Write {
        let entries = indices.map(|index| Entry {
            index: Index(index),
            term: Term(1),
            time: LogTime(0),
            payload: Payload::Command(Bytes::from_static(b"command")),
        });
        Write { entries: entries.collect(), ..Write::default() }
    }

    fn size() -> u64 {
        write(1..=1).entries[0].size() as u64
    }

    fn behind(bytes: u64, since: impl Into<Option<u64>>) -> Option<Lag> {
        Some(Lag { bytes: bytes * size(), since: since.into().map(Instant) })
    }

    #[test]
    fn lag_reports_bytes_and_time_of_missing_entries() {
        let mut growth = Growth::new(Index(10));
        assert_eq!(growth.lag(Index(10)), behind(0, None));
        record(&mut growth, &write(11..=12), Instant(5));
        record(&mut growth, &write(13..=13), Instant(7));
        record(&mut growth, &Write::default(), Instant(8));
        assert_eq!(growth.lag(Index(9)), None, "what came before is not known");
        assert_eq!(growth.lag(Index(10)), behind(3, 5));
        assert_eq!(growth.lag(Index(11)), behind(3, 5), "a step is one");
        assert_eq!(growth.lag(Index(12)), behind(1, 7));
        assert_eq!(growth.lag(Index(13)), behind(0, None));
    }

    #[test]
    fn lag_excludes_truncated_entries() {
        let mut growth = Growth::new(Index(0));
        record(&mut growth, &write(1..=2), Instant(1));
        record(&mut growth, &write(3..=4), Instant(2));
        let again = Write { truncate_from: Some(Index(3)), ..write(3..=3) };
        record(&mut growth, &again, Instant(9));
        assert_eq!(growth.lag(Index(2)), behind(1, 9));
        assert_eq!(growth.lag(Index(3)), behind(0, None));
        record(
            &mut growth,
            &Write { truncate_from: Some(Index(2)), ..Write::default() },
            Instant(10),
        );
        assert_eq!(growth.lag(Index(1)), behind(0, None));
        let older = Write { truncate_from: Some(Index(1)), ..write(1..=1) };
        record(&mut growth, &older, Instant(11));
        assert_eq!(growth.lag(Index(0)), behind(1, 11));
        let base = Position { term: Term(1), index: Index(100) };
        record(&mut growth, &Write { begin_after: Some(base), ..write(101..=101) }, Instant(12));
        assert_eq!((growth.lag(Index(99)), growth.lag(Index(100))), (None, behind(1, 12)));
    }

    #[test]
    fn lag_history_is_bounded_and_loses_only_resolution() {
        let mut growth = Growth::new(Index(0));
        let all = 3 * STEPS as u64;
        for index in 1..=all {
            record(&mut growth, &write(index..=index), Instant(index));
            assert!(growth.steps.len() <= STEPS);
        }
        assert_eq!(growth.lag(Index(0)), behind(all, 1));
        assert_eq!(growth.lag(Index(all - 1)), behind(1, all));
        assert_eq!(growth.lag(Index(all)), behind(0, None));
        let half = growth.lag(Index(all / 2)).unwrap().bytes / size();
        assert!(half >= all / 2 && half <= all / 2 + 8, "{half}");
    }
}
