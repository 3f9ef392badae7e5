//! Paces the transfers of a leader that can serve, but is not the preferred one.
//!
//! Priorities play no part in elections, so they cannot delay one. A leader transfers leadership
//! once a voter with a higher priority has been fit to lead for a while.

use std::collections::BTreeMap;

use skiff_core::{Index, Instant, NodeId, Raft};

use super::successor::{self, Reason};
use crate::context::Context;

/// How long a voter must stay eligible, in multiples of `max_election_timeout`.
const STABLE_TIMEOUTS: u64 = 3;

/// That time doubles with each transfer that did not last, at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// A transfer has lasted if its target leads after this many times `max_election_timeout`. A target
/// with a slow disk steps down sooner.
const LASTING_TIMEOUTS: u64 = 20;

/// This node's recent transfers to one process.
///
/// The count applies only while the target's boot counter is `boot`, so a restart ends the backoff.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    boot: u64,
    count: u32,
    latest_at: Instant,
}

/// The voter that should lead instead of this node.
#[derive(Clone, Copy, Debug)]
struct Preferred {
    /// The voter's ID.
    id: NodeId,
    /// Since when every check has chosen this voter.
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The choice of the last check, until a transfer is attempted.
    candidate: Option<Preferred>,
    /// The leader's last index at the previous check. A voter without it is lagging.
    previous_last: Index,
    attempts: BTreeMap<NodeId, Attempts>,
}

impl Placement {
    /// Returns the target of a transfer by priority, if one is due. Called once per hello interval.
    pub(super) fn check(&mut self, raft: &Raft, cx: &Context) -> Option<NodeId> {
        let now = cx.local.now;
        let timeout = cx.local.timeouts.election;
        self.attempts.retain(|to, one| {
            let has_lasted = raft.leader() == Some(*to)
                && now.since(one.latest_at) / LASTING_TIMEOUTS >= timeout;
            !has_lasted && raft.membership().contains(*to)
        });
        let reason = Reason::Priority { own: cx.local.settings.priority, last: self.previous_last };
        let best = successor::choose(&successor::candidates(raft, cx), reason).map(|best| best.id);
        let best = best.filter(|_| !raft.holds_proposals() && !raft.membership().is_joint());
        self.previous_last = raft.last().index;
        // The wait continues only while the same voter stays the best one.
        self.candidate = best.map(|id| {
            self.candidate.filter(|one| one.id == id).unwrap_or(Preferred { id, since: now })
        });
        let Preferred { id: to, since } = self.candidate?;
        (now.since(since) >= self.delay(to, cx)).then_some(to)
    }

    /// When the preferred voter of the last check will have been eligible for long enough.
    pub(super) fn due_at(&self, cx: &Context) -> Option<Instant> {
        self.candidate.map(|one| one.since.after(self.delay(one.id, cx)))
    }

    pub(super) fn record_attempt(&mut self, to: NodeId, cx: &Context) {
        let count = DOUBLINGS_MAX.min(self.attempts_at(to, cx).map_or(0, |one| one.count) + 1);
        self.attempts.insert(to, Attempts { boot: boot(to, cx), count, latest_at: cx.local.now });
        self.candidate = None;
    }

    /// Whether a recent transfer to this voter did not last.
    pub(super) fn is_backing_off(&self, to: NodeId, cx: &Context) -> bool {
        self.attempts_at(to, cx)
            .is_some_and(|one| cx.local.now.since(one.latest_at) < self.delay(to, cx))
    }

    fn delay(&self, to: NodeId, cx: &Context) -> u64 {
        let failures = self.attempts_at(to, cx).map_or(0, |one| one.count);
        cx.local.timeouts.election.saturating_mul(STABLE_TIMEOUTS << failures)
    }

    fn attempts_at(&self, to: NodeId, cx: &Context) -> Option<Attempts> {
        self.attempts.get(&to).copied().filter(|one| one.boot == boot(to, cx))
    }
}

fn boot(node: NodeId, cx: &Context) -> u64 {
    cx.links().seen(node).map_or(0, |seen| seen.boot)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::context;

    #[test]
    fn each_voter_has_its_own_backoff() {
        let cx = context();
        let mut placement = Placement::default();
        placement.record_attempt(NodeId(2), &cx);
        placement.record_attempt(NodeId(3), &cx);
        assert_eq!(
            [2, 3, 4].map(|id| placement.is_backing_off(NodeId(id), &cx)),
            [true, true, false]
        );
    }
}
