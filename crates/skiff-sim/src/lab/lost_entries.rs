//! Checks that a leader steps down if its link drops large packets, and only then.
//!
//! The leader's heartbeats arrive throughout. Its node has the highest priority, which must not
//! bring the leadership back at once.

use skiff_replica::{Notice, transport::Ask};

use super::{
    cluster::{self, LabCluster, TICK},
    links::SlowLinks,
    network::BlackHole,
};
use crate::{
    failure::must,
    plan::{MS, SECOND, SimPlan},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

const LARGE_BYTES: usize = 5_000;
/// The TCP transport closes a connection with a silent lane after this time.
const SILENCE: u64 = 2_500 * MS;
const STEPS_DOWN_WITHIN: u64 = 2 * SILENCE + SECOND;
/// The two followers may split the vote several times, and back off after each.
const ELECTION_WITHIN: u64 = 6 * SECOND;
const STAYS_FOR: u64 = 10 * SECOND;

pub(super) fn check(seed: u64) -> Fallible {
    let plan = SimPlan::new(seed, 3, 0);
    cluster::run(&plan, check_slow_link)?;
    cluster::run(&plan, |cluster| check_black_hole(cluster, BlackHole::Messages))?;
    cluster::run(&plan, |cluster| check_black_hole(cluster, BlackHole::Lane))
}

fn large_command() -> Ask {
    let mut command = Registers.command(1).to_vec();
    command.resize(LARGE_BYTES, 0);
    Ask::Command(command.into())
}

/// The connections break once, and the command then takes ten seconds to reach the first follower.
fn check_slow_link(cluster: &mut LabCluster<'_>) -> Fallible {
    let leader = cluster.leader;
    let term = cluster.raft(leader)?.term();
    cluster.lab.nodes[leader].black_hole = Some(BlackHole::Lane);
    cluster.send(leader, large_command())?;
    cluster.run_for(SILENCE)?;
    cluster.lab.nodes[leader].black_hole = None;
    cluster.lab.links = Some(SlowLinks::new(vec![0; 3], LARGE_BYTES as u64 / 10));
    break_connections(cluster, leader)?;
    let answer = cluster.answer()?;
    let has_stayed = answer.is_ok() && cluster.raft(leader)?.term() == term;
    Ok(must(has_stayed, || format!("the leader behind a slow link has not stayed: {answer:?}"))?)
}

fn check_black_hole(cluster: &mut LabCluster<'_>, hole: BlackHole) -> Fallible {
    let former = cluster.leader;
    let term = cluster.raft(former)?.term();
    // Both ends of a new connection must be up before its first message arrives.
    cluster.lab.has_latency = true;
    cluster.lab.nodes[former].process.notify(Notice::Priority(1));
    cluster.lab.nodes[former].black_hole = Some(hole);
    cluster.send(former, large_command())?;
    for tick in 1..=STEPS_DOWN_WITHIN / TICK {
        cluster.lab.advance(TICK)?;
        if matches!(hole, BlackHole::Lane) && (tick * TICK).is_multiple_of(SILENCE) {
            break_connections(cluster, former)?;
        }
    }
    must(!cluster.raft(former)?.is_leader(), || format!("the leader has stayed in {hole:?}"))?;
    for _ in 0..ELECTION_WITHIN / TICK {
        if cluster.common_leader().is_some() {
            break;
        }
        cluster.lab.advance(TICK)?;
    }
    let successor = cluster.common_leader().filter(|leader| *leader != former);
    let successor = successor.ok_or_else(|| format!("no follower has taken over in {hole:?}"))?;
    cluster.request(successor, &large_command())?;
    let new_term = cluster.raft(successor)?.term();
    cluster.run_for(STAYS_FOR)?;
    Ok(must(cluster.raft(successor)?.term() == new_term, || {
        format!("the leadership has moved again after terms {term} and {new_term}, in {hole:?}")
    })?)
}

/// Followers that lost their connections at one moment would elect a leader for that reason alone.
fn break_connections(cluster: &mut LabCluster<'_>, node: usize) -> Fallible {
    for peer in (0..3).filter(|peer| *peer != node) {
        cluster.lab.break_connections(node, peer)?;
        cluster.run_for(200 * MS)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_leader_steps_down_only_if_its_entries_are_lost() {
        // In the last seed, the followers split the vote three times.
        for seed in (0..20).chain([9_800_502_379]) {
            super::check(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
