//! All nodes killed at once, again and again.

use crate::{cluster::Cluster, common::rng};

#[test]
fn all_nodes_killed_at_once_three_times() {
    all_at_once(3);
}

#[test]
#[ignore = "takes minutes"]
fn all_nodes_killed_at_once_twenty_times() {
    all_at_once(20);
}

fn all_at_once(times: u64) {
    let mut rng = rng();
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    for _ in 0..times {
        cluster.history.wait_for_more(rng.u64(100..300));
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| cluster.start(node));
    }
    cluster.history.wait_for_more(300);
    cluster.verify(clients, &format!("all three nodes killed at once, {times} times"));
}
