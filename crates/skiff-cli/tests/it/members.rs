//! Members join, leave and rejoin, as real processes with real files.

#[cfg(target_os = "linux")]
mod host_names;
mod operating;

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::common::{self, Cluster, eventually, free_address, name, segments, skiff, such_that};

/// One node that leads its own cluster, which any node may join.
fn lone() -> Cluster {
    let mut nodes = Cluster::of(1);
    nodes.serve(0, &["--bootstrap", "--admission", "open"]);
    nodes.server(0).wait_for_line("leads in term");
    nodes
}

/// Three nodes that store a value.
fn bootstrapped() -> Cluster {
    let nodes = Cluster::bootstrapped();
    nodes.ok(&["put", "k", "v"]);
    nodes
}

/// Starts another node, which waits to be invited.
fn waiting(nodes: &mut Cluster) -> (usize, String) {
    let node = nodes.add();
    nodes.serve(node, &["--no-bootstrap"]);
    nodes.server(node).wait_for_line("listens on");
    (node, nodes.addresses[node].clone())
}

/// The name and role of each member, according to the leader.
fn members(nodes: &Cluster) -> Vec<String> {
    let members: Vec<Value> =
        serde_json::from_str(&nodes.ok(&["member", "list", "--json"])).unwrap();
    let word = |member: &Value, key: &str| member[key].as_str().unwrap().to_owned();
    members.iter().map(|one| format!("{} {}", word(one, "name"), word(one, "role"))).collect()
}

#[track_caller]
fn until_members(nodes: &Cluster, wanted: &[&str]) {
    eventually(&format!("{wanted:?}"), || such_that(members(nodes), |members| members == wanted));
}

fn leader(nodes: &Cluster) -> usize {
    let table = nodes.ok(&["member", "list"]);
    let line = table.lines().find(|line| line.trim_end().ends_with("leader"));
    let id = line.unwrap_or_else(|| panic!("no leader: {table}")).split_whitespace().next();
    (0..nodes.servers.len()).find(|node| id == Some(&name(*node))).unwrap()
}

fn kill_follower(nodes: &mut Cluster) -> usize {
    let follower = (leader(nodes) + 1) % 3;
    nodes.kill(follower);
    follower
}

/// Kills the leader, so that a write needs the votes of both other nodes.
#[track_caller]
fn assert_all_vote(nodes: &mut Cluster) {
    until_members(nodes, &["n0 voter", "n1 voter", "n2 voter"]);
    nodes.kill(leader(nodes));
    nodes.ok(&["put", "k", "w"]);
    assert_eq!(nodes.ok(&["get", "k"]), "w\n");
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn cluster_grows_to_three_nodes_and_each_is_replaced() {
    let mut nodes = lone();
    nodes.ok(&["put", "k", "v"]);
    let (_, address) = waiting(&mut nodes);
    nodes.ok(&["member", "add", &address]);
    // The third node asks to join by itself, through a member that did not bootstrap the cluster.
    let third = nodes.add();
    nodes.serve(third, &["--peers", &address]);
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
    assert_eq!(nodes.ok(&["get", "k"]), "v\n");
    for old in 0..3 {
        let (new, address) = waiting(&mut nodes);
        let name = name(old);
        nodes.ok(&["member", "replace", &name, &address]);
        let key = format!("after-{old}");
        nodes.ok(&["put", &key, "v"]);
        assert_eq!(new, old + 3);
        nodes.server(old).wait_for_line("this node was removed from its cluster");
        nodes.kill(old);
    }
    until_members(&nodes, &["n3 voter", "n4 voter", "n5 voter"]);
    assert_eq!(nodes.ok(&["get", "after-0"]), "v\n");
}

#[test]
fn cluster_shrinks_to_one_node_and_grows_again() {
    let mut nodes = lone();
    for _ in 0..2 {
        let (_, address) = waiting(&mut nodes);
        nodes.ok(&["member", "add", &address]);
    }
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
    let leader = leader(&nodes);
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    for other in &others {
        let name = name(*other);
        nodes.ok(&["member", "remove", &name]);
        nodes.server(*other).wait_for_line("this node was removed from its cluster");
        common::wait_until_removed(&nodes.dir(*other));
    }
    nodes.ok(&["put", "k", "alone"]);
    let address = nodes.addresses[leader].clone();
    for other in others {
        nodes.kill(other);
        // The removed node stays out of the cluster until it is started with `--rejoin`.
        nodes.serve(other, &["--peers", &address]);
        nodes.server(other).wait_for_line("--rejoin");
        assert!(!nodes.server(other).ended().success());
        nodes.serve(other, &["--peers", &address, "--rejoin"]);
        nodes.server(other).wait_for_line("follows");
        let kept = fs::read_dir(nodes.dir(other)).unwrap();
        let kept = kept.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        assert!(kept.into_iter().any(|name| name == "aside-1-IDENTITY"), "nothing is deleted");
    }
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
    assert_eq!(nodes.ok(&["get", "k"]), "alone\n");
}

#[test]
fn removed_leader_is_succeeded_by_another_voter() {
    let mut nodes = lone();
    for _ in 0..2 {
        let (_, address) = waiting(&mut nodes);
        nodes.ok(&["member", "add", &address]);
    }
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
    let leader = leader(&nodes);
    let name = name(leader);
    nodes.ok(&["member", "remove", &name]);
    nodes.server(leader).wait_for_line("this node was removed from its cluster");
    nodes.kill(leader);
    nodes.ok(&["put", "k", "v"]);
    assert_ne!(self::leader(&nodes), leader);
}

#[test]
fn wiped_node_rejoins_with_its_original_flags() {
    let mut nodes = bootstrapped();
    let wiped = kill_follower(&mut nodes);
    fs::remove_dir_all(nodes.dir(wiped)).unwrap();
    nodes.start(wiped);
    // The peers wait before they replace the member, in case this is a second node with the same
    // name.
    nodes.server(wiped).wait_for_line("the node replaces that member");
    nodes.server(wiped).wait_for_line("follows");
    assert_all_vote(&mut nodes);
}

/// No admin request is needed: only the node's own options change.
#[test]
fn node_restarted_at_a_new_address_stays_a_member() {
    let mut nodes = bootstrapped();
    let moved = kill_follower(&mut nodes);
    nodes.addresses[moved] = free_address();
    nodes.start(moved);
    nodes.server(moved).wait_for_line("follows");
    eventually("the new address", || {
        such_that(nodes.ok(&["member", "list"]), |list| list.contains(nodes.address(moved)))
    });
    assert_all_vote(&mut nodes);
}

/// The whole log is deleted, which cannot be repaired. All other files stay in the directory.
#[test]
fn node_that_lost_its_log_rejoins() {
    let mut nodes = bootstrapped();
    let lost = kill_follower(&mut nodes);
    let dir = nodes.dir(lost);
    segments(&dir).iter().for_each(|file| fs::remove_file(file).unwrap());
    nodes.start(lost);
    nodes.server(lost).wait_for_line("this node's data is lost");
    nodes
        .server(lost)
        .wait_for_line("rejoining as a new node: the other members hold all committed entries");
    assert_all_vote(&mut nodes);
    let is_quarantined = |file: &PathBuf| file.to_str().unwrap().contains("aside-1-snapshot-");
    assert!(files(&dir).iter().any(is_quarantined), "{:?}", files(&dir));
}

/// The directory is replaced by a copy from before the node's last start. The same process then
/// continues as a new node.
#[test]
fn node_with_a_stale_data_directory_rejoins() {
    let mut nodes = bootstrapped();
    let old = kill_follower(&mut nodes);
    let dir = nodes.dir(old);
    let copies = files(&dir).into_iter().map(|file| (fs::read(&file).unwrap(), file));
    let copies: Vec<_> = copies.collect();
    for _ in 0..2 {
        nodes.start(old);
        nodes.server(old).wait_for_line("follows");
        nodes.kill(old);
    }
    files(&dir).iter().for_each(|file| fs::remove_file(file).unwrap());
    copies.iter().for_each(|(bytes, file)| fs::write(file, bytes).unwrap());
    nodes.start(old);
    nodes.server(old).wait_for_line("this node's data directory is stale");
    nodes
        .server(old)
        .wait_for_line("rejoining as a new node: the other members hold all committed entries");
    assert_all_vote(&mut nodes);
}

#[test]
fn membership_change_ends_without_a_retry_after_the_leader_is_killed() {
    let mut nodes = lone();
    for _ in 0..3 {
        let (_, address) = waiting(&mut nodes);
        nodes.ok(&["member", "add", &address]);
    }
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter", "n3 voter"]);
    let leader = leader(&nodes);
    let gone = (leader + 1) % 4;
    let (_, address) = waiting(&mut nodes);
    // The client times out almost at once, while the new node is still becoming a voter.
    let name = name(gone);
    let at = nodes.addresses[leader].clone();
    let args = ["member", "replace", &name, &address, "--nodes", &at, "--timeout", "30ms"];
    drop(skiff(&args));
    nodes.kill(leader);
    nodes.ok(&["put", "k", "v"]);
    let is_voter = |member: &String| member.ends_with("voter");
    eventually("the end of the change", || {
        such_that(members(&nodes), |members| members.len() == 4 && members.iter().all(is_voter))
    });
    assert_eq!(nodes.ok(&["get", "k"]), "v\n");
}
