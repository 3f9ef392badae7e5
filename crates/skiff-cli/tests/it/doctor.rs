//! `skiff doctor` and `skiff status` on clusters with induced faults. Slow and full disks are in
//! `tests/kernel`, and mixed releases in `tests/live/upgrade.rs`.

mod causes;
mod discovery;
#[path = "../common/findings.rs"]
pub(crate) mod findings;
mod groups;
mod machines;
#[cfg(target_os = "linux")]
mod network;
mod one_cluster;
mod tls;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use serde_json::Value;
use skiff::Client;
use skiff_kv::{Command, Kv};

use self::findings::{healthy, induced, only};
use crate::common::{Cluster, Server, TIMEOUT, free_address, output_text, path, skiff};

/// Runs a command that must succeed, and returns its output.
fn run(args: &[&str]) -> String {
    let output = skiff(args);
    assert!(output.status.success(), "{args:?}: {}", output_text(&output));
    output_text(&output)
}

fn follower(cluster: &Cluster) -> usize {
    healthy(&["--nodes", &cluster.nodes()]);
    let statuses = output_text(&cluster.run(&["status", "--json"]));
    let follows =
        |line| serde_json::from_str::<Value>(line).unwrap()["status"]["state"] != "leader";
    statuses.lines().position(follows).unwrap()
}

#[test]
fn a_cluster_is_healthy_when_idle_under_load_and_after_a_transfer() {
    let cluster = Cluster::bootstrapped();
    let flags = ["--nodes", &cluster.addresses[follower(&cluster)]];
    healthy(&flags);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let written = Arc::new(AtomicU64::new(0));
    let client = runtime.block_on(async { Client::<Kv>::new("skiff", &cluster.addresses) });
    let client = client.unwrap().with_timeout(TIMEOUT);
    for writer in 0..64 {
        let client = client.clone();
        let written = Arc::clone(&written);
        runtime.spawn(async move {
            loop {
                let result = client.command(Command::put(writer.to_string(), vec![0; 1000])).await;
                written.fetch_add(result.is_ok().into(), Ordering::Relaxed);
            }
        });
    }
    induced(&flags, |found| found.is_empty() && written.load(Ordering::Relaxed) > 2_000);
    drop(runtime);
    let _may_time_out = cluster.run(&["transfer"]);
    healthy(&flags);
}

#[test]
fn a_single_node_is_healthy_and_a_stale_address_is_only_a_note() {
    let address = free_address();
    let stale = free_address();
    let mut server = Server::start(&["--dev", "--listen", &address, "--id", "a"]);
    healthy(&["--nodes", &address]);
    let text = run(&["doctor", "--nodes", &format!("{address},{stale}"), "--timeout", "2s"]);
    assert!(text.contains("healthy: `a` leads 1 voter; the cluster tolerates 0"), "{text}");
    assert!(text.contains(&format!("note: {stale} does not lead to a member")), "{text}");
    only(&["--nodes", &address, "--cluster", "other"], "wrong-cluster");
    server.kill();
    only(&["--nodes", &address, "--timeout", "100ms"], "no-response");
}

#[test]
fn failures_use_up_the_fault_tolerance_and_then_the_quorum() {
    let mut cluster = Cluster::bootstrapped();
    let address = cluster.addresses[0].clone();
    let flags = ["--nodes", &address];
    cluster.kill(2);
    let finding = only(&flags, "no-fault-tolerance");
    assert_eq!((finding.node.as_deref(), &*finding.severity), (Some("n2"), "warning"));

    // The printed command repairs the cluster.
    let dir = cluster.dir(3);
    let new = free_address();
    let replacement =
        Server::start(&["--no-bootstrap", "--listen", &new, "--data-dir", path(&dir)]);
    let command = finding.command.replace("NEW_ADDRESS", &new) + " --timeout 30s";
    run(&command.split(' ').skip(1).collect::<Vec<_>>());
    healthy(&flags);

    drop(replacement);
    cluster.kill(1);
    let finding = only(&flags, "quorum-lost");
    assert!(finding.problem.contains("1 of 3 voters") && finding.problem.contains("`n1` at"));
    let output = skiff(&["doctor", "--nodes", &address]);
    let text = output_text(&output);
    assert!(text.contains("critical [quorum-lost]: ") && text.contains(&finding.command));
    assert_eq!(output.status.code(), Some(1));
    assert!(run(&["status", "--nodes", &address]).contains("writes are unavailable"));
}

#[cfg(unix)]
#[test]
fn a_paused_member_is_down() {
    use rustix::process::{Pid, Signal, kill_process};

    let cluster = Cluster::bootstrapped();
    let pid = cluster.servers[1].as_ref().unwrap().pid();
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), Signal::STOP).unwrap();
    let finding = only(&["--nodes", &cluster.addresses[0]], "no-fault-tolerance");
    assert_eq!(finding.node.as_deref(), Some("n1"));
}

#[test]
fn nodes_waiting_for_a_peer_are_reported_as_not_bootstrapped() {
    let mut cluster = Cluster::new();
    cluster.start(0);
    let finding = only(&["--nodes", &cluster.addresses[0]], "not-formed");
    assert!(finding.problem.contains(&cluster.addresses[2]), "{finding:?}");
    // Nodes that have all lost their disks look the same.
    assert!(finding.remedy.contains("`skiff restore`"), "{finding:?}");
}

#[test]
fn an_empty_node_at_a_members_address_gets_the_complete_command() {
    let mut cluster = Cluster::bootstrapped_with(|_| vec!["--admission", "invitation"]);
    let address = cluster.addresses[0].clone();
    let flags = ["--nodes", &address];
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.dir(2)).unwrap();
    cluster.serve(2, &["--no-bootstrap"]);
    let repair = format!("skiff member replace n2 {}", cluster.addresses[2]);
    let is_repair = |one: &findings::Finding| one.command.starts_with(&repair);
    let found = findings::until(&flags, |found| found.iter().any(is_repair));
    let finding = found.into_iter().find(is_repair).unwrap();
    assert!(finding.remedy.contains("mount"), "{finding:?}");
    run(&finding.command.split(' ').skip(1).collect::<Vec<_>>());
    healthy(&flags);
}

#[test]
fn a_member_that_receives_a_slow_snapshot_lags() {
    let options = ["--snapshot-after=10", "--log-keep=1,1KiB", "--snapshot-rate=64KiB"];
    let mut cluster = Cluster::new();
    (0..3).for_each(|node| cluster.start_with(node, &options));
    let slow = follower(&cluster);
    cluster.kill(slow);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::<Kv>::new("skiff", &cluster.addresses).unwrap().with_timeout(TIMEOUT);
        for key in 0..60 {
            client.command_once(Command::put(key.to_string(), vec![7; 100_000])).await.unwrap();
        }
    });
    cluster.start_with(slow, &options);
    let finding = only(&["--nodes", &cluster.addresses[slow]], "member-lagging");
    assert_eq!(finding.node, Some(format!("n{slow}")));
    assert!(finding.problem.contains("entries behind the leader"), "{finding:?}");
}

#[test]
fn a_second_instance_at_a_members_address_is_found_from_any_member() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(2);
    let dir = cluster.dir(3);
    let own = ["--data-dir", path(&dir), "--listen", &cluster.addresses[2], "--id", "n2"];
    run(&[&["init"], &own[..]].concat());
    let _second = Server::start(&[&own[..], &["--no-bootstrap"]].concat());
    let finding = only(&["--nodes", &cluster.addresses[0]], "two-instances");
    assert!(finding.problem.contains(&cluster.addresses[2]), "{finding:?}");
}

#[test]
fn a_deleted_data_directory_is_critical() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let dir = root.path().join("data");
    let _server = Server::start(&["--bootstrap", "--listen", &address, "--data-dir", path(&dir)]);
    healthy(&["--nodes", &address]);
    std::fs::remove_dir_all(&dir).unwrap();
    assert_eq!(only(&["--nodes", &address], "data-missing").severity, "critical");
}
