//! First all state machines stall, and the leader must stay. Then only the leader's stalls, and
//! another node must take over.

use skiff_replica::{Term, core::Raft};

use super::conditions::{PROBE_INTERVAL, Subject};
use crate::{
    plan::{Request, SECOND},
    world::{
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
    },
};

/// The time for commands in flight to finish.
pub(super) const SETTLE: u64 = ELECTION_TIMEOUT / 3;

pub(super) struct StallTrial {
    stage: Stage,
    leader: usize,
    term: Option<Term>,
}

enum Stage {
    /// Earlier commands finish, so that no follower is ahead of the leader.
    Draining,
    AllStalled,
    LeaderStalled,
    Resuming,
}

impl StallTrial {
    /// The first stage lasts for [`SETTLE`].
    pub(super) fn new(cluster: &Cluster<'_>, leader: usize) -> Self {
        Self { stage: Stage::Draining, leader, term: cluster.raft(leader).map(Raft::term) }
    }

    /// Checks the stage that has ended. Returns the duration of the next, if there is one.
    pub(super) fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step<Option<u64>> {
        let now = subject.now();
        let cluster = &mut *subject.cluster;
        let leader = self.leader;
        let timeout = cluster.cx.plan.stall_timeout.unwrap_or_default();
        // Clocks drift, and a transfer may take an election timeout.
        let stall = timeout + timeout / 10 + ELECTION_TIMEOUT + SETTLE;
        let require = |holds, text: &str| cluster.require("stalls", holds, || text.to_owned());
        let (stage, duration) = match self.stage {
            Stage::Draining => {
                for node in &mut cluster.nodes {
                    node.stall_machine(&mut cluster.cx, now + stall);
                }
                // A state machine counts as stalled only while an entry waits for it.
                subject.send(leader, Request::Command, 4 * SECOND)?;
                (Stage::AllStalled, stall + SETTLE)
            }
            Stage::AllStalled => {
                let leads = |raft: &Raft| raft.is_leader() && Some(raft.term()) == self.term;
                let stays = cluster.raft(leader).is_some_and(leads);
                require(stays, "leadership moved although all state machines were stuck")?;
                cluster.cx.coverage.stalls_of_all += 1;
                cluster.nodes[leader].stall_machine(&mut cluster.cx, now + stall + PROBE_INTERVAL);
                subject.send(leader, Request::Command, 4 * SECOND)?;
                (Stage::LeaderStalled, stall)
            }
            Stage::LeaderStalled => {
                let has_moved = cluster.leader().is_some_and(|next| next != leader);
                require(has_moved, "a stalled leader did not transfer leadership")?;
                (Stage::Resuming, SETTLE)
            }
            Stage::Resuming => {
                require(cluster.leader().is_some(), "there is no leader after a stall")?;
                return Ok(None);
            }
        };
        self.stage = stage;
        Ok(Some(duration))
    }
}
