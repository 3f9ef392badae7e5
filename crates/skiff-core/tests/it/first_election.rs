//! A node that has just started can campaign before its election timeout.

use std::collections::BTreeSet;

use skiff_core::{Instant, Raft};

use crate::common::{
    Cluster, MS, at,
    craft::{A, B, C},
};

const DELAY: u64 = 100 * MS;

/// Three nodes that start at time zero, with election timeouts of one to two seconds.
fn started(seed: u64) -> Cluster {
    Cluster::new(&[1, 2, 3], |config| {
        config.seed += 10 * seed;
        config.min_election_timeout = 1_000 * MS;
        config.max_election_timeout = 2_000 * MS;
    })
}

fn raft_of_a(cluster: &mut Cluster) -> &mut Raft {
    cluster.member(A).raft.as_mut().unwrap()
}

/// The deadlines of `A` after `prepare` and the limit, for several seeds.
fn limited_deadlines(prepare: fn(&mut Raft)) -> BTreeSet<Instant> {
    let deadline = |seed| {
        let mut cluster = started(seed);
        let raft = raft_of_a(&mut cluster);
        prepare(raft);
        raft.limit_first_election(DELAY);
        raft.deadline().unwrap()
    };
    (0..20).map(deadline).collect()
}

#[test]
fn the_election_is_due_at_a_random_time_in_the_second_half_of_the_delay() {
    let deadlines = limited_deadlines(|_| {});
    assert!(deadlines.iter().all(|due| (at(50)..=at(100)).contains(due)), "{deadlines:?}");
    assert!(deadlines.len() > 10, "nodes that start together would split the vote");
}

#[test]
fn the_delay_begins_after_a_lease_promise() {
    let deadlines = limited_deadlines(|raft| raft.enable_leases(0));
    assert!(deadlines.iter().all(|due| (at(1_000)..=at(1_100)).contains(due)), "{deadlines:?}");
}

#[test]
fn a_long_delay_does_not_postpone_the_election() {
    let mut cluster = started(0);
    let raft = raft_of_a(&mut cluster);
    let before = raft.deadline();
    raft.limit_first_election(60_000 * MS);
    assert_eq!(raft.deadline(), before);
}

#[test]
fn a_new_cluster_has_a_leader_within_the_delay() {
    let mut cluster = started(0);
    raft_of_a(&mut cluster).limit_first_election(DELAY);
    assert_eq!(cluster.elect(), A);
    assert!(cluster.now <= at(100));
}

#[test]
fn the_early_campaign_of_a_restarted_node_does_not_disturb_the_leader() {
    let mut cluster = started(0);
    cluster.make_leader(B);
    let term = cluster.raft(B).term();
    cluster.crash(A);
    cluster.start(A);
    raft_of_a(&mut cluster).limit_first_election(DELAY);
    cluster.time_out(A);
    assert!(!cluster.sent(A).is_empty(), "the node campaigns");
    cluster.settle();
    assert_eq!(cluster.leader(), Some(B));
    assert_eq!([A, B, C].map(|id| cluster.raft(id).term()), [term; 3]);
}
