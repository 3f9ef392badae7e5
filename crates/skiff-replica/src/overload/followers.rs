//! Lets the followers of an overloaded leader catch up.
//!
//! # The problem
//!
//! A leader that sheds load keeps its quorum fully busy. A follower that is no faster then never makes
//! up for a delay, and TCP shares a full link unevenly. The follower drifts seconds behind, and its
//! linearizable reads time out.
//!
//! # The design
//!
//! While it sheds load, the leader *polls* the voters for their applied indexes, and notes its own. A
//! voter's *lag* is the age of the oldest note that it has not reached. The leader *pauses*, that is it
//! admits no further command, while a voter lags.
//!
//! A voter that is really slower must not set the cluster's speed. So the pauses have a budget, which
//! refills slowly. Such a voter soon lacks even the oldest note, and is then ignored.
//!
//! # An example
//!
//! The leader noted index 50 at 0 ms, and 51 at 125 ms. At 500 ms a voter reports index 50, so it lags by
//! 375 ms. The leader pauses until the voter reports an index of the last 300 ms.

use std::collections::{BTreeMap, VecDeque};

use skiff_core::{Index, Instant, NodeId};

use super::{CALM_WAIT, SHORT_WAIT};
use crate::local::{MILLISECOND, SECOND};

const POLL_INTERVAL: u64 = 125 * MILLISECOND;
/// The leader pauses for a voter that lags by more than this and a round trip.
const LAG_MAX: u64 = 300 * MILLISECOND;
/// The lifetime of a note.
const HORIZON: u64 = 5 * SECOND;
/// A voter that has stopped answering no longer counts after this time.
const REPORT_LIFETIME: u64 = 4 * POLL_INTERVAL;
/// The longest time for which pauses may leave the leader's queues empty. The time between pauses
/// refills it at one part in `REFILL_DIVISOR`.
const PAUSE_BUDGET: u64 = SECOND;
const REFILL_DIVISOR: u64 = 6;

#[derive(Debug, Default)]
pub(super) struct Followers {
    /// The leader's applied index at each poll, oldest first.
    notes: VecDeque<Note>,
    /// When each voter whose last report showed a lag sent that report.
    lagging: BTreeMap<NodeId, Instant>,
    paused_at: Option<Instant>,
    /// The part of the budget that is used.
    spent: u64,
    observed_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    applied: Index,
    at: Instant,
}

impl Followers {
    pub(super) fn is_pausing(&self, now: Instant) -> bool {
        // A leader that has slept has observed nothing.
        self.paused_at.is_some() && now.since(self.observed_at) < REPORT_LIFETIME
    }

    /// Called after every step while the leader sheds load, with the wait in its queues. Returns whether
    /// it must poll the voters.
    pub(super) fn observe(&mut self, applied: Index, backlog: u64, now: Instant) -> bool {
        self.charge(backlog, now);
        self.lagging.retain(|_, at| now.since(*at) < REPORT_LIFETIME);
        // Many short pauses would keep the queues too short to use the capacity.
        let reserve = if self.paused_at.is_some() { 0 } else { LAG_MAX };
        let pauses = !self.lagging.is_empty() && self.spent + reserve < PAUSE_BUDGET;
        self.paused_at = pauses.then(|| self.paused_at.unwrap_or(now));

        let is_due = self.notes.back().is_none_or(|note| now.since(note.at) >= POLL_INTERVAL);
        if is_due {
            self.notes.retain(|note| now.since(note.at) < HORIZON);
            self.notes.push_back(Note { applied, at: now });
        }
        is_due
    }

    fn charge(&mut self, backlog: u64, now: Instant) {
        let elapsed = now.since(self.observed_at);
        self.observed_at = now;
        let Some(paused_at) = self.paused_at else {
            self.spent = self.spent.saturating_sub(elapsed / REFILL_DIVISOR);
            return;
        };
        // A pause costs nothing while the backlog drains. A short one that remains after that comes from
        // exempt commands, and would not have kept the others out.
        let has_drained = backlog <= SHORT_WAIT && now.since(paused_at) > SHORT_WAIT;
        if backlog <= CALM_WAIT || has_drained {
            self.spent = PAUSE_BUDGET.min(self.spent.saturating_add(elapsed));
        }
    }

    pub(super) fn reported(
        &mut self,
        voter: NodeId,
        applied: Index,
        round_trip: u64,
        now: Instant,
    ) {
        let reached = self.notes.partition_point(|note| note.applied <= applied);
        let lag = self.notes.get(reached).map_or(0, |note| now.since(note.at));
        // A voter that is behind even the oldest note is catching up, and no pause would suffice.
        if reached > 0 && lag > LAG_MAX.saturating_add(round_trip) {
            self.lagging.insert(voter, now);
        } else {
            self.lagging.remove(&voter);
        }
    }
}
