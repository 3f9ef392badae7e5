//! The directory of a node that was started as `skiff etcd`, at etcd's default path. It has the same
//! history as the fixture `etcd`.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{etcd::Etcd, releases_since, run, unpack, write::output};
use crate::common::{Server, command, free_address};

const TOKEN: &str = "fixture-token";

#[test]
fn a_directory_of_skiff_etcd_keeps_its_identity_history_and_leases() {
    for release in releases_since("928033d") {
        let root = unpack(release, "etcd-command");
        let written = fs::read(root.path().join("identity.json")).unwrap();
        let written: Value = serde_json::from_slice(&written).unwrap();
        let peer = free_address();
        // Without the flags of the first start, the token must come from the directory.
        for flags in [initial_flags(&peer), Vec::new()] {
            let mut node = start(root.path(), &peer, &flags);
            assert_eq!(identity(&node), written);
            node.assert_whole_history();
            run(&["status", "--nodes", &peer, "--cluster", TOKEN]);
            node.server.kill();
        }
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("etcd-command");
    fs::create_dir(&root).unwrap();
    let peer = free_address();
    let mut node = start(&root, &peer, &initial_flags(&peer));
    node.write_history(|| run(&["snapshot", "take", "--nodes", &peer, "--cluster", TOKEN]));
    fs::write(root.join("identity.json"), identity(&node).to_string()).unwrap();
    node.server.kill();
}

pub(super) fn initial_flags(peer: &str) -> Vec<String> {
    vec![
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster=a=http://{peer}"),
        format!("--initial-cluster-token={TOKEN}"),
        "--initial-cluster-state=new".to_owned(),
    ]
}

pub(super) fn listen_flags(peer: &str, client: &str) -> Vec<String> {
    vec![
        "--name=a".to_owned(),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
    ]
}

/// Starts `skiff etcd`, and waits until its port is open.
pub(super) fn spawn(root: &Path, peer: &str, flags: &[String]) -> Etcd {
    let address = free_address();
    let mut etcd = command(&["etcd"]);
    etcd.args(listen_flags(peer, &address)).args(flags).current_dir(root);
    Etcd::attach(Server::spawn(etcd), address)
}

fn start(root: &Path, peer: &str, flags: &[String]) -> Etcd {
    let node = spawn(root, peer, flags);
    node.wait_until_serving();
    node
}

/// The IDs by which etcd's clients know the cluster and its only member.
pub(super) fn identity(node: &Etcd) -> Value {
    let list = node.ok("cluster/member/list", json!({}));
    let members = list["members"].as_array().unwrap();
    assert_eq!(members.len(), 1, "{list}");
    assert_eq!(members[0]["name"], "a");
    json!({
        "cluster": list["header"]["cluster_id"].as_str().unwrap(),
        "member": members[0]["ID"].as_str().unwrap(),
    })
}
