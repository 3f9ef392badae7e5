//! Plays an operator who makes an ordinary mistake with the start options, on the default settings.
//!
//! No mistake may create a second cluster that serves, merge a foreign node into the cluster, or
//! let a new member serve an incomplete state. The precautions must not keep out a node that the
//! cluster expects.
//!
//! The seed selects one of the checks.

use std::collections::BTreeSet;

use bytes::Bytes;
use skiff_replica::{Consistency, Input, InstanceId, Waiting, transport::Ask};

use super::{
    cluster::{self, LabCluster, NAMES},
    network::Lab,
};
use crate::{
    failure::must,
    plan::{SECOND, SimPlan},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

/// The index of the node that a check starts beside a cluster of three.
const NEW: usize = 3;
/// Longer than a leader waits before it replaces a silent member.
const REPLACEMENT_DELAY: u64 = 20 * SECOND;

/// Their number has no common factor with the interval of the seeds, so each check gets its turn.
const CHECKS: [fn(&SimPlan) -> Fallible; 5] = [
    |plan| cluster::run(plan, listed_by_a_follower),
    bootstrap_beside_peers,
    separately_created_peers,
    |plan| cluster::run(plan, wrong_address),
    |plan| cluster::run(plan, foreign_namesake),
];

pub(super) fn check(seed: u64) -> Fallible {
    let choice = usize::try_from(seed % CHECKS.len() as u64)?;
    CHECKS[choice](&SimPlan::new(seed, 3, 0))
}

/// Three empty nodes list each other, and are each told to bootstrap.
fn bootstrap_beside_peers(plan: &SimPlan) -> Fallible {
    let mut lab = three_empty_nodes(plan)?;
    for node in 0..3 {
        list(&mut lab, node, &["a:1", "b:1", "c:1"])?;
        lab.step(node, Input::Bootstrap)?;
    }
    lab.settle()?;
    let instance_of = |node: usize| lab.nodes[node].process.replica().identity().instance;
    let instances: BTreeSet<_> = (0..3).map(instance_of).collect();
    let is_one_cluster = instances.len() == 1 && !instances.contains(&None);
    Ok(must(is_one_cluster, || format!("one set of options has led to {instances:?}"))?)
}

/// Three nodes have each created a cluster, and are then started with a list of all three. They
/// must refuse commands and reads, but give a backup. One serves again once the others are gone.
fn separately_created_peers(plan: &SimPlan) -> Fallible {
    let mut lab = three_empty_nodes(plan)?;
    for node in 0..3 {
        lab.step(node, Input::Bootstrap)?;
        list(&mut lab, node, &["a:1", "b:1", "c:1"])?;
    }
    let mut cluster = LabCluster { lab, leader: 0, last_request: 0 };
    cluster.run_for(2 * SECOND)?;
    let command = Ask::Command(Registers.command(1));
    let read = Ask::Query { query: Bytes::new(), consistency: Consistency::Local };
    for node in 0..3 {
        cluster.connect_client(node)?;
        for ask in [&command, &read] {
            cluster.send(node, ask.clone())?;
            let answer = cluster.answer()?;
            let is_refused = answer.as_ref().is_err_and(|it| it.code == "EOTHERINSTANCE");
            must(is_refused, || format!("beside a rival, {ask:?} gave {answer:?}"))?;
        }
        cluster.request(node, &Ask::Backup { position: None, offset: 0, bytes_max: 1 << 10 })?;
    }
    stop(&mut cluster.lab, 1)?;
    stop(&mut cluster.lab, 2)?;
    cluster.run_for(10 * SECOND)?;
    cluster.request(0, &command).map(drop)
}

/// A node of another cluster has one member's address in its peer list.
fn wrong_address(cluster: &mut LabCluster<'_>) -> Fallible {
    cluster.lab.start("staging", "staging:1", InstanceId(9))?;
    list(&mut cluster.lab, NEW, &["staging:1", "staging:2", "b:1"])?;
    cluster.run_for(2 * SECOND)?;
    must_wait_outside(cluster)
}

/// A node in another network has the name and the address of a member that is down.
fn foreign_namesake(cluster: &mut LabCluster<'_>) -> Fallible {
    let [down, other] = cluster.followers();
    stop(&mut cluster.lab, down)?;
    cluster.lab.start(NAMES[down], &format!("{}:1", NAMES[down]), InstanceId(9))?;
    cluster.lab.nodes[NEW].addresses.clear();
    list(&mut cluster.lab, NEW, &[&format!("{}:1", NAMES[other])])?;
    cluster.run_for(REPLACEMENT_DELAY)?;
    must_wait_outside(cluster)
}

/// Only a follower lists a new node. The node must join, and replay the cluster's commands.
fn listed_by_a_follower(cluster: &mut LabCluster<'_>) -> Fallible {
    let leader = cluster.leader;
    cluster.request(leader, &Ask::Command(Registers.command(1)))?;
    let [follower, _] = cluster.followers();
    cluster.lab.start("d", "d:1", InstanceId(9))?;
    cluster.lab.nodes[NEW].process.is_machine_paused = true;
    list(&mut cluster.lab, NEW, &[&format!("{}:1", NAMES[leader])])?;
    cluster.lab.step(follower, Input::Join { address: "d:1".to_owned() })?;
    cluster.wait_for("the listed node to join", |it| it.replica(NEW).raft()?.leader())?;
    cluster.run_for(SECOND)?;
    must(cluster.replica(NEW).is_replaying(), || {
        "a new member has ended its replay without applying a command".to_owned()
    })?;

    cluster.lab.nodes[NEW].process.is_machine_paused = false;
    cluster.wait_for("the end of the replay", |it| (!it.replica(NEW).is_replaying()).then_some(()))
}

/// The new node must be no member, and must know why.
fn must_wait_outside(cluster: &LabCluster<'_>) -> Fallible {
    let status = cluster.replica(NEW).status();
    let is_member = cluster.raft(cluster.leader)?.membership().contains(status.node);
    must(!is_member, || "the cluster has admitted a node that it does not expect".to_owned())?;
    let has_reason =
        |wait: &Waiting| matches!(wait, Waiting::Admission { reason, .. } if !reason.is_empty());
    let waits = &status.waiting_for;
    Ok(must(waits.iter().any(has_reason), || format!("the node waits only for {waits:?}"))?)
}

fn three_empty_nodes(plan: &SimPlan) -> Fallible<Lab<'_>> {
    let mut lab = cluster::lab_for(plan);
    for (name, instance) in NAMES[..3].iter().zip(1..) {
        lab.start(name, &format!("{name}:1"), InstanceId(instance))?;
    }
    Ok(lab)
}

fn list(lab: &mut Lab<'_>, node: usize, addresses: &[&str]) -> Fallible {
    for address in addresses {
        lab.step(node, Input::Join { address: (*address).to_owned() })?;
    }
    lab.step(node, Input::CloseList)
}

fn stop(lab: &mut Lab<'_>, node: usize) -> Fallible {
    lab.nodes[node].addresses.clear();
    lab.step(node, Input::Stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mistake_splits_or_merges_a_cluster() {
        for (number, check) in CHECKS.iter().enumerate() {
            for seed in 0..10 {
                let result = check(&SimPlan::new(seed, 3, 0));
                result.unwrap_or_else(|error| panic!("check {number}, seed {seed}: {error}"));
            }
        }
    }
}
