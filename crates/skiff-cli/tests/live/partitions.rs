//! Network partitions: one-way, two-way, and with two majorities that share one node.

use crate::{cluster::Cluster, proxy::Cuts};

#[test]
fn three_node_cluster_survives_network_partitions() {
    cut(3, 1);
}

#[test]
fn five_node_cluster_survives_network_partitions() {
    cut(5, 1);
}

#[test]
#[ignore = "takes minutes"]
fn five_node_cluster_survives_repeated_network_partitions() {
    cut(5, 10);
}

fn cut(count: usize, times: usize) {
    let cluster = Cluster::bootstrapped(count);
    let clients = cluster.clients();
    let mut done = 0;
    for _ in 0..times {
        for (cuts, deposes) in KINDS {
            cluster.history.wait_for_more(100);
            let leader = cluster.leader();
            cluster.network.cut(cuts(count, leader));
            if deposes {
                cluster.until_another_leads(leader);
            }
            // A majority is still connected, so the cluster makes progress.
            cluster.history.wait_for_more(200);
            cluster.network.heal();
            done += 1;
        }
    }
    cluster
        .verify(clients, &format!("a network of {count} cut {done} times in {} ways", KINDS.len()));
}

/// A function from the node count and the leader to the links to cut, and whether that partition
/// must cause a change of leader.
type Kind = (fn(usize, usize) -> Cuts, bool);

const KINDS: [Kind; 6] = [
    (leader_speaks_to_nobody, true),
    (leader_receives_nothing, true),
    (leader_alone, true),
    (bridge, false),
    (follower_is_the_bridge, false),
    (one_way_ring, false),
];

fn leader_speaks_to_nobody(count: usize, leader: usize) -> Cuts {
    (0..count).filter(|node| *node != leader).map(|node| (leader, node)).collect()
}

pub(crate) fn leader_receives_nothing(count: usize, leader: usize) -> Cuts {
    (0..count).filter(|node| *node != leader).map(|node| (node, leader)).collect()
}

pub(crate) fn leader_alone(count: usize, leader: usize) -> Cuts {
    let mut both = leader_speaks_to_nobody(count, leader);
    both.append(&mut leader_receives_nothing(count, leader));
    both
}

/// The leader's majority depends on one follower, whose vote the other half requests.
fn follower_is_the_bridge(count: usize, leader: usize) -> Cuts {
    bridge(count, (leader + 1) % count)
}

/// Splits the other nodes into two halves, which can reach `between` but not each other.
fn bridge(count: usize, between: usize) -> Cuts {
    let others: Vec<usize> = (0..count).filter(|node| *node != between).collect();
    let (one, other) = others.split_at(others.len() / 2);
    let pairs = one.iter().flat_map(|left| other.iter().map(move |right| (*left, *right)));
    pairs.flat_map(|(left, right)| [(left, right), (right, left)]).collect()
}

/// The node after the leader cannot send to the leader, and the next node cannot send to that node.
fn one_way_ring(count: usize, leader: usize) -> Cuts {
    let next = (leader + 1) % count;
    Cuts::from([(next, leader), ((next + 1) % count, next)])
}
