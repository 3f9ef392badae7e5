//! Tracks how recently the state machine was known to be current, for bounded-staleness reads.
//!
//! The node runs a linearizable read of its own. Once that completes, the state machine has every
//! command acknowledged before the read began. Only this node's clock is involved, so neither
//! message delays nor the other clocks can break the bound.
//!
//! The replicas of a group skip the periodic read so that they can sleep, and confirm that they are
//! current only when a bounded-staleness read needs it.

use skiff_core::{self as core, Instant, Token};

use super::Member;

/// The token of the node's own read.
pub(crate) const REFRESH: Token = Token(u64::MAX);

#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// When the latest completed read began.
    current_at: Option<Instant>,
    /// When the read in flight began.
    began_at: Option<Instant>,
}

impl Member {
    /// The state machine has every command that was acknowledged before this instant.
    pub(crate) const fn current_at(&self) -> Option<Instant> {
        self.freshness.current_at
    }

    pub(crate) fn is_current_within(&self, nanos: u64, now: Instant) -> bool {
        self.current_at().is_some_and(|at| now.since(at) < nanos)
    }

    /// Starts a read, unless one is in flight or no leader is known.
    pub(crate) fn refresh(&mut self, now: Instant) {
        if self.freshness.began_at.is_none() && self.raft.leader().is_some() {
            self.freshness.began_at = Some(now);
            self.raft.step(now, core::Input::Read { token: REFRESH });
        }
    }

    pub(crate) const fn refresh_completed(&mut self) {
        self.freshness.current_at = self.freshness.began_at.take();
    }

    pub(crate) const fn refresh_failed(&mut self) {
        self.freshness.began_at = None;
    }
}
