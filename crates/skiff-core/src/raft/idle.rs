//! Lets a driver stop the timers of an idle node. That proves nothing: it begins no round, renews no
//! promise and extends no lease.

use crate::{
    raft::Raft,
    role::Role,
    types::{Instant, NodeId, Round},
};

impl Raft {
    /// The latest heartbeat round that this leader has begun or this follower has received.
    #[must_use]
    pub fn round(&self) -> Round {
        match &self.role {
            Role::Leader(leader) => leader.round,
            Role::Follower(follower) => follower.round,
            Role::PreCandidate(_) | Role::Candidate(_) => Round::default(),
        }
    }

    /// If only heartbeats remain to be done: the latest round that the connected members have
    /// acknowledged to this leader, or that this follower has received.
    pub fn idle_round(&self, is_connected: impl Fn(NodeId) -> bool) -> Option<Round> {
        let local = &self.local;
        let last = self.local.log.last.index;
        if local.apply.applied < last || !self.is_settled() {
            return None;
        }
        match &self.role {
            Role::Leader(leader) => {
                let members = local.membership();
                let changes = &leader.changes;
                let peers = || leader.peers.iter().filter(|(id, _)| is_connected(**id));
                let is_idle = leader.reads.is_empty()
                    && !leader.holds_proposals()
                    && changes.waiting.is_none()
                    && members.wishes.is_empty()
                    && !members.is_joint()
                    && members.has_quorum(|id| id == local.id() || is_connected(id))
                    && peers().all(|(_, peer)| peer.matched == last && !peer.reverted);
                is_idle
                    .then(|| peers().map(|(_, peer)| peer.round_acked).fold(leader.round, Ord::min))
            }
            Role::Follower(follower) => {
                let is_idle = follower.leader.is_some_and(is_connected)
                    && follower.reads.waiting.is_empty()
                    && follower.reads.in_flight.is_empty();
                is_idle.then_some(follower.round)
            }
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// Whether only the timers of the role are running, and none for a write or a transfer.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let local = &self.local;
        local.disk.outstanding.is_none()
            && local.disk.retry_at.is_none()
            && local.pending_transfer.is_none()
            && !local.log.has_unwritten()
    }

    /// Restarts the role's timers after the driver has ignored the [deadline](Self::deadline). The
    /// silence meanwhile does not count against a connected peer. A leader's heartbeat is due.
    pub fn restart_timers(&mut self, now: Instant) {
        let local = &mut self.local;
        local.now = local.now.max(now);
        match &mut self.role {
            Role::Leader(leader) => leader.restart_timers(local),
            Role::Follower(follower) => {
                follower.last_contact = follower.last_contact.and(Some(now))
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
        if local.election_deadline.is_some() {
            local.restart_election_timer();
        }
    }

    /// When its connection to the leader closes, this follower campaigns after `rank` heartbeat
    /// intervals, and not at a random time. Different ranks avoid split votes.
    pub const fn set_failover_rank(&mut self, rank: u64) {
        self.local.failover_rank = Some(rank);
    }

    /// Frees the cached entries that are committed and durable.
    pub fn release_cache(&mut self) {
        self.local.log.evict_to(0, self.local.log.last.index);
    }

    /// Replaces [`uncommitted_bytes`](crate::Config::uncommitted_bytes), and keeps the cache within
    /// that size too.
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.local.config.uncommitted_bytes = bytes;
        self.local.log.cache_limit = bytes.min(self.local.config.cache_bytes);
    }
}
