//! A data directory of etcd that `skiff etcd` has taken over. It has the history of the fixture
//! `etcd`: etcd itself committed the first part and enabled authentication, and Skiff the rest.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::{
    etcd::Etcd,
    etcd_command::{identity, initial_flags, listen_flags, spawn},
    etcd_users::{add_role, add_user, assert_users, log_in},
    releases_since, unpack,
    write::output,
};
use crate::common::{Server, free_address};

/// gRPC's status code.
const PERMISSION_DENIED: u64 = 7;

#[test]
fn an_imported_etcd_directory_keeps_what_etcd_and_skiff_have_written() {
    for release in releases_since("2bbf032") {
        let root = unpack(release, "etcd-imported");
        let written = fs::read(root.path().join("identity.json")).unwrap();
        let written: Value = serde_json::from_slice(&written).unwrap();
        let dir = root.path().join("a.etcd");
        let original = fs::read(dir.join("member.imported/snap/db")).unwrap();
        let peer = free_address();
        for flags in [initial_flags(&peer), Vec::new()] {
            let mut node = spawn(root.path(), &peer, &flags);
            assert_users(&mut node, &["reader", "root"]);
            log_in(&mut node, "root", "secret");
            assert_eq!(identity(&node), written);
            // A second import would lose the revisions that Skiff has added.
            node.assert_whole_history();

            log_in(&mut node, "reader", "größe");
            assert_eq!(node.ok("kv/range", json!({ "key": "keyA" }))["kvs"][0]["value"], "val3");
            assert_eq!(node.call("kv/put", json!({ "key": "keyA" }))["code"], PERMISSION_DENIED);
            node.server.kill();
        }
        // This file keeps etcd from starting in the directory.
        assert!(dir.join("member/snap").is_file());
        assert!(fs::read(dir.join("member/imported/snap/db")).unwrap() == original);
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("etcd-imported");
    fs::create_dir(&root).unwrap();
    let peer = free_address();
    write_with_etcd(&root, &peer);

    let mut node = spawn(&root, &peer, &initial_flags(&peer));
    node.server.wait_for_line("the import is complete");
    log_in(&mut node, "root", "secret");
    node.write_late_history();
    fs::write(root.join("identity.json"), identity(&node).to_string()).unwrap();
    node.server.kill();
}

fn write_with_etcd(root: &Path, peer: &str) {
    let address = free_address();
    let mut etcd = Command::new("etcd");
    etcd.args(listen_flags(peer, &address)).args(initial_flags(peer)).current_dir(root);
    // The lowest cost keeps the tests' logins fast.
    etcd.arg("--bcrypt-cost=4");
    let mut node = Etcd::attach_after("serving client traffic", Server::spawn(etcd), address);
    node.wait_until_serving();
    node.write_early_history();
    node.ok("auth/role/add", json!({ "name": "root" }));
    add_user(&node, "root", "secret", "root");
    add_role(&node, "reader", "READ");
    add_user(&node, "reader", "größe", "reader");
    node.ok("auth/enable", json!({}));

    // Skiff refuses the directory of a killed etcd.
    let terminate = Command::new("kill").arg(node.server.pid().to_string()).status();
    assert!(terminate.unwrap().success());
    node.server.ended();
}
