//! Checks that a leader's health follows from what its voters store, not from their heartbeats.
//!
//! First one follower and then both receive no entries, as behind a network that drops large
//! packets. The leader must report each problem once it has lasted for the progress timeout, and
//! neither earlier nor after its end.
//!
//! A voter that stores nothing must not count as fault tolerance, and a leader that cannot commit
//! must report that. A busy, idle or briefly lagging cluster must have neither report.

use std::collections::BTreeSet;

use skiff_replica::{
    core::{NodeId, Raft},
    transport::Ask,
};

use super::cluster::{self, LabCluster};
use crate::{
    failure::must,
    plan::SimPlan,
    registers::Registers,
    workload::Workload,
    world::{context::ELECTION_TIMEOUT, node::Fallible},
};

/// The progress timeout is ten election timeouts. A problem that lasts this many is not reported.
const TOLERATED_TIMEOUTS: u64 = 9;
/// A problem that lasts this many is reported. The leader may notice both its start and the end of
/// the progress timeout one hello interval late.
const REPORTED_TIMEOUTS: u64 = 13;

/// What the leader reports about its progress.
#[derive(Debug, PartialEq, Eq)]
struct Report {
    tolerates: Option<usize>,
    lagging: BTreeSet<NodeId>,
    is_commit_stalled: bool,
}

pub(super) fn check(plan: &SimPlan) -> Fallible {
    cluster::run(plan, check_cluster)
}

fn check_cluster(cluster: &mut LabCluster<'_>) -> Fallible {
    let leader = cluster.leader;
    let followers = cluster.followers();
    let command = |seed| Ask::Command(Registers.command(seed));
    for seed in 0..REPORTED_TIMEOUTS {
        cluster.request(leader, &command(seed))?;
        expect_for(cluster, 1, &[], "in a busy cluster")?;
    }

    for count in 1..=followers.len() {
        let before = &followers[..count - 1];
        let lagging = &followers[..count];
        cluster.drop_entries_to(lagging);
        cluster.send(leader, command(0))?;
        expect_for(cluster, TOLERATED_TIMEOUTS, before, "shortly after a voter missed an entry")?;
        cluster.run_for((REPORTED_TIMEOUTS - TOLERATED_TIMEOUTS) * ELECTION_TIMEOUT)?;
        expect(cluster, lagging, "long after a voter missed an entry")?;
    }

    cluster.drop_entries_to(&[]);
    cluster.wait_for("the followers to catch up", |cluster| {
        let last = |node| cluster.replica(node).raft().map(Raft::last);
        followers.iter().all(|node| last(*node) == last(leader)).then_some(())
    })?;
    expect_for(cluster, REPORTED_TIMEOUTS, &[], "in an idle cluster that has recovered")
}

/// Calls [`expect`] after each of a number of election timeouts.
fn expect_for(
    cluster: &mut LabCluster<'_>,
    timeouts: u64,
    lagging: &[usize],
    when: &str,
) -> Fallible {
    for _ in 0..timeouts {
        cluster.run_for(ELECTION_TIMEOUT)?;
        expect(cluster, lagging, when)?;
    }
    Ok(())
}

/// The leader must report exactly these followers as lagging, and the consequences.
fn expect(cluster: &LabCluster<'_>, lagging: &[usize], when: &str) -> Fallible {
    let expected = Report {
        tolerates: Some(usize::from(lagging.is_empty())),
        lagging: lagging.iter().map(|node| cluster.replica(*node).identity().node).collect(),
        is_commit_stalled: lagging == cluster.followers(),
    };
    let leader = cluster.replica(cluster.leader);
    let status = leader.status();
    let actual = Report {
        tolerates: leader.status().tolerates,
        lagging: status.lagging,
        is_commit_stalled: status.commit_stalled.is_some(),
    };
    Ok(must(actual == expected, || format!("{when}, the leader has {actual:?}, not {expected:?}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_progress_with_any_settings() {
        cluster::assert_holds_for_generated_plans(check_cluster);
    }
}
