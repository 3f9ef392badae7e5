//! Leadership transfers under load.

use crate::{cluster::Cluster, common::print_line};

#[test]
fn leadership_transfer_fails_no_request() {
    hand_over(3);
}

#[test]
#[ignore = "takes minutes"]
fn leadership_is_transferred_two_hundred_times() {
    hand_over(200);
}

fn hand_over(times: usize) {
    let cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients_with_long_timeout();
    let mut gaps = Vec::new();
    for _ in 0..times {
        cluster.history.wait_for_more(50);
        let to = (cluster.leader() + 1) % 3;
        cluster.history.new_gap();
        cluster.transfer(to);
        cluster.history.wait_for_more(20);
        gaps.push(cluster.history.new_gap());
        assert_eq!(cluster.leader(), to);
    }
    gaps.sort();
    let median = gaps[gaps.len() / 2];
    let longest = gaps[gaps.len() - 1];
    print_line(&format!(
        "around a transfer no change was acknowledged for {:.1} ms in the median, {:.1} ms at most",
        median.as_secs_f64() * 1e3,
        longest.as_secs_f64() * 1e3,
    ));
    let failed = cluster.history.failed();
    cluster.verify(clients, &format!("leadership handed over, {times} times"));
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}
