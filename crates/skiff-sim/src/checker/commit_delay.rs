//! Without faults, a leader sends each commit index to its followers within the commit interval.
//! The leader of a group may take half a heartbeat interval.

use std::collections::BTreeMap;

use skiff_replica::{
    Index,
    core::{NodeId, PeerState, Raft},
};

use crate::{
    failure::must,
    plan::{Feature, MS, SimPlan},
};

/// The time for which a full window may hold an Append back, and clock drift.
const SLACK: u64 = 10 * MS;
const HALF_A_HEARTBEAT: u64 = 25 * MS;

/// The longest delay that a plan's settings allow.
pub(crate) fn limit(plan: &SimPlan) -> u64 {
    if plan.has(Feature::Sleep) {
        plan.commit_interval.max(HALF_A_HEARTBEAT)
    } else {
        plan.commit_interval
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommitDelay {
    /// When the leader reached each commit index.
    committed_at: BTreeMap<Index, u64>,
    /// The last commit index sent to each follower that has been replicating ever since.
    sent: BTreeMap<NodeId, Index>,
}

impl CommitDelay {
    /// Records the leader's commit index after an event. A follower that is probed or needs a
    /// snapshot may lag for that reason, so it is no longer tracked.
    pub(crate) fn observe(&mut self, leader: &Raft, now: u64) {
        self.committed_at.entry(leader.committed()).or_insert(now);
        let peers = leader.status().peers;
        self.sent.retain(|id, _| peers.get(id).is_some_and(|it| it.state == PeerState::Replicate));
    }

    /// The leader sends a commit index. Returns how long the follower's commit index has lagged.
    pub(crate) fn sends(
        &mut self,
        to: NodeId,
        commit: Index,
        now: u64,
        interval: u64,
    ) -> Result<u64, String> {
        let Some(before) = self.sent.insert(to, commit) else { return Ok(0) };
        // The delay is that of the oldest commit index that the follower has not been sent.
        let oldest = self.committed_at.range(before.next()..).next();
        let delay = oldest.map_or(0, |(_, at)| now - at);
        must(delay <= interval + SLACK, || {
            format!("a commit index reached {to} {delay} ns late, the interval is {interval} ns")
        })?;
        Ok(delay)
    }
}
