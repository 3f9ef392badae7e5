//! Finds out whether the leader's disk stays far slower than those of a quorum.
//!
//! The leader answers a command only once its own disk has the entry, so that disk sets every
//! client's latency although the followers commit without it. Another leader would be quicker.
//!
//! The leader times one entry after another, from its append to its commit and to its local
//! durability. For example, an entry that is committed after 4 ms and durable after 500 ms counts as
//! *outrun*. With equal disks no entry does: the local write waits for at most one other, and so takes
//! at most twice as long as a follower's.

use crate::{
    local::Local,
    types::{Index, Instant},
};

/// An entry is outrun if it takes this many times as long to become durable as to be committed.
const FACTOR: u64 = 3;
/// A smaller gain, in nanoseconds, is not worth a change of leader.
const GAIN_MIN: u64 = 25_000_000;
/// The disk is slow once this many entries in a row were outrun, over at least this many nanoseconds.
/// A single stall, however long, is one entry.
const SLOW_ENTRIES: u32 = 5;
const SLOW_TIME: u64 = 3_000_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct DiskSpeed {
    /// The end of the log at the last observation.
    last: Index,
    sample: Option<Sample>,
    streak: Option<Streak>,
}

/// The entry that is being timed.
#[derive(Clone, Copy, Debug)]
struct Sample {
    index: Index,
    appended_at: Instant,
    committed_at: Option<Instant>,
}

/// Consecutive samples that were outrun.
#[derive(Clone, Copy, Debug)]
struct Streak {
    entries: u32,
    began_at: Instant,
    ended_at: Instant,
}

impl DiskSpeed {
    /// Called with each poll, and so right after each append, commit and write.
    pub(super) fn observe(&mut self, local: &Local) {
        if let Some(sample) = self.sample.take_if(|sample| sample.index <= local.log.durable) {
            self.record(sample, local);
        }
        let index = local.log.last.index;
        match &mut self.sample {
            Some(sample) if sample.index <= local.log.committed => {
                sample.committed_at.get_or_insert(local.now);
            }
            None if index > self.last => {
                self.sample = Some(Sample { index, appended_at: local.now, committed_at: None });
            }
            _ => {}
        }
        self.last = index;
    }

    fn record(&mut self, sample: Sample, local: &Local) {
        let Sample { appended_at, committed_at, .. } = sample;
        let now = local.now;
        let is_outrun = committed_at.is_some_and(|at| {
            now.since(appended_at) / FACTOR >= at.since(appended_at) && now.since(at) >= GAIN_MIN
        });
        let new = Streak { entries: 0, began_at: appended_at, ended_at: now };
        let Streak { entries, began_at, .. } = self.streak.unwrap_or(new);
        let longer = Streak { entries: entries.saturating_add(1), began_at, ended_at: now };
        self.streak = is_outrun.then_some(longer);
    }

    /// Whether the disk is slow. That ends when the log has been idle for a while, so that an idle
    /// group can sleep.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.streak.is_some_and(|Streak { entries, began_at, ended_at }| {
            entries >= SLOW_ENTRIES
                && ended_at.since(began_at) >= SLOW_TIME
                && now.since(ended_at) < SLOW_TIME
        })
    }
}
