//! Operator mistakes, and the way back from outages, with real processes.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use crate::{
    common::{Cluster, Server, eventually, free_address, output_text, path, segments, skiff},
    http_server,
};

#[track_caller]
fn expect(output: &Output, code: i32, text: &str) {
    let printed = output_text(output);
    assert!(
        output.status.code() == Some(code) && printed.contains(text),
        "{}: {printed}",
        output.status
    );
}

fn at(nodes: &str, args: &[&str]) -> Output {
    skiff(&[args, &["--nodes", nodes, "--timeout", "15s"]].concat())
}

fn serve(dir: &Path, address: &str, args: &[&str]) -> Server {
    let mut server =
        Server::start(&[&["--data-dir", path(dir), "--listen", address], args].concat());
    server.wait_for_line("listens on");
    server
}

fn checksums(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files
        .filter(|file| !file.ends_with("LOCK"))
        .map(|file| (file.clone(), crc32c::crc32c(&fs::read(file).unwrap())))
        .collect()
}

#[test]
fn a_lost_quorum_is_recovered_and_the_old_members_are_fenced_out() {
    let mut cluster = Cluster::bootstrapped();
    let dir = cluster.dir(0);
    let survivor = cluster.addresses[0].clone();
    expect(&cluster.run(&["put", "k", "v"]), 0, "");
    eventually("a local read", || at(&survivor, &["get", "k", "--local"]).status.success());
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start(0);
    cluster.server(0).wait_for_line("listens on");
    for command in [&["get", "k", "--local"][..], &["snapshot", "take"]] {
        eventually("the refusal", || {
            let output = skiff(&[command, &["--nodes", &survivor, "--timeout", "500ms"]].concat());
            expect(&output, 1, "");
            output_text(&output).contains("has not replayed its log")
        });
    }
    let recover = |args: &[&str]| skiff(&[&["recover", path(&dir), "--force"], args].concat());
    expect(&recover(&["--yes"]), 1, "stop that node first");
    cluster.kill(0);

    let before = checksums(&dir);
    expect(&recover(&["--dry-run"]), 0, "may be lost: acknowledged writes");
    expect(&recover(&[]), 1, "not confirmed");
    expect(&recover(&["--yes", "--skip", "999"]), 2, "cannot skip entry 999");
    assert_eq!(checksums(&dir), before);
    expect(&recover(&["--yes"]), 0, "aside-1-*");
    let after = checksums(&dir);
    assert!(before.values().all(|original| after.values().any(|kept| kept == original)));

    (0..3).for_each(|node| cluster.start(node));
    cluster.server(1).wait_for_line("was recovered from this node's instance");
    expect(&at(&survivor, &["put", "k", "w"]), 0, "replaced v");
    expect(&at(&survivor, &["status"]), 0, "leads 1 voter");
    expect(&cluster.run(&["status"]), 1, "two instances");
}

/// Replaces node 0 of a stopped cluster by a new instance, and starts the old majority first.
fn the_old_majority_is_superseded(replace: impl Fn(&Cluster, &str)) {
    let mut cluster = Cluster::bootstrapped();
    let http = free_address();
    let backup = cluster.dir(9);
    let old = cluster.addresses[1..].join(",");
    cluster.ok(&["put", "k", "v"]);
    cluster.ok(&["backup", path(&backup)]);
    cluster.kill_at_once(&[0, 1, 2]);
    replace(&cluster, path(&backup));
    let start_old = |cluster: &mut Cluster| {
        cluster.start_with(1, &["--metrics", &http]);
        cluster.start(2);
    };
    start_old(&mut cluster);
    expect(&at(&old, &["put", "k", "old"]), 0, "");
    cluster.start(0);
    for _before_and_after_a_restart in 0..2 {
        (1..3).for_each(|node| drop(cluster.server(node).wait_for_line("serves nothing")));
        for command in [&["put", "k", "lost"][..], &["get", "k"], &["get", "k", "--local"]] {
            expect(&at(&old, command), 1, "serves nothing");
        }
        let (code, reason) = http_server::ask(&http, "GET", "/readyz");
        assert!(code == 503 && reason.contains("--clear-superseded-mark"), "{code}: {reason}");
        assert_eq!(http_server::ask(&http, "GET", "/livez").0, 200);
        expect(&at(&old, &["status"]), 1, "two instances");
        expect(&at(&old, &["doctor"]), 1, "--clear-superseded-mark");
        cluster.kill_at_once(&cluster.running().collect::<Vec<_>>());
        start_old(&mut cluster);
    }

    cluster.kill_at_once(&[1, 2]);
    for dir in [1, 2].map(|node| cluster.dir(node)) {
        expect(&skiff(&["recover", path(&dir), "--dry-run"]), 0, "has superseded this directory");
        assert!(
            output_text(&skiff(&["log", "repair-plan", path(&dir)])).contains("is superseded by")
        );
        let clear = |yes| skiff(&["recover", path(&dir), "--clear-superseded-mark", yes]);
        expect(&clear("--json"), 1, "not confirmed");
        expect(&clear("--yes"), 0, "cleared");
        expect(&clear("--yes"), 0, "nothing was changed");
    }
    cluster.start(0);
    start_old(&mut cluster);
    (1..3)
        .for_each(|node| drop(cluster.server(node).wait_for_line("recovered or restored from it")));
    expect(&at(&old, &["put", "k", "kept"]), 0, "replaced old");
    eventually("readiness", || http_server::ask(&http, "GET", "/readyz").0 == 200);
}

#[test]
fn a_member_that_lags_behind_a_superseded_one_is_superseded_too() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(2);
    eventually("a write", || cluster.run(&["put", "k", "v"]).status.success());
    expect(&at(cluster.address(1), &["get", "k"]), 0, "v");
    cluster.kill(0);
    expect(&skiff(&["recover", path(&cluster.dir(0)), "--yes", "--force"]), 0, "");
    cluster.start(0);
    cluster.server(1).wait_for_line("serves nothing");
    cluster.kill(0);
    cluster.start(2);
    cluster.server(2).wait_for_line("connected: `n1`");
    cluster.start(0);
    cluster.server(2).wait_for_line("serves nothing");
}

#[test]
fn a_recovery_supersedes_the_old_majority_until_an_operator_overrides_it() {
    the_old_majority_is_superseded(|cluster, _| {
        expect(&skiff(&["recover", path(&cluster.dir(0)), "--yes"]), 0, "");
    });
}

#[test]
fn a_restore_supersedes_the_old_majority_until_an_operator_overrides_it() {
    the_old_majority_is_superseded(|cluster, backup| {
        let dir = cluster.dir(0);
        let address = cluster.address(0);
        fs::remove_dir_all(&dir).unwrap();
        let place = ["--data-dir", path(&dir), "--id", "n0", "--listen", address];
        expect(&skiff(&[&["restore", backup], &place[..]].concat()), 0, "");
    });
}

#[test]
fn a_restored_copy_that_dials_the_cluster_does_not_affect_it() {
    let cluster = Cluster::bootstrapped();
    let address = free_address();
    let backup = cluster.dir(8);
    let copy = cluster.dir(9);
    cluster.ok(&["backup", path(&backup)]);
    expect(&skiff(&["restore", path(&backup), "--data-dir", path(&copy), "--id", "n0"]), 0, "");
    let _copy = serve(&copy, &address, &["--peers", &cluster.nodes()]);
    let warnings = || output_text(&cluster.run(&["status"])).matches("warning: ").count();
    eventually("a warning from each node", || warnings() >= 3);
    for command in [&["put", "k", "v"][..], &["member", "list"]] {
        cluster.ok(command);
    }
    cluster.run_until(&["status"], "leads 3 voters");
    assert!(!output_text(&cluster.run(&["status"])).contains("is not ready"));
}

#[test]
fn foreign_instance_at_a_dead_members_address_is_only_a_warning() {
    let mut cluster = Cluster::bootstrapped_with(|_| vec!["--quota", "1B"]);
    let spare = free_address();
    cluster.ok(&["put", "k", "v"]);
    let dir = cluster.dir(8);
    let healthy = cluster.addresses[..2].join(",");
    cluster.kill(2);
    expect(&skiff(&["init", "--data-dir", path(&dir), "--id", "n0"]), 0, "");
    let _stranger = serve(&dir, cluster.address(2), &["--no-bootstrap"]);
    for command in [&["member", "list"][..], &["status"]] {
        eventually("the warning", || {
            let output = at(&healthy, command);
            output.status.success() && output_text(&output).contains("but belongs to instance")
        });
    }
    for finding in ["warning [two-instances]", "critical [quota-reached]"] {
        eventually(finding, || output_text(&at(&healthy, &["doctor"])).contains(finding));
    }
    let _new = serve(&cluster.dir(9), &spare, &["--no-bootstrap"]);
    expect(&at(&healthy, &["member", "replace", "n2", &spare]), 0, "");
}

#[test]
fn recovery_is_refused_while_the_cluster_has_a_leader() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(0);
    expect(&cluster.run(&["put", "k", "v"]), 0, "");
    expect(&skiff(&["recover", path(&cluster.dir(0)), "--yes"]), 1, "a second live cluster");
    let missing = cluster.dir(9);
    expect(&skiff(&["recover", path(&missing), "--yes"]), 2, "holds no cluster data");
    assert!(!missing.exists());
}

#[test]
fn recovery_keeps_the_entries_before_a_corruption_and_names_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let mut server = serve(dir.path(), &address, &["--bootstrap", "--engine", "redb"]);
    for key in ["first", "second", "third"] {
        expect(&at(&address, &["put", key, "v"]), 0, "");
    }
    server.kill();
    let segment = segments(dir.path()).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    let second = bytes.windows(6).position(|window| window == b"second").unwrap();
    bytes[second] ^= 1;
    fs::write(segment, bytes).unwrap();
    let backup = dir.path().join("backup");
    expect(&skiff(&["backup", path(&backup), "--data-dir", path(dir.path())]), 5, "skiff recover");
    expect(&skiff(&["recover", path(dir.path()), "--yes"]), 0, "are dropped");
    let _server = serve(dir.path(), &address, &["--engine", "redb"]);
    assert_eq!(output_text(&at(&address, &["list"])), "first\tv\n");
}

#[test]
fn an_initialised_cluster_requires_invitations_on_every_member() {
    let cluster = Cluster::new();
    let [a, b, c] = [0, 1, 2].map(|node| cluster.addresses[node].as_str());
    let init = || skiff(&["init", "--data-dir", path(&cluster.dir(0)), "--id", "a"]);
    for wrong in ["http://127.0.0.1:7001", "::1:7001", "localhost"] {
        let output = skiff(&["init", "--data-dir", path(&cluster.dir(0)), "--listen", wrong]);
        expect(&output, 2, "invalid --listen");
    }
    expect(&init(), 0, "created instance");
    expect(&init(), 2, "already initialised");
    let mut first = serve(&cluster.dir(0), a, &["--no-bootstrap"]);
    let mut second = serve(&cluster.dir(1), b, &["--no-bootstrap"]);
    second.wait_for_line("bootstrapping is forbidden");
    expect(&at(a, &["member", "add", b]), 0, "");
    expect(&at(b, &["member", "remove", "a"]), 0, "");
    serve(&cluster.dir(2), c, &["--peers", b]).wait_for_line("by invitation only");

    first.wait_for_line("removed");
    crate::common::wait_until_removed(&cluster.dir(0));
    first.kill();
    let dir = cluster.dir(0);
    Server::start(&["--data-dir", path(&dir), "--listen", a, "--bootstrap", "--rejoin"])
        .wait_for_line("without bootstrap");
}

#[test]
fn clients_and_status_fail_on_two_instances_in_any_order() {
    let cluster = Cluster::new();
    let [a, b] = [0, 1].map(|node| cluster.addresses[node].as_str());
    let _servers =
        [0, 1].map(|node| serve(&cluster.dir(node), &cluster.addresses[node], &["--bootstrap"]));
    for node in [a, b] {
        expect(&at(node, &["put", "k", node]), 0, "");
    }
    let backup = cluster.dir(5);
    for nodes in [format!("{a},{b}"), format!("{b},{a}")] {
        for command in [
            &["get", "k"][..],
            &["put", "k", "v"],
            &["status"],
            &["member", "list"],
            &["backup", path(&backup)],
        ] {
            let output = at(&nodes, command);
            ["two instances", a, b].iter().for_each(|text| expect(&output, 1, text));
        }
    }
}

#[test]
fn second_instance_on_wiped_initial_members_fails_status_and_readiness() {
    let cluster = Cluster::new();
    let http = free_address();
    let founders = cluster.addresses[..2].join(",");
    let start = |node: usize| {
        let args = ["--peers", &founders, "--admission", "open", "--metrics", &http];
        serve(&cluster.dir(node), &cluster.addresses[node], &args[..if node == 0 { 6 } else { 4 }])
    };
    let first = [0, 1].map(start);
    expect(&at(&founders, &["put", "k", "old"]), 0, "");
    start(2).wait_for_line("member of a cluster");
    drop(first);
    (0..2).for_each(|node| fs::remove_dir_all(cluster.dir(node)).unwrap());
    let _second = [0, 1].map(start);
    eventually("readiness", || http_server::ask(&http, "GET", "/readyz").0 == 200);
    let _survivor = start(2);
    eventually(
        "the conflict",
        || matches!(http_server::ask(&http, "GET", "/readyz"), (503, why) if why.contains("lists its name or address")),
    );
    expect(&at(&founders, &["status"]), 1, "two instances");
}

#[test]
fn a_deleted_directory_refuses_writes_and_is_rescued_onto_a_new_volume() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let http = free_address();
    let [dir, backup, volume] = ["data", "backup", "volume"].map(|name| root.path().join(name));
    let mut server = serve(&dir, &address, &["--bootstrap", "--metrics", &http]);
    expect(&at(&address, &["put", "k", "rescued"]), 0, "");
    expect(&at(&address, &["snapshot", "take"]), 0, "");
    fs::remove_dir_all(&dir).unwrap();
    server.wait_for_line("refusing writes");
    expect(&at(&address, &["put", "late", "v"]), 1, "nothing was written");
    expect(&at(&address, &["delete", "k"]), 1, "nothing was written");
    expect(&at(&address, &["status"]), 0, "refuses writes");
    assert_eq!(http_server::ask(&http, "GET", "/readyz").0, 503);
    expect(&at(&address, &["backup", path(&backup)]), 0, "");
    server.kill();

    fs::create_dir_all(volume.join("lost+found")).unwrap();
    expect(&skiff(&["restore", path(&backup), "--data-dir", path(&volume), "--id", "r"]), 0, "");
    let _server = serve(&volume, &address, &[]);
    expect(&at(&address, &["get", "k"]), 0, "rescued");
}
