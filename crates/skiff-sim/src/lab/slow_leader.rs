//! Checks that a leader whose disk stays far slower than the others' transfers leadership once,
//! and that no command fails meanwhile. Nor may a single stall fail the command that it delays.
//!
//! The disk is too quick to count as failing, and its node has the highest priority, which must not
//! bring the leadership back.

use skiff_replica::{Notice, transport::Ask};

use super::cluster::{self, LabCluster};
use crate::{
    failure::must,
    plan::{MS, SECOND, SimPlan},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

/// Writes of this length leave a node fit for a transfer by priority, and are shorter than a heartbeat
/// interval.
const SLOW_SYNC: u64 = 40 * MS;
/// Long enough for the leader to step down.
const STALL: u64 = 2 * SECOND;
const TRANSFERS_WITHIN: u64 = 6 * SECOND;

pub(super) fn check(seed: u64) -> Fallible {
    cluster::run(&SimPlan::new(seed, 3, 0), |cluster| {
        let slow = cluster.leader;
        cluster.lab.nodes[slow].process.notify(Notice::Priority(1));
        cluster.lab.nodes[slow].process.sync_time = SLOW_SYNC;
        require_terms(cluster, 0, SECOND, "a disk that was slow for a second")?;
        require_terms(cluster, 1, TRANSFERS_WITHIN, "a disk that stayed slow")?;
        require_terms(cluster, 0, TRANSFERS_WITHIN, "the slow disk of a former leader")?;
        cluster.lab.nodes[slow].process.sync_time = 0;
        require_terms(cluster, 1, TRANSFERS_WITHIN, "the recovery of the preferred node's disk")?;
        check_stall(cluster)
    })
}

/// The followers commit the command, and elect another leader. Only the former one can respond.
fn check_stall(cluster: &mut LabCluster<'_>) -> Fallible {
    let stalled = cluster.wait_for("a leader", LabCluster::common_leader)?;
    let term = cluster.raft(stalled)?.term();
    cluster.lab.nodes[stalled].process.sync_time = STALL;
    cluster.request(stalled, &Ask::Command(Registers.command(1)))?;
    Ok(must(cluster.raft(stalled)?.term() > term, || "a stalled leader has stayed".into())?)
}

/// Sends commands through a follower for `duration`, and requires this number of new terms.
fn require_terms(
    cluster: &mut LabCluster<'_>,
    expected: u64,
    duration: u64,
    cause: &str,
) -> Fallible {
    let [follower, _] = cluster.followers();
    let command = Ask::Forward(Box::new(Ask::Command(Registers.command(1))));
    let before = cluster.raft(follower)?.term();
    let end = cluster.lab.elapsed + duration;
    while cluster.lab.elapsed < end {
        cluster.request(follower, &command)?;
        cluster.run_for(50 * MS)?;
    }
    let terms = cluster.raft(follower)?.term().0 - before.0;
    Ok(must(terms == expected, || format!("{cause} caused {terms} new terms, not {expected}"))?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_leader_with_a_slow_disk_transfers_leadership_once() {
        for seed in 0..10 {
            super::check(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
