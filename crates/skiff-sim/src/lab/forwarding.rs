//! Checks that a follower with forwarding off passes a client's request to the leader exactly if
//! the client asks for it, and that the request keeps its guarantees.
//!
//! Each response contains the number of commands applied so far, which exposes a lost, repeated or
//! wrongly answered command.
//!
//! A client that does not ask for forwarding must be redirected. A repeated session command must be
//! applied once, and get the same response at every node.

use bytes::{Buf, Bytes};
use skiff_replica::transport::{Ask, Outcome, SessionAsk};

use super::cluster::{self, LabCluster};
use crate::{
    failure::must,
    plan::{MS, SECOND, SimPlan},
    registers::{Registers, commands_applied},
    workload::Workload,
    world::node::Fallible,
};

/// No session expires during the check.
const SESSION_TIMEOUT: u64 = 60 * SECOND;

pub(super) fn check(plan: &SimPlan) -> Fallible {
    cluster::run(plan, check_cluster)
}

fn check_cluster(cluster: &mut LabCluster<'_>) -> Fallible {
    let response = through_follower(cluster, &Ask::Command(Registers.command(1)))?;
    check_count(&response, 1)?;

    let begin = Ask::Session(SessionAsk::Begin { timeout_ms: SESSION_TIMEOUT / MS });
    let session = through_follower(cluster, &begin)?.try_get_u64_le()?;
    let command = Registers.command(2);
    check_applied_once(cluster, SessionAsk::Command { session, number: 1, command }, 2)?;

    let time = log_time(cluster)?;
    let until = time + SESSION_TIMEOUT;
    let command = Registers.command(3);
    check_applied_once(cluster, SessionAsk::Single { key: 1, until, command }, 3)?;

    // No refused or repeated command may have been applied meanwhile.
    let response = cluster.request(cluster.leader, &Ask::Command(Registers.command(4)))?;
    check_count(&response, 4)
}

/// Sends a request to a follower twice: plainly, which must be redirected, and then for forwarding.
fn through_follower(cluster: &mut LabCluster<'_>, ask: &Ask) -> Fallible<Bytes> {
    let [follower, _] = cluster.followers();
    cluster.send(follower, ask.clone())?;
    let answer = cluster.answer()?;
    let leader = &cluster.replica(cluster.leader).identity().name;
    let is_redirected = answer.as_ref().is_err_and(|refusal| {
        refusal.code == "ENOTLEADER"
            && refusal.outcome == Outcome::NotApplied
            && refusal.leader.as_ref().is_some_and(|(name, _)| name == leader)
    });
    must(is_redirected, || format!("a follower did not redirect {ask:?}, but sent {answer:?}"))?;
    cluster.request(follower, &Ask::Forward(Box::new(ask.clone())))
}

/// Reads the log time through a follower. It must lie between two readings at the leader.
fn log_time(cluster: &mut LabCluster<'_>) -> Fallible<u64> {
    let before = cluster.request(cluster.leader, &Ask::Time)?.try_get_u64_le()?;
    let time = through_follower(cluster, &Ask::Time)?.try_get_u64_le()?;
    let after = cluster.request(cluster.leader, &Ask::Time)?.try_get_u64_le()?;
    must((before..=after).contains(&time), || {
        format!("a follower returned the log time {time}, which is not in {before}..={after}")
    })?;
    Ok(time)
}

/// Forwards the cluster's command number `count`, and repeats it at every node.
fn check_applied_once(cluster: &mut LabCluster<'_>, command: SessionAsk, count: u64) -> Fallible {
    let ask = Ask::Session(command);
    let first = through_follower(cluster, &ask)?;
    check_count(&first, count)?;
    let retry = Ask::Forward(Box::new(ask));
    for node in cluster.followers().into_iter().chain([cluster.leader]) {
        let again = cluster.request(node, &retry)?;
        must(again == first, || format!("a retry at node {node} got {again:?}, not {first:?}"))?;
    }
    Ok(())
}

fn check_count(response: &Bytes, expected: u64) -> Fallible {
    let count = commands_applied(response);
    Ok(must(count == Some(expected), || {
        format!("the response to command {expected} counts {count:?} applied commands")
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_forward_on_request_with_any_settings() {
        cluster::assert_holds_for_generated_plans(check_cluster);
    }
}
