//! Mistakes that would leave two clusters, each of which looks healthy.

use std::fs;

use tokio::runtime::Runtime;

use super::{
    discovery::{relay, status_until},
    findings::{healthy, induced, only},
    run,
};
use crate::{
    common::{Cluster, Server, command, eventually, free_address, name, path, wait_until_removed},
    http_server::ask,
};

/// Three stopped members, whose backup is in the place of a fourth node's directory.
fn stopped() -> Cluster {
    let mut cluster = Cluster::bootstrapped();
    cluster.ok(&["put", "k", "v"]);
    cluster.ok(&["backup", path(&cluster.dir(3))]);
    cluster.kill_at_once(&[0, 1, 2]);
    cluster
}

fn restore(cluster: &Cluster, node: usize) {
    let dir = cluster.dir(node);
    fs::remove_dir_all(&dir).unwrap();
    let member = ["--id", &name(node), "--listen", cluster.address(node), "--data-dir", path(&dir)];
    run(&[&["restore", path(&cluster.dir(3))], &member[..]].concat());
}

fn recover(cluster: &Cluster, node: usize) {
    run(&["recover", path(&cluster.dir(node)), "--yes", "--force"]);
}

#[track_caller]
fn assert_unready(cluster: &Cluster, node: usize) {
    let finding = only(&["--nodes", cluster.address(node)], "two-instances");
    assert_eq!(finding.severity, "critical");
    assert!(finding.problem.contains("restored or recovered separately"), "{finding:?}");
}

#[test]
fn restoring_on_every_member_leaves_none_ready_until_one_is_chosen() {
    let mut cluster = stopped();
    for node in 0..3 {
        restore(&cluster, node);
        cluster.serve(node, &["--no-bootstrap"]);
    }
    (0..3).for_each(|node| assert_unready(&cluster, node));
    cluster.kill(0);
    cluster.serve(0, &["--no-bootstrap"]);
    assert_unready(&cluster, 0);

    // The doctor's command makes one cluster of them.
    let kept = cluster.address(0).to_owned();
    let finding = only(&["--nodes", &kept], "two-instances");
    for node in [1, 2] {
        cluster.kill(node);
        fs::remove_dir_all(cluster.dir(node)).unwrap();
        cluster.serve(node, &["--no-bootstrap"]);
        let command = finding.command.replace("ADDRESS", cluster.address(node)) + " --timeout 30s";
        run(&command.split(' ').skip(1).collect::<Vec<_>>());
    }
    healthy(&["--nodes", &cluster.nodes()]);
}

#[test]
fn a_recovered_node_finds_a_second_recovery_or_a_restore() {
    for second in [recover, restore] {
        let mut cluster = stopped();
        recover(&cluster, 0);
        cluster.serve(0, &["--no-bootstrap"]);
        // That the former members are gone is no problem.
        healthy(&["--nodes", cluster.address(0)]);
        let status = status_until(&["--nodes", cluster.address(0)], |_| true);
        assert!(!status.contains(cluster.address(1)), "{status}");
        second(&cluster, 1);
        cluster.serve(1, &["--no-bootstrap"]);
        (0..2).for_each(|node| assert_unready(&cluster, node));
    }
}

#[test]
fn nodes_that_are_restored_at_new_addresses_find_each_other_as_peers() {
    let mut cluster = stopped();
    cluster.addresses = Cluster::new().addresses;
    for node in 0..2 {
        restore(&cluster, node);
        cluster.start(node);
    }
    (0..2).for_each(|node| assert_unready(&cluster, node));
}

#[test]
fn restores_with_one_name_find_each_other_as_peers() {
    let original = stopped();
    let mut cluster = Cluster::of(2);
    let peers = cluster.nodes();
    for node in 0..2 {
        let address = cluster.address(node).to_owned();
        let dir = cluster.dir(node);
        let place = ["--id", "same", "--listen", &address, "--data-dir", path(&dir)];
        run(&[&["restore", path(&original.dir(3))], &place[..]].concat());
        cluster.start_as(node, command(&[&["serve", "--peers", &peers], &place[..]].concat()));
    }
    for node in 0..2 {
        cluster.server(node).wait_for_line("restored or recovered separately");
    }
}

#[test]
fn restores_that_have_each_grown_find_each_other_as_peers() {
    let original = stopped();
    let mut cluster = Cluster::of(4);
    for (restored, added) in [(0, 1), (2, 3)] {
        let address = cluster.address(restored).to_owned();
        let dir = cluster.dir(restored);
        let member = ["--id", &name(restored), "--listen", &address, "--data-dir", path(&dir)];
        run(&[&["restore", path(&original.dir(3))], &member[..]].concat());
        cluster.serve(restored, &["--no-bootstrap"]);
        cluster.serve(added, &["--no-bootstrap"]);
        Cluster::ok_at(&address, &["member", "add", cluster.address(added)]);
    }
    cluster.kill_at_once(&[0, 1, 2, 3]);
    (0..4).for_each(|node| cluster.start(node));
    // The added members do not know how large the original was.
    for node in 0..4 {
        cluster.server(node).wait_for_line("restored or recovered separately");
    }
}

#[test]
fn a_copy_at_a_spare_peer_address_does_not_stop_a_restored_cluster() {
    let mut cluster = stopped();
    let spare = free_address();
    let peers = format!("{},{spare}", cluster.nodes());
    restore(&cluster, 0);
    for node in 0..3 {
        if node > 0 {
            fs::remove_dir_all(cluster.dir(node)).unwrap();
        }
        cluster.serve(node, &["--peers", &peers, "--no-bootstrap"]);
    }
    cluster.run_until(&["status"], "leads 3 voters");

    let copy = cluster.dir(4);
    let place = ["--id", "drill", "--listen", &spare, "--data-dir", path(&copy)];
    run(&[&["restore", path(&cluster.dir(3))], &place[..]].concat());
    let _copy = Server::start(&place);
    cluster.server(0).wait_for_line("`drill` belongs to cluster instance");
    let status = Cluster::ok_at(cluster.address(0), &["status"]);
    assert!(!status.contains("separately"), "{status}");
    cluster.ok(&["put", "k", "w"]);
}

#[test]
fn a_removed_node_that_lists_only_itself_creates_no_cluster_when_it_rejoins() {
    let mut cluster = Cluster::bootstrapped();
    cluster.ok(&["member", "remove", "n2"]);
    wait_until_removed(&cluster.dir(2));
    // The node learns only by dialling that this address is its own.
    let alias = free_address();
    let runtime = Runtime::new().unwrap();
    relay(&runtime, &alias, cluster.address(2));
    // The second start finds the directory already emptied.
    for _ in 0..2 {
        cluster.kill(2);
        cluster.serve(2, &["--peers", &alias, "--bootstrap", "--rejoin"]);
        cluster.server(2).wait_for_line("the peer list leads only to this node");
    }
}

#[test]
fn a_peer_address_that_leads_to_another_peer_creates_no_cluster() {
    let mut cluster = Cluster::new();
    let runtime = Runtime::new().unwrap();
    relay(&runtime, cluster.address(2), cluster.address(0));
    let http = free_address();
    cluster.start_with(0, &["--metrics", &http]);
    cluster.start(1);
    induced(&["--nodes", cluster.address(1)], |findings| {
        findings.iter().any(|one| one.code == "not-formed" && one.problem.contains("lead to `n0`"))
    });
    eventually(
        "the probe's reason",
        || matches!(ask(&http, "GET", "/readyz"), (503, why) if why.contains("lead to `n0`")),
    );
    drop(runtime);
    cluster.start(2);
    cluster.server(0).wait_for_line("member of a cluster of 3");
}

#[test]
fn nodes_that_were_each_recovered_twice_find_each_other() {
    let mut cluster = stopped();
    for node in [0, 0, 1, 1] {
        recover(&cluster, node);
    }
    (0..2).for_each(|node| cluster.serve(node, &["--no-bootstrap"]));
    (0..2).for_each(|node| assert_unready(&cluster, node));
}
