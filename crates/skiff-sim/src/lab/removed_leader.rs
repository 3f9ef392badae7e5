//! Checks that a leader answers a committed command although it is removed before its state machine
//! has applied that command. Otherwise, moving a busy group would fail requests.
//! Also checks that a leader's replacement waits for its leader task.

use skiff_replica::{
    Input, InstanceId, Notice,
    transport::{Ask, MemberChange},
};

use super::cluster::{self, LabCluster};
use crate::{
    failure::must,
    plan::{SECOND, SimPlan},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

pub(super) fn check_leader_task(seed: u64) -> Fallible {
    cluster::run(&SimPlan::new(seed, 3, 0), check_replacement)
}

pub(super) fn check_last_answer(seed: u64) -> Fallible {
    cluster::run(&cluster::group_plan(seed), check_removal)
}

fn check_removal(cluster: &mut LabCluster<'_>) -> Fallible {
    let leader = cluster.leader;
    cluster.lab.nodes[leader].process.is_machine_paused = true;
    cluster.send(leader, Ask::Command(Registers.command(1)))?;
    let command = cluster.last_request;

    let name = cluster.replica(leader).identity().name.clone();
    cluster.send(leader, Ask::Change(MemberChange::Remove { name }))?;
    cluster.wait_for("the leader to step down", |cluster| {
        cluster.replica(leader).raft().is_none_or(|raft| !raft.is_leader()).then_some(())
    })?;

    cluster.lab.nodes[leader].process.is_machine_paused = false;
    cluster.lab.step(leader, Input::Timeout)?;
    let answer = cluster.lab.answers.iter().find(|answer| answer.id == command);
    let has_succeeded = answer.is_some_and(|answer| answer.result.is_ok());
    must(has_succeeded, || format!("the removed leader's answer is {answer:?}"))?;
    let has_left = cluster.replica(leader).raft().is_none();
    Ok(must(has_left, || "the removed leader runs on after its last answer".to_owned())?)
}

fn check_replacement(cluster: &mut LabCluster<'_>) -> Fallible {
    const ADDRESS: &str = "new:1";

    let leader = cluster.leader;
    cluster.lab.nodes[leader].process.notify(Notice::LeaderTasks(Some(u64::MAX)));
    cluster.lab.start("new", ADDRESS, InstanceId(9))?;
    let name = cluster.replica(leader).identity().name.clone();
    cluster.send(leader, Ask::Change(MemberChange::Replace { name, address: ADDRESS.into() }))?;
    cluster.wait_for("the request to end the leader task", |cluster| {
        cluster.replica(leader).leader_task_term().is_none().then_some(())
    })?;
    cluster.run_for(SECOND)?;
    let stays =
        cluster.raft(leader).is_ok_and(|raft| raft.membership().voters.contains(&raft.id()));
    must(stays, || "the leader was replaced before its leader task had ended".to_owned())?;

    cluster.lab.nodes[leader].process.notify(Notice::LeaderTasks(None));
    let answer = cluster.answer()?;
    Ok(must(answer.is_ok(), || format!("the replacement's answer is {answer:?}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_waits_for_the_leader_task() {
        for seed in 0..20 {
            check_leader_task(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[test]
    fn a_removed_leader_answers_its_committed_command() {
        for seed in 0..20 {
            check_last_answer(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
