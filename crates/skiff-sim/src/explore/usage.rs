//! The budget usage of a path.

use super::bounds::{Budget, UNLIMITED};

/// The kinds of event that have a budget.
#[derive(Clone, Copy, Debug)]
pub(super) enum EventKind {
    Commands,
    Reads,
    Timeouts,
    Heartbeats,
    Crashes,
    Disconnects,
    SlowWrites,
    Duplicates,
}

/// The number of kinds.
const KINDS: usize = EventKind::Duplicates as usize + 1;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage([Budget; KINDS]);

impl Usage {
    /// Counts one event against `limit`. Returns `false` if the budget is exhausted. Unlimited
    /// events are not counted, so that their counts do not distinguish states.
    pub(super) const fn spend(&mut self, kind: EventKind, limit: Budget) -> bool {
        let count = &mut self.0[kind as usize];
        if limit == UNLIMITED {
            return true;
        }
        let is_allowed = *count < limit;
        *count += is_allowed as Budget;
        is_allowed
    }

    /// Packs the counts into one number, a byte per kind.
    pub(super) fn fingerprint(&self) -> u64 {
        const { assert!(KINDS <= size_of::<u64>()) };
        self.0.iter().fold(0, |all, count| all << 8 | u64::from(*count))
    }
}
