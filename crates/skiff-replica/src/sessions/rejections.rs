//! The replicated record of the commands that the state machine has rejected.
//!
//! The record is a running hash of those commands' indexes. It is stored with the sessions, so it
//! follows the state through restarts and snapshots. Once two members differ on one command, their
//! hashes differ at every later index.
//!
//! Members are rarely at the same index, so the record also keeps earlier values, each with the
//! range of entries for which it held. It has all recent values, and before those the values at
//! which a second of log time ended. Those seconds end at the same entries on all members, so their
//! records overlap even if they reject thousands of commands in each second.
//!
//! For example, a record that starts at entry 1 and rejects 5 and 9 has three values: for entries 1
//! to 4, for 5 to 8, and from 9 on. A member that has accepted 9 still has the second value there.

use std::collections::VecDeque;

use bytes::{Buf, BufMut};
use skiff_core::{Index, LogTime};
use skiff_transport::HashRange;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The payload of the `session` entry at which all members start a new record. The tag continues
/// those of the environment entries.
pub const RESTART_REJECTIONS: &[u8] = &[9];

/// The most values in a record, and the number of newest ones among which none is omitted.
const KEPT: usize = 48;
const RECENT: usize = 16;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejections {
    /// The entry after which commands count. Only records with the same start are comparable.
    since: Index,
    /// The values at the ends of seconds, in log order.
    old: Vec<Value>,
    /// The values between those and the current one. They are apart, so that adding one moves none.
    recent: VecDeque<Value>,
    /// Its range has no end yet.
    current: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Value {
    range: HashRange,
    /// The second of log time in which the range began, from 1. It is 0 for the initial value,
    /// which is therefore never taken for one of many in a second.
    second: u64,
}

impl Rejections {
    /// A cluster that is created at this level has a record from its first entry on.
    pub(crate) const FEATURE_LEVEL: u32 = 7;

    pub(crate) const fn starting_after(since: Index) -> Self {
        let range = HashRange { first: since, last: since, hash: since.0 };
        Self {
            since,
            old: Vec::new(),
            recent: VecDeque::new(),
            current: Value { range, second: 0 },
        }
    }

    pub(crate) const fn since(&self) -> Index {
        self.since
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.current.range.hash
    }

    /// Adds a rejected command, unless it precedes the record's start.
    pub(crate) fn add(&mut self, index: Index, time: LogTime) {
        if index <= self.current.range.first {
            return;
        }
        self.current.range.last = index.prev();
        self.recent.push_back(self.current);
        let hash = xxh3_64_with_seed(&index.0.to_le_bytes(), self.hash());
        let range = HashRange { first: index, last: index, hash };
        self.current = Value { range, second: time.0 / NANOS_PER_SECOND + 1 };

        // The oldest recent value is kept only if it is the last of its second.
        if self.recent.len() == RECENT
            && let Some(aged) = self.recent.pop_front()
            && aged.second != self.recent[0].second
        {
            self.old.push(aged);
            if self.old.len() + RECENT > KEPT {
                self.old.remove(0);
            }
        }
    }

    fn earlier(&self) -> impl Iterator<Item = &Value> {
        self.old.iter().chain(&self.recent)
    }

    /// The kept values, for a state machine that has `applied` this entry.
    pub(crate) fn ranges(&self, applied: Index) -> Vec<HashRange> {
        let current = HashRange { last: applied, ..self.current.range };
        self.earlier().map(|value| value.range).chain([current]).collect()
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.since.0);
        out.put_u64_le(self.earlier().count() as u64);
        for Value { range, second } in self.earlier().chain([&self.current]) {
            for number in [range.first.0, range.last.0, range.hash, *second] {
                out.put_u64_le(number);
            }
        }
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let mut number = || from.try_get_u64_le().ok();
        let since = Index(number()?);
        let count = number().filter(|count| *count < KEPT as u64)?;
        let mut value = || {
            let range =
                HashRange { first: Index(number()?), last: Index(number()?), hash: number()? };
            Some(Value { range, second: number()? })
        };
        let mut old: Vec<_> = (0..count).map(|_| value()).collect::<Option<_>>()?;
        let recent = old.split_off(old.len().saturating_sub(RECENT - 1)).into();
        Some(Self { since, old, recent, current: value()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Sessions;

    /// Rejects every `step`th entry of a log that has 1,000 entries in each second.
    fn record(step: usize, applied: u64) -> Rejections {
        let mut record = Rejections::starting_after(Index(1));
        for index in (2..=applied).step_by(step) {
            record.add(Index(index), LogTime(index * 1_000_000));
        }
        record
    }

    #[test]
    fn busy_records_stay_small_and_share_the_end_of_each_second() {
        for (step, applied) in [(1, 100_500), (7, 120_123)] {
            let ranges = record(step, applied).ranges(Index(applied));
            assert_eq!(ranges.len(), KEPT);
            assert!(ranges.iter().any(|it| (it.first.0..=it.last.0).contains(&99_999)));
        }
    }

    #[test]
    fn the_session_table_stores_the_record_outside_its_digest() {
        let mut table = Sessions::default();
        table.set_rejections(Some(record(3, 60_000)));
        let bytes = table.encode();
        assert_eq!(Sessions::decode(&bytes).as_ref(), Ok(&table));
        assert!((1..bytes.len()).all(|end| Sessions::decode(&bytes[..end]).is_err()));
        assert_eq!(table.digest(1), Sessions::default().digest(1));
    }

    #[test]
    fn the_hash_is_stable_because_releases_compare_it() {
        assert_eq!(record(3, 10).hash(), 1_919_702_683_183_392_562);
    }
}
