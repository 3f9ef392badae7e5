//! Checks that a busy group sends little besides entries and their replies, and that no client or
//! member waits for the messages that the group omits.
//!
//! Each message takes one `TICK`, and the client sends a command as soon as the previous one is
//! answered.
//!
//! The group may send at most 4.5 messages per command. Forwarded commands and reads must not wait
//! for a delayed commit index, leases must be renewed, and a follower that misses entries must not
//! campaign.

use std::mem;

use bytes::Bytes;
use skiff_replica::transport::{Ask, Consistency};

use super::{
    cluster::{self, LabCluster, TICK},
    network::Traffic,
};
use crate::{
    failure::must,
    plan::{Feature, MS, SECOND},
    registers::Registers,
    workload::Workload,
    world::{context::ELECTION_TIMEOUT, node::Fallible},
};

const COMMIT_LATENCY: u64 = 2 * TICK;
const HEARTBEAT_INTERVAL: u64 = 50 * MS;
/// A busy group repeats its hellos once in this time, and has three or four heartbeat rounds.
const REFRESH: u64 = 15 * ELECTION_TIMEOUT;
/// Each of three members has two connections to each other member.
const HELLOS_PER_REPETITION: u64 = 12;

pub(super) fn check(seed: u64) -> Fallible {
    let mut plan = cluster::group_plan(seed);
    cluster::run(&plan, |cluster| {
        write_for(cluster, SECOND)?;
        check_traffic(cluster)?;
        check_commit_notices(cluster)?;
        check_lost_entries(cluster)
    })?;
    plan.features.insert(Feature::Leases);
    cluster::run(&plan, check_lease_renewals)
}

fn command() -> Ask {
    Ask::Command(Registers.command(1))
}

/// Keeps the group busy, and returns its messages during that time.
fn write_for(cluster: &mut LabCluster<'_>, duration: u64) -> Fallible<Traffic> {
    cluster.lab.has_latency = true;
    cluster.lab.traffic = Traffic::default();
    for _ in 0..duration / COMMIT_LATENCY {
        cluster.request(cluster.leader, &command())?;
    }
    Ok(mem::take(&mut cluster.lab.traffic))
}

fn check_traffic(cluster: &mut LabCluster<'_>) -> Fallible {
    let commands = REFRESH / COMMIT_LATENCY;
    let traffic = write_for(cluster, REFRESH)?;
    let is_expected = 2 * traffic.all <= 9 * commands
        && (6..=8).contains(&traffic.empty_appends)
        && traffic.hellos == HELLOS_PER_REPETITION;
    must(is_expected, || format!("{commands} commands caused {traffic:?}"))?;

    // This ends well after the last repetition.
    write_for(cluster, SECOND)?;
    for node in cluster.followers().into_iter().chain([cluster.leader]) {
        for peer in cluster.replica(node).peers() {
            let is_heard = peer.last_contact.is_some_and(|silence| silence <= 2 * ELECTION_TIMEOUT);
            must(is_heard, || format!("node {node} reports a busy member as silent: {peer:?}"))?;
        }
    }
    Ok(())
}

/// Each case is repeated, because an occasional heartbeat brings the commit index too.
fn check_commit_notices(cluster: &mut LabCluster<'_>) -> Fallible {
    let [follower, _] = cluster.followers();
    for _ in 0..3 {
        write_for(cluster, 2 * COMMIT_LATENCY)?;
        cluster.run_for(COMMIT_LATENCY + TICK)?;
        check_knows_commit(cluster, follower, "a pause of one commit latency")?;

        write_for(cluster, 2 * COMMIT_LATENCY)?;
        cluster.request(follower, &Ask::Forward(Box::new(command())))?;
        check_knows_commit(cluster, follower, "the answer to its forwarded command")?;

        write_for(cluster, 2 * COMMIT_LATENCY)?;
        let read = Ask::Query { query: Bytes::new(), consistency: Consistency::Linearizable };
        cluster.send(follower, read)?;
        cluster.run_for(2 * TICK)?;
        check_knows_commit(cluster, follower, "the round trip of its read")?;
    }
    Ok(())
}

fn check_knows_commit(cluster: &LabCluster<'_>, follower: usize, event: &str) -> Fallible {
    let known = cluster.raft(follower)?.committed();
    let committed = cluster.raft(cluster.leader)?.committed();
    Ok(must(known == committed, || {
        format!("after {event}, a follower has the commit index {known}, not {committed}")
    })?)
}

/// A follower that receives no entries must get heartbeats, and all hellos must resume.
fn check_lost_entries(cluster: &mut LabCluster<'_>) -> Fallible {
    const INTERVALS: u64 = 16;
    write_for(cluster, 2 * COMMIT_LATENCY)?;
    let [follower, _] = cluster.followers();
    cluster.drop_entries_to(&[follower]);
    let traffic = write_for(cluster, INTERVALS * ELECTION_TIMEOUT)?;
    // The follower notices its lag within two intervals, and the others within two more.
    let hellos_min = (INTERVALS - 4) * HELLOS_PER_REPETITION;
    Ok(must(traffic.pre_votes == 0 && traffic.hellos >= hellos_min, || {
        format!("while a follower received no entries, the group sent {traffic:?}")
    })?)
}

/// Only a heartbeat round renews a lease.
fn check_lease_renewals(cluster: &mut LabCluster<'_>) -> Fallible {
    let before = cluster.raft(cluster.leader)?.round();
    write_for(cluster, SECOND)?;
    let rounds = cluster.raft(cluster.leader)?.round().0.saturating_sub(before.0);
    Ok(must(rounds >= SECOND / HEARTBEAT_INTERVAL, || {
        format!("a busy leader with a lease began {rounds} rounds in a second")
    })?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_busy_group_sends_few_messages_and_delays_no_request() {
        for seed in 0..20 {
            super::check(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}
