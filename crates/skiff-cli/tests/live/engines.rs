//! Nodes with an on-disk database are killed under load. The database resumes from its last
//! checkpoint, or from before the writes that the kill lost, and each command is applied once.

use crate::{cluster::Cluster, common::rng};

/// A checkpoint every few hundred commands, frequent snapshots and a short log. A restart then
/// finds the database before, at or after a checkpoint, and sometimes before the start of the log.
const DISK: &[&str] = &[
    "--engine",
    "redb",
    "--engine-cache",
    "4MiB",
    "--checkpoint-after",
    "200",
    "--checkpoint-idle-ms",
    "100",
    "--snapshot-after",
    "1000",
    "--log-keep",
    "100",
];
const MEMORY: &[&str] = &["--snapshot-after", "1000", "--log-keep", "100"];

#[test]
fn databases_killed_four_times() {
    killed(4, "databases", |_| DISK);
}

#[test]
#[ignore = "takes minutes"]
fn databases_killed_two_hundred_times() {
    killed(200, "databases", |_| DISK);
}

#[test]
fn nodes_of_both_engines_killed_four_times() {
    killed(4, "both engines", |node| if node == 0 { MEMORY } else { DISK });
}

#[test]
#[ignore = "takes minutes"]
fn nodes_of_both_engines_killed_a_hundred_times() {
    killed(100, "both engines", |node| if node == 0 { MEMORY } else { DISK });
}

/// Kills and restarts either one node or all nodes, `times` times.
fn killed(times: u64, what: &str, options: fn(usize) -> &'static [&'static str]) {
    let mut rng = rng();
    let mut cluster = Cluster::bootstrapped_with(3, options);
    let clients = cluster.clients();
    for time in 0..times {
        cluster.history.wait_for_more(rng.u64(100..400));
        let one = rng.usize(..3);
        let all = time % 4 == 3;
        let nodes = if all { vec![0, 1, 2] } else { vec![one] };
        cluster.kill(&nodes);
        cluster.history.wait_for_more(if all { 0 } else { rng.u64(..200) });
        nodes.iter().for_each(|node| cluster.start(*node));
    }
    cluster.history.wait_for_more(300);
    cluster.verify(clients, &format!("three nodes, {what}, killed, {times} times"));
}
