//! Checks that a command succeeds although its node was paused, and has lost its connections and
//! perhaps its leadership meanwhile.
//!
//! The resumed node gets the command before it learns of either. The check also pauses one leader
//! after another briefly, and requires the report that the election timeouts are too short.

use skiff_replica::{TimeoutEvidence, transport::Ask};

use super::cluster::{self, LabCluster, TICK};
use crate::{
    failure::must,
    plan::{SECOND, SimPlan},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

/// Longer than the silence after which a TCP transport closes a connection.
const LONG_PAUSE: u64 = 3 * SECOND;
/// Long enough for an election, but not for closed connections.
const SHORT_PAUSE: u64 = SECOND;
/// Each node has followed the leader in at least three of these.
const SHORT_PAUSES: usize = 6;

pub(super) fn check(seed: u64) -> Fallible {
    cluster::run(&SimPlan::new(seed, 3, 0), |cluster| {
        // Without it, messages would reach a paused node.
        cluster.lab.has_latency = true;
        for delay in [0, TICK] {
            let [follower, _] = cluster.followers();
            check_long_pause(cluster, follower, delay)?;
        }
        for _ in 0..SHORT_PAUSES {
            check_long_pause(cluster, cluster.leader, 0)?;
        }
        must(!reports_elections(cluster), || "closed connections count as short timeouts".into())?;

        for _ in 0..SHORT_PAUSES {
            pause(cluster, cluster.leader, SHORT_PAUSE)?;
            settle(cluster)?;
        }
        Ok(must(reports_elections(cluster), || "no node reports the needless elections".into())?)
    })
}

/// The command arrives `delay` after the pause. Messages from before the pause may precede it.
fn check_long_pause(cluster: &mut LabCluster<'_>, node: usize, delay: u64) -> Fallible {
    pause(cluster, node, LONG_PAUSE)?;
    cluster.lab.close_at_peers(node)?;
    cluster.run_for(delay)?;
    cluster.send(node, Ask::Forward(Box::new(Ask::Command(Registers.command(1)))))?;
    cluster.run_for(2 * TICK)?;
    cluster.lab.reconnect(node)?;
    let answer = cluster.answer()?;
    must(answer.is_ok(), || format!("after its pause, node {node} refused a command: {answer:?}"))?;
    settle(cluster)
}

/// The node gets its next input with the next tick.
fn pause(cluster: &mut LabCluster<'_>, node: usize, duration: u64) -> Fallible {
    cluster.lab.nodes[node].paused_until = cluster.lab.elapsed + duration + TICK;
    cluster.run_for(duration)
}

fn settle(cluster: &mut LabCluster<'_>) -> Fallible {
    cluster.run_for(SECOND)?;
    cluster.leader = cluster.wait_for("a leader after a pause", LabCluster::common_leader)?;
    Ok(())
}

fn reports_elections(cluster: &LabCluster<'_>) -> bool {
    let mut reports = (0..3).filter_map(|node| cluster.replica(node).short_timeouts());
    reports.any(|report| matches!(report.evidence, TimeoutEvidence::Elections { .. }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_succeed_after_a_pause_and_repeated_pauses_are_reported() {
        for seed in 0..20 {
            super::check(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
