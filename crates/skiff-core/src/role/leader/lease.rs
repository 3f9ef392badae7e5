//! Computes how long no other leader can be elected (dissertation 6.4.1).
//!
//! A peer's promise starts when an Append arrives, which is after the Append's round began. So it
//! lasts at least from the start of that round, for its length less the clock drift.

use alloc::collections::VecDeque;

use super::Leader;
use crate::{
    local::Local,
    types::{Instant, NodeId, Round},
};

const MILLION: u128 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTracker {
    /// When the recent rounds began, in ascending order.
    rounds: VecDeque<RoundStart>,
    until: Option<Instant>,
    is_forfeited: bool,
}

/// The start of a heartbeat round.
#[derive(Clone, Copy, Debug, Default)]
struct RoundStart {
    /// The round's number.
    round: Round,
    /// When the round began, by the leader's clock.
    at: Instant,
}

impl LeaseTracker {
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until.filter(|_| !self.is_forfeited)
    }

    /// Ends leases for the rest of the term. `TimeoutNow` starts an election that overrides the
    /// promises, and it may arrive at any later time.
    pub(crate) const fn forfeit(&mut self) {
        self.is_forfeited = true;
    }

    pub(super) fn round_began(&mut self, round: Round, local: &Local) {
        if local.leasing.is_none() {
            return;
        }
        let is_old =
            |start: &RoundStart| local.now.since(start.at) > local.config.max_election_timeout;
        while self.rounds.front().is_some_and(is_old) {
            self.rounds.pop_front();
        }
        self.rounds.push_back(RoundStart { round, at: local.now });
    }

    /// An instant at or before the start of `round`.
    fn start_of(&self, round: Round) -> Option<Instant> {
        let later = self.rounds.partition_point(|start| start.round <= round);
        Some(self.rounds.get(later.checked_sub(1)?)?.at)
    }
}

impl Leader {
    /// Extends the lease with a peer's acknowledgement of `round`.
    pub(super) fn extend_lease(&mut self, local: &Local, from: NodeId, round: Round) {
        let (Some(leasing), Some(peer)) = (local.leasing, self.peers.get_mut(&from)) else {
            return;
        };
        let Some(start) = self.lease.start_of(round.min(peer.round_sent)) else { return };
        let length = u128::from(peer.promise) * MILLION / (MILLION + u128::from(leasing.drift_ppm));
        let until = start.after(u64::try_from(length).unwrap_or(0));
        if length > 0 && until > peer.promised_until {
            peer.promised_until = until;
            self.update_lease(local);
        }
    }

    /// The lease lasts while a quorum of the latest membership keeps its promise. The leader's own
    /// has no end, because it loses the lease before it votes.
    pub(super) fn update_lease(&mut self, local: &Local) {
        if local.leasing.is_some() {
            self.lease.until = self.reached(local, Instant(u64::MAX), |peer| peer.promised_until);
        }
    }
}
