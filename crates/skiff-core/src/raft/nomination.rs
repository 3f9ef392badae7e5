//! Lets a driver choose the leader's successor, and delay promotions. The core knows only the
//! members' logs, whereas a driver may know their state machines and priorities.

use alloc::collections::BTreeSet;

use crate::{
    error::TransferFailure,
    local::DOUBLINGS_MAX,
    progress::PeerStatus,
    raft::Raft,
    role::Role,
    types::{Instant, NodeId},
};

impl Raft {
    /// Makes a removed or demoted leader wait for its [nominee](Self::nominate), for at most
    /// `max_election_timeout`. Otherwise it takes the first voter that holds its whole log.
    pub const fn enable_nominations(&mut self) {
        self.local.awaits_nominee = true;
    }

    /// Lets this node promote only these learners, or with `None` any.
    pub fn restrict_promotions(&mut self, learners: Option<BTreeSet<NodeId>>) {
        self.local.promotable = learners;
    }

    /// Lets only these learners take a voter's place. Until the first call, any learner may.
    pub fn restrict_replacements(&mut self, learners: BTreeSet<NodeId>) {
        self.local.may_replace = Some(learners);
    }

    /// Keeps this node, while it leads, from promoting the learner that replaces it.
    pub const fn defer_own_replacement(&mut self, is_deferred: bool) {
        self.local.defers_own_replacement = is_deferred;
    }

    /// Whether this leader could promote the learner that replaces it.
    #[must_use]
    pub fn is_own_replacement_due(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.is_own_replacement_due(&self.local))
    }

    /// On a leader, the other voters that respond and can catch up without a snapshot.
    pub fn possible_successors(&self) -> impl Iterator<Item = (NodeId, PeerStatus)> {
        let leader = if let Role::Leader(leader) = &self.role { Some(leader) } else { None };
        let voters = leader.into_iter().flat_map(|leader| leader.possible_successors(&self.local));
        voters.map(|(id, progress)| (*id, progress.status()))
    }

    /// Whether this leader is about to transfer leadership by itself: it is no longer a voter, or
    /// its disk will soon count as failing.
    #[must_use]
    pub fn needs_nominee(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.changes.leaving.is_some() || leader.has_lagging_disk(&self.local)
    }

    /// Whether this leader's disk has stayed far slower than those of a quorum.
    #[must_use]
    pub fn has_slow_disk(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.disk_speed.is_slow(self.local.now))
    }

    /// Whether this leader's entries keep getting lost on their way to every quorum, while the other
    /// voters could elect a leader among themselves. A driver whose own queue drops entries under
    /// load passes `false` for `counts_gaps`, so that only closed connections count as losses.
    #[must_use]
    pub fn cannot_replicate(&self, counts_gaps: bool) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.cannot_replicate(&self.local, counts_gaps)
    }

    /// Makes a leader a follower that lets the other voters campaign first. It has the longest log,
    /// and would otherwise be as likely as they are to win the next election.
    pub fn stand_aside(&mut self, now: Instant) {
        if self.is_leader() {
            self.local.timeout_doublings = DOUBLINGS_MAX;
            self.resign(now);
        }
    }

    /// On a leader, the longest round trip to a voter that responds, in nanoseconds. Zero if none is
    /// known.
    #[must_use]
    pub fn round_trip(&self) -> u64 {
        let Role::Leader(leader) = &self.role else { return 0 };
        leader.round_trip(&self.local, |id| self.local.membership().is_voter(id))
    }

    /// Names the voter that this leader prefers, in this term, for a transfer without a target.
    pub fn nominate(&mut self, now: Instant, node: NodeId) {
        self.advance(now, |raft| {
            if let Role::Leader(leader) = &mut raft.role {
                leader.nominee = Some(node);
                leader.advance_changes(&mut raft.local);
            }
        });
    }

    /// Ends this leader's transfer with [`TransferFailure::Silent`], because its target has gone.
    /// A `TimeoutNow` in flight may still depose the leader.
    pub fn abort_transfer(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(transfer) = leader.transfer.take()
        {
            transfer.end(&mut self.local, Err(TransferFailure::Silent));
        }
    }
}
