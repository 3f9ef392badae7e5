//! `skiff serve --engine`: clusters that mix in-memory nodes and nodes with a database.

mod corruption;
mod on_demand;

use std::{fs, ops::Range};

use serde_json::Value;

use crate::common::{
    self, Cluster, Server, eventually, free_address, output_text, path, skiff, such_that,
};

/// The database's file in a data directory.
const FILE: &str = "machine-kv.redb";
/// Keeps almost none of the log, so that a node that was down needs a snapshot.
const LITTLE_LOG: [&str; 4] = ["--log-keep", "1", "--snapshot-after", "never"];

fn options(engine: &str) -> Vec<&str> {
    [&["--engine", engine][..], &LITTLE_LOG].concat()
}

fn bootstrapped(engines: [&str; 3]) -> Cluster {
    Cluster::bootstrapped_with(|node| options(engines[node]))
}

fn put(nodes: &Cluster, keys: Range<u32>) {
    for key in keys {
        nodes.ok(&["put", &format!("key-{key:03}"), &format!("value {key}")]);
    }
}

/// The keys and values of one node, once it has applied every committed entry.
#[track_caller]
fn holds(nodes: &Cluster, node: usize) -> String {
    let highest = |statuses: String, field: &str| {
        let all = statuses.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        all.filter_map(|one| one["status"][field].as_u64()).max().unwrap_or(0)
    };
    let at = nodes.address(node);
    let wanted = highest(nodes.ok(&["status", "--json"]), "committed");
    eventually(&format!("node {node} to apply entry {wanted}"), || {
        such_that(highest(ask(&["status", "--json"], at), "applied"), |index| *index >= wanted)
    });
    ask(&["list", "--local"], at)
}

/// Makes each of these nodes take a snapshot and compact its log.
fn snapshots(nodes: &Cluster, which: &[usize]) {
    for node in which {
        ask(&["snapshot", "take"], nodes.address(*node));
    }
}

#[track_caller]
fn ask(args: &[&str], nodes: &str) -> String {
    Cluster::ok_at(nodes, args)
}

/// Each engine installs the other's snapshot, and all nodes reach the same state. A backup can then
/// be restored with either engine.
#[test]
fn both_engines_install_each_others_snapshots() {
    let mut nodes = bootstrapped(["memory", "redb", "redb"]);
    put(&nodes, 0..10);
    nodes.kill(0);
    put(&nodes, 10..20);
    snapshots(&nodes, &[1, 2]);
    put(&nodes, 20..22);
    nodes.start_with(0, &options("memory"));
    let all = holds(&nodes, 0);
    assert_eq!(all.lines().count(), 22, "{all}");
    nodes.kill(1);
    put(&nodes, 22..30);
    snapshots(&nodes, &[0, 2]);
    nodes.ok(&["transfer", "--to", "n0"]);
    nodes.start_with(1, &options("redb"));
    let all = holds(&nodes, 1);
    assert_eq!(all.lines().count(), 30, "{all}");
    assert!((0..3).all(|node| holds(&nodes, node) == all));
    nodes.ok(&["delete", "key-000"]);
    assert!((0..3).all(|node| !holds(&nodes, node).contains("key-000")));

    let file = nodes.directory.path().join("backup");
    nodes.ok(&["backup", path(&file)]);
    let inspected = output_text(&skiff(&["snapshot", "inspect", path(&file)]));
    assert!(inspected.contains("encoded as `msgpack-named`"), "{inspected}");
    let all = holds(&nodes, 2);
    for engine in ["memory", "redb"] {
        let dir = nodes.directory.path().join(engine);
        let at = free_address();
        let restored = skiff(&["restore", path(&file), "--data-dir", path(&dir), "--id", "r"]);
        assert!(restored.status.success(), "{}", output_text(&restored));
        let serve = ["--data-dir", path(&dir), "--listen", &at, "--engine", engine];
        let mut server = Server::start(&serve);
        server.wait_for_line("leads");
        assert_eq!(ask(&["list"], &at), all, "{engine}");
        assert_eq!(dir.join(FILE).exists(), engine == "redb");
    }
}

/// A directory is not bound to an engine: a file that an engine left there may be stale, but is
/// never wrong.
#[test]
fn a_node_changes_its_engine_and_changes_back() {
    let mut nodes = bootstrapped(["redb", "redb", "redb"]);
    put(&nodes, 0..5);
    for (engine, keys) in
        [("memory", 5..10), ("redb", 10..15), ("memory", 15..16), ("redb", 16..20)]
    {
        nodes.kill(0);
        put(&nodes, keys.start..keys.end - 1);
        snapshots(&nodes, &[1, 2]);
        nodes.start_with(0, &options(engine));
        put(&nodes, keys.end - 1..keys.end);
        assert_eq!(holds(&nodes, 0).lines().count(), keys.end as usize, "{engine}");
    }
    // A node that kept its engine recovers its state from the database file, not from the log.
    let all = holds(&nodes, 1);
    nodes.kill(1);
    nodes.start_with(1, &options("redb"));
    assert_eq!(holds(&nodes, 1), all);
}

#[test]
fn removed_node_quarantines_its_engine_file_and_rejoins() {
    let mut nodes = bootstrapped(["redb", "redb", "redb"]);
    put(&nodes, 0..5);
    nodes.ok(&["transfer", "--to", "n0"]);
    nodes.ok(&["member", "remove", "n2"]);
    nodes.server(2).wait_for_line("this node was removed from its cluster");
    common::wait_until_removed(&nodes.dir(2));
    nodes.kill(2);
    put(&nodes, 5..10);
    nodes.start_with(2, &[options("redb"), vec!["--rejoin"]].concat());
    nodes.server(2).wait_for_line("member of a cluster of 3");
    assert_eq!(holds(&nodes, 2), holds(&nodes, 0));
    let dir = nodes.dir(2);
    assert!(dir.join(FILE).exists());
    assert!(dir.join(format!("aside-1-{FILE}")).exists(), "its old file is set aside");
}

/// An engine's file is copied into the wrong directory. The error must give a remedy that works.
#[test]
fn engine_file_from_another_directory_is_rejected() {
    let mut nodes = bootstrapped(["redb", "memory", "memory"]);
    put(&nodes, 0..3);
    // A separate cluster provides the foreign file.
    let dir = nodes.directory.path().join("other");
    let at = free_address();
    let serve = ["--data-dir", path(&dir), "--listen", &at, "--engine", "redb"];
    let mut other = Server::start(&[&serve[..], &["--bootstrap"]].concat());
    other.wait_for_line("leads");
    ask(&["put", "strange", "thing"], &at);
    other.kill();
    nodes.kill(0);
    let file = nodes.dir(0).join(FILE);
    fs::copy(dir.join(FILE), &file).unwrap();
    nodes.start_with(0, &options("redb"));
    let reported = nodes.server(0).wait_for_line("belongs to cluster instance");
    assert!(
        reported.contains("use a state machine and a data directory that belong together"),
        "{reported}"
    );
    let from = path(&file).to_owned();
    let to = format!("{}.old", path(&file));
    #[cfg(unix)]
    nodes.server(0).wait_for_line(&format!("mv {from} {to}"));
    nodes.server(0).wait_for_line("skiff serve --engine redb --data-dir");
    assert!(!nodes.server(0).ended().success());
    fs::rename(from, to).unwrap();
    nodes.start_with(0, &options("redb"));
    assert_eq!(holds(&nodes, 0), holds(&nodes, 1));
    // The file is also rejected in an otherwise empty directory.
    let lone = nodes.directory.path().join("lone node");
    fs::create_dir(&lone).unwrap();
    fs::copy(dir.join(FILE), lone.join(FILE)).unwrap();
    let own = ["--data-dir", path(&lone), "--listen", &at, "--engine", "redb"];
    let mut server = Server::start(&[&own[..], &["--bootstrap"]].concat());
    server.wait_for_line("but the data directory is new");
    #[cfg(unix)]
    server.wait_for_line(&format!("mv '{0}' '{0}.old'", path(&lone.join(FILE))));
    assert!(!server.ended().success());
}

#[test]
fn redb_engine_requires_a_data_directory() {
    let output = skiff(&["serve", "--dev", "--engine", "redb"]);
    assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
    assert!(output_text(&output).contains("--data-dir"), "{}", output_text(&output));
}
