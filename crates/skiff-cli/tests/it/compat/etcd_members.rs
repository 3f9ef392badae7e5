//! Two etcd nodes and a backup with version 2 of the store, which holds the added members.
//!
//! `a` has created the cluster, and `b` was added and started. Two further members were added and
//! never started: a learner before the snapshots and the backup, and a voter in the log's tail.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{
    etcd::{Etcd, restore_without_jump},
    releases_since, run, unpack,
    write::output,
};
use crate::common::{eventually, free_address, output_text, path, skiff, such_that};

/// The leader keeps inviting the recorded addresses. Under the default name, it could admit the node
/// of another test.
const CLUSTER: &str = "etcd-members";

#[test]
fn an_etcd_cluster_keeps_its_added_members() {
    for release in releases_since("2bbf032") {
        let root = unpack(release, "etcd-members");
        let written = fs::read(root.path().join("members.json")).unwrap();
        let mut written: Vec<Value> = serde_json::from_slice(&written).unwrap();
        let names: Vec<_> = written.iter().map(|member| member["name"].as_str()).collect();
        assert_eq!(names, [Some("a"), Some("b"), None, None]);

        let addresses = [free_address(), free_address()];
        let peers = ["--peers", &addresses.join(",")];
        let a = spawn(root.path(), "a", &addresses[0], &peers);
        let b = spawn(root.path(), "b", &addresses[1], &peers);
        for (node, member) in [&a, &b].into_iter().zip(&written) {
            node.wait_until_serving();
            node.assert_whole_history();
            wait_for_members(node, &written);
            let status = node.ok("maintenance/status", json!({}));
            assert_eq!(status["header"]["member_id"], member["ID"]);
        }

        let removed = written.remove(2);
        a.ok("cluster/member/remove", json!({ "ID": removed["ID"] }));
        wait_for_members(&b, &written);
    }
}

#[test]
fn a_backup_of_store_version_2_restores_without_its_members() {
    for release in releases_since("2bbf032") {
        let root = unpack(release, "etcd-members");
        let backup = root.path().join("backup");
        let inspected = output_text(&skiff(&["snapshot", "inspect", path(&backup)]));
        let machine = inspected.lines().find(|line| line.trim_start().starts_with("machine"));
        assert!(machine.is_some_and(|line| line.contains("version 2")), "{inspected}");

        let address = free_address();
        restore_without_jump(root.path(), &address);
        let node = spawn(root.path(), "r", &address, &[]);
        node.wait_until_serving();
        node.assert_early_history();
        let names: Vec<_> = members(&node).iter().map(|member| member["name"].clone()).collect();
        assert_eq!(names, ["r"]);
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("etcd-members");
    let addresses = [free_address(), free_address()];
    let mut a = spawn(&root, "a", &addresses[0], &["--bootstrap"]);
    a.wait_until_serving();
    let added = add(&a, &addresses[1], false);
    let mut b = spawn(&root, "b", &addresses[1], &["--no-bootstrap"]);
    eventually("`b` to be a voter", || {
        let voter = json!({ "ID": added["ID"], "name": "b" });
        such_that(members(&a), |members| members.contains(&voter))
    });
    b.wait_until_serving();

    let learner = add(&a, &free_address(), true);
    a.write_history(|| {
        let backup = root.join("backup");
        run(&["backup", path(&backup), "--nodes", &addresses[0], "--cluster", CLUSTER]);
        for address in &addresses {
            run(&["snapshot", "take", "--nodes", address, "--cluster", CLUSTER]);
        }
    });
    let voter = add(&a, &free_address(), false);
    let written = members(&a);
    assert_eq!(written[2..], [learner, voter]);
    wait_for_members(&b, &written);
    fs::write(root.join("members.json"), json!(written).to_string()).unwrap();
    a.server.kill();
    b.server.kill();
}

fn spawn(root: &Path, name: &str, listen: &str, options: &[&str]) -> Etcd {
    let options = [&["--id", name, "--cluster", CLUSTER], options].concat();
    Etcd::spawn(&root.join(name), listen, &options)
}

/// Adds a member, and returns its description.
fn add(node: &Etcd, address: &str, is_learner: bool) -> Value {
    let request = json!({ "peerURLs": [format!("http://{address}")], "isLearner": is_learner });
    node.ok("cluster/member/add", request)["member"].clone()
}

/// The started members by name, without their URLs, which change with each start. Then the others,
/// learners first.
fn members(node: &Etcd) -> Vec<Value> {
    let list = node.ok("cluster/member/list", json!({}));
    let mut members = list["members"].as_array().unwrap().clone();
    for member in members.iter_mut().filter(|member| member["name"].is_string()) {
        member.as_object_mut().unwrap().retain(|field, _| !field.ends_with("URLs"));
    }
    members.sort_by_key(|member| {
        let name = member["name"].as_str().map(str::to_owned);
        (name.is_none(), name, member["isLearner"] != true)
    });
    members
}

fn wait_for_members(node: &Etcd, wanted: &[Value]) {
    eventually(&format!("{wanted:?}"), || such_that(members(node), |found| found == wanted));
}
