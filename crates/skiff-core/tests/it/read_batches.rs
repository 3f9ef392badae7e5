//! A leader bounds the read batches of each follower while their round is unconfirmed.

use skiff_core::{Message, NodeId, Token};

use crate::common::{
    Cluster,
    craft::{A, B, C},
};

/// The batches that a leader keeps for a follower, besides the newest.
const KEPT: u64 = 128;

/// With five voters, a follower's request is no quorum, so each batch waits for a round.
fn led_by_a() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5], |_| {});
    cluster.make_leader(A);
    cluster
}

fn request_batches(cluster: &mut Cluster, from: NodeId, count: u64) {
    let term = cluster.raft(A).term().0;
    for batch in 0..count {
        cluster.receive_crafted(from, A, term, Message::ReadIndex { batch });
    }
}

/// Lets the leader send a heartbeat, and delivers all messages. Returns the batches of `follower`
/// that got a read index.
fn confirm(cluster: &mut Cluster, follower: NodeId) -> Vec<u64> {
    cluster.time_out(A);
    let mut confirmed = Vec::new();
    while !cluster.flights.is_empty() {
        for flight in cluster.flights.iter().filter(|flight| flight.to == follower) {
            if let Message::ReadIndexReply { batch, index: Some(_) } = flight.message {
                confirmed.push(batch);
            }
        }
        cluster.deliver_if(|_| true);
    }
    confirmed
}

#[test]
fn a_heartbeat_keeps_the_oldest_batches_and_the_newest() {
    for count in [1, KEPT, KEPT + 1, KEPT + 2, 3 * KEPT] {
        let mut cluster = led_by_a();
        request_batches(&mut cluster, B, count);
        let is_kept = |batch: &u64| *batch < KEPT || *batch == count - 1;
        assert_eq!(confirm(&mut cluster, B), (0..count).filter(is_kept).collect::<Vec<_>>());
    }
}

#[test]
fn one_followers_batches_displace_no_other_read() {
    let mut cluster = led_by_a();
    request_batches(&mut cluster, B, 2 * KEPT);
    request_batches(&mut cluster, C, 3);
    for token in 0..2 * KEPT {
        cluster.read(A, token);
    }
    assert_eq!(confirm(&mut cluster, C), [0, 1, 2]);
    assert!(cluster.members[&A].reads.keys().copied().eq((0..2 * KEPT).map(Token)));
}

#[test]
fn the_reply_to_the_newest_batch_serves_the_dropped_ones() {
    let mut cluster = led_by_a();
    for token in 0..2 * KEPT {
        cluster.read(B, token);
    }
    cluster.deliver_if(|_| true);
    assert_eq!(confirm(&mut cluster, B).len() as u64, KEPT + 1);
    assert!(cluster.members[&B].reads.keys().copied().eq((0..2 * KEPT).map(Token)));
}
