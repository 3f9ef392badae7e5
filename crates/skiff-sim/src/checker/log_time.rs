//! Between any two committed entries, the log time advances no further than the fastest clock. A
//! pause of the leader counts for at most `max_election_timeout`, unless its group sleeps.
//!
//! The *log time* is the clock that leaders record in entries. If it ran fast, sessions would
//! expire and timers would fire early. To avoid comparing all pairs of entries, the checker
//! computes each entry's *lead*: its log time minus the fastest clock at its append. The property
//! holds if no lead exceeds the lowest earlier one.

use std::collections::BTreeMap;

use skiff_replica::{
    Index, Instant, Position, Term,
    core::{Entry, Payload, Raft},
};

use crate::failure::{Verdict, must};

/// Clock readings are rounded to nanoseconds, and each leader may add one.
const ROUNDING: i128 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct LogTimes {
    /// For each term, every observed growth of the leader's log, oldest first.
    appended: BTreeMap<Term, Vec<Appended>>,
    /// The lowest lead so far.
    lowest: Lead,
    /// The last entry that was checked. Only the first node to apply an entry counts.
    checked: Index,
    /// For each term, the last event that its leader handled.
    running: BTreeMap<Term, LastEvent>,
}

/// A growth of a leader's log.
#[derive(Debug)]
struct Appended {
    /// The log's new last index.
    last: Index,
    /// The reading of the fastest clock at that moment, in nanoseconds.
    fastest: u64,
}

/// How far an entry's log time is ahead of the fastest clock at its append.
#[derive(Clone, Copy, Debug, Default)]
struct Lead {
    /// Negative if the log time is behind.
    nanos: i128,
    /// The entry's index.
    index: Index,
}

/// The last event that a leader handled.
#[derive(Debug)]
struct LastEvent {
    /// The time of the event, on the leader's clock.
    at: Instant,
    /// The highest log time that the leader could have then, in nanoseconds.
    limit: u64,
    /// The most that the time until the next event may add to `limit`, in nanoseconds.
    gap: u64,
}

impl LogTimes {
    /// A leader's log ends at `last` while the fastest clock shows `fastest`.
    pub(crate) fn leads(&mut self, last: Position, fastest: impl FnOnce() -> u64) {
        let appended = self.appended.entry(last.term).or_default();
        if appended.last().is_none_or(|it| it.last < last.index) {
            appended.push(Appended { last: last.index, fastest: fastest() });
        }
    }

    /// A leader has handled an event at `now` on its own clock. `gap_max` limits the next gap.
    pub(crate) fn runs(&mut self, raft: &Raft, now: Instant, gap_max: u64) -> Verdict {
        let time = raft.last_time().0;
        let first = LastEvent { at: now, limit: time, gap: 0 };
        let LastEvent { at, limit, gap } = self.running.entry(raft.term()).or_insert(first);
        // The limit grows by the time since the leader's last event, up to that event's `gap_max`.
        *limit += now.since(*at).min(*gap);
        *at = now;
        *gap = gap_max;
        must(time <= *limit, || {
            format!("a leader counted {} ns too much of a pause", time - *limit)
        })
    }

    /// An entry is applied.
    pub(crate) fn applied(&mut self, entry: &Entry) -> Verdict {
        if entry.index <= self.checked {
            return Ok(());
        }
        self.checked = entry.index;
        // There is no record if the leader crashed in the step that appended the entry.
        let Some(fastest) = self.appended_at(entry.position()) else { return Ok(()) };
        let lead = i128::from(entry.time.0) - i128::from(fastest);
        let Lead { nanos: lowest, index: since } = self.lowest;
        // Other entries may carry an earlier time than that of their append.
        if lead < lowest && matches!(entry.payload, Payload::Command(_) | Payload::Session(_)) {
            self.lowest = Lead { nanos: lead, index: entry.index };
        }
        must(lead <= lowest + ROUNDING, || {
            format!(
                "from entry {since} to entry {}, the log time advanced {} ns more than any clock",
                entry.index,
                lead - lowest
            )
        })
    }

    /// The reading of the fastest clock when the leader was first seen with this entry.
    fn appended_at(&self, at: Position) -> Option<u64> {
        let appended = self.appended.get(&at.term)?;
        Some(appended.get(appended.partition_point(|it| it.last < at.index))?.fastest)
    }
}
