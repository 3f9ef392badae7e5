//! Decides when time makes a comparison of digests due.
//!
//! A comparison is *needed* once the log has changed, or a member has loaded its state at a start or
//! from a snapshot. The leader appends the digest entry a few seconds later, but rests after each
//! digest for a multiple of the time that the slowest member took.
//!
//! For example, a digest of 1 ms is compared every 5 s while commands arrive, and once more after
//! the last command. A digest of 1 s is compared every 125 s.
//!
//! The schedule has no timer. A sleeping group is therefore compared when it next wakes.

use skiff_core::{Entry, Index, Instant, Payload, Position};
use skiff_transport::Profile;

use crate::{
    local::{Local, MILLISECOND, SECOND},
    sessions::HoldChange,
    types::GENESIS,
};

/// The least time from the need for a comparison to its entry.
const DELAY: u64 = 5 * SECOND;
/// This gives digests 0.8% of a core, and leaves the rest of 1% to their entries and messages.
const REST_FACTOR: u64 = 125;
/// The assumed cost of a comparison's entry and messages.
const OVERHEAD: u64 = MILLISECOND;

#[derive(Debug)]
pub(super) struct DigestSchedule {
    /// The end of the log when this node loaded its state, until a later digest entry is applied.
    loaded: Option<Position>,
    /// The last digest entry that was submitted to the state machine.
    last_entry: Position,
    /// Whether the state or the membership may have changed since that entry.
    has_changed: bool,
    needed_since: Option<Instant>,
    running: Option<Running>,
    /// When the last digest was complete, and how long it took.
    finished_at: Instant,
    cost: u64,
    /// The groups that share the core; 1 on a standalone node.
    groups: u64,
}

/// A digest that the state machine was asked for.
#[derive(Clone, Copy, Debug)]
struct Running {
    index: Index,
    /// When the state machine finished the last entries before it, or else when it was requested.
    since: Instant,
}

impl DigestSchedule {
    /// `last` is the end of the log with which the member starts.
    pub(super) fn new(last: Position) -> Self {
        Self {
            loaded: (last.index > GENESIS.index).then_some(last),
            last_entry: Position::ZERO,
            has_changed: false,
            needed_since: None,
            running: None,
            finished_at: Instant(0),
            cost: 0,
            groups: 1,
        }
    }

    /// The time that the last digest took, or that the current one has taken if that is longer.
    pub(super) fn cost(&self, applied: Index, now: Instant) -> u64 {
        let begun = self.running.filter(|running| running.index <= applied);
        self.cost.max(begun.map_or(0, |running| now.since(running.since)))
    }

    pub(super) const fn loaded(&self) -> Option<Position> {
        self.loaded
    }

    pub(super) fn snapshot_installed(&mut self, position: Position) {
        self.loaded = Some(position);
    }

    pub(super) fn set_groups(&mut self, groups: u64) {
        self.groups = groups.max(1);
    }

    pub(super) fn submitted(&mut self, entries: &[Entry]) {
        // A digest entry always ends its batch.
        if let Some(last) = entries.last().filter(|last| last.payload == Payload::Digest) {
            self.last_entry = last.position();
            self.has_changed = false;
            self.needed_since = None;
            self.loaded = self.loaded.filter(|loaded| loaded.is_as_up_to_date_as(last.position()));
        } else if !self.has_changed {
            self.has_changed = entries.iter().any(is_change);
        }
    }

    pub(super) const fn digest_requested(&mut self, index: Index, now: Instant) {
        self.running = Some(Running { index, since: now });
    }

    /// The wait behind earlier entries, such as a long migration, is no part of a digest's cost.
    pub(super) fn applied(&mut self, index: Index, now: Instant) {
        if let Some(running) = self.running.as_mut().filter(|running| index <= running.index) {
            running.since = now;
        }
    }

    /// Whether the time of the next call of [`applied`](Self::applied) matters.
    pub(super) fn awaits_apply(&self, applied: Index) -> bool {
        self.running.is_some_and(|running| applied < running.index)
    }

    pub(super) fn digest_finished(&mut self, index: Index, is_ok: bool, now: Instant) {
        if let Some(running) = self.running.take_if(|running| running.index == index) {
            let took = now.since(running.since);
            // An early failure does not show that digests have become cheap.
            self.cost = if is_ok { took } else { took.max(self.cost) };
            self.finished_at = now;
        }
    }

    /// Whether the leader should append a digest entry, given the connected members' profiles.
    pub(super) fn is_due(&mut self, peers: &[Profile], local: &Local) -> bool {
        let mut loaded = peers.iter().filter_map(|peer| peer.compare_after).chain(self.loaded);
        if !self.has_changed && !loaded.any(|at| at.is_as_up_to_date_as(self.last_entry)) {
            return false;
        }
        let factor = REST_FACTOR.saturating_mul(self.groups);
        // The restart of a host concerns all its groups at once, so the nonce spreads them.
        let spread = OVERHEAD.saturating_mul(factor);
        let delay = DELAY.max(spread.saturating_add(local.settings.nonce % spread));
        let cost = peers.iter().map(|peer| peer.digest_cost).fold(self.cost, u64::max);
        let needed_since = *self.needed_since.get_or_insert(local.now);
        self.running.is_none()
            && local.now.since(needed_since) >= delay
            && local.now.since(self.finished_at) >= cost.saturating_mul(factor)
    }
}

fn is_change(entry: &Entry) -> bool {
    match &entry.payload {
        Payload::Noop | Payload::Secret(_) => false,
        // A feed's consumer moves its hold past each digest entry, so the two would never end.
        Payload::Session(bytes) => HoldChange::decode(bytes).is_none(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::context;

    /// The seconds after a digest of `cost` until the next is due, with a peer that asks for one.
    fn rest(cost: u64, peer_cost: u64, groups: u64) -> u64 {
        let mut peer = Profile::default();
        peer.compare_after = Some(GENESIS);
        peer.digest_cost = peer_cost;
        let mut local = context().local;
        let mut schedule = DigestSchedule::new(GENESIS);
        schedule.set_groups(groups);
        schedule.digest_requested(Index(9), Instant(0));
        let began = Instant(60 * SECOND);
        schedule.applied(Index(9), began);
        // A deferred digest runs beside later entries.
        schedule.applied(Index(10), began.after(cost));
        schedule.digest_finished(Index(9), true, began.after(cost));
        let is_due = |seconds: &u64| {
            local.now = began.after(cost + seconds * SECOND);
            schedule.is_due(&[peer], &local)
        };
        (0..100_000).find(is_due).unwrap()
    }

    #[test]
    fn digests_take_under_a_percent_of_the_time_on_each_node_or_host() {
        assert_eq!(rest(MILLISECOND, 0, 1), 5);
        assert_eq!(rest(SECOND, 0, 1), 125);
        assert_eq!(rest(MILLISECOND, SECOND, 1), 125);
        assert_eq!(rest(SECOND, 0, 10), 1_250);
        assert!((125..=250).contains(&rest(0, 0, 1_000)));
    }
}
