//! Restarts after a graceful shutdown, after data loss, and with a large replication lag.

use crate::{clocks::LONG_TIMEOUTS, cluster::Cluster};

#[test]
fn rolling_restart_fails_no_request() {
    rolling(Cluster::bootstrapped_with(3, |_| LONG_TIMEOUTS), 1);
}

/// Uses the default timeouts, so it needs an idle host.
#[test]
#[ignore = "takes minutes"]
fn rolling_restart_fails_no_request_twenty_times() {
    rolling(Cluster::bootstrapped(3), 20);
}

fn rolling(mut cluster: Cluster, times: usize) {
    let clients = cluster.clients_with_long_timeout();
    for _ in 0..times {
        for node in 0..3 {
            cluster.history.wait_for_more(50);
            cluster.stop(node);
            cluster.history.wait_for_more(50);
            cluster.start(node);
            cluster.server(node).wait_for_line("follows `");
        }
    }
    cluster.history.wait_for_more(50);
    let failed = cluster.history.failed();
    cluster.verify(clients, &format!("each of three stopped and started, {times} times"));
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}

#[test]
fn wiped_node_rejoins_under_load() {
    wipe(1);
}

#[test]
#[ignore = "takes minutes"]
fn wiped_nodes_rejoin_ten_times() {
    wipe(10);
}

fn wipe(times: usize) {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    for time in 0..times {
        cluster.history.wait_for_more(100);
        let node = time % 3;
        let before = cluster.status(node).unwrap().node;
        cluster.kill(&[node]);
        cluster.wipe(node);
        cluster.history.wait_for_more(50);
        cluster.start(node);
        cluster.server(node).wait_for_line("the node replaces that member");
        cluster.until_voters(&[0, 1, 2]);
        cluster.server(node).wait_for_line("follows `");
        let after = cluster.status(node).unwrap().node;
        assert_ne!(before, after, "it has a new identity");
    }
    cluster.history.wait_for_more(100);
    cluster.verify(clients, &format!("a node wiped, {times} times"));
}

#[test]
fn a_follower_eight_megabytes_behind_catches_up() {
    far_behind(8 << 20);
}

#[test]
#[ignore = "takes a minute"]
fn a_follower_a_gigabyte_behind_catches_up() {
    far_behind(1 << 30);
}

/// Snapshots are disabled, so the follower catches up entirely from the log.
fn far_behind(bytes: usize) {
    let mut cluster = Cluster::bootstrapped_with(3, |_| &["--snapshot-after", "never"]);
    let clients = cluster.clients();
    let leader = cluster.leader();
    let away = (leader + 1) % 3;
    cluster.ask_no_more(away);
    cluster.kill(&[away]);
    cluster.write(bytes);
    assert!(cluster.trails(away) >= bytes, "{away} is not that far behind");
    cluster.start(away);
    cluster.server(away).wait_for_line("follows `");
    cluster.ask(away);
    cluster.history.wait_for_more(100);
    cluster.verify(clients, &format!("a follower {} MiB behind", bytes >> 20));
}
