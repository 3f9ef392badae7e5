//! Promotion, arguments, warnings and the stale mark.

use std::path::Path;

use skiff::{
    Node, Tls,
    core::NodeId,
    disk::DiskPersistence,
    storage::{Identity, Opening, Persistence, Standing, Store},
};
use skiff_kv::Kv;

use super::{bootstrapped, leader, lone, members, until_members, waiting};
use crate::common::{Cluster, eventually, free_address, name, output_text, path, skiff, such_that};

fn open(dir: &Path, name: &str) -> Store {
    let cluster = "skiff".to_owned();
    let name = Some(name.to_owned());
    let opening = Opening { cluster, name, fresh_node: NodeId(1), ..Opening::default() };
    DiskPersistence::new(dir).open(&opening).unwrap()
}

#[test]
fn a_promoted_learner_stays_a_voter_after_a_restart_with_its_old_flags() {
    let mut nodes = lone();
    let learner = nodes.add();
    let leader = nodes.addresses[0].clone();
    let flags = ["--peers", &leader, "--learner"];
    nodes.serve(learner, &flags);
    until_members(&nodes, &["n0 voter", "n1 learner"]);
    nodes.server(learner).wait_for_line("follows");
    let promote = |name| skiff(&["member", "promote", name, "--nodes", &leader, "--timeout", "4s"]);

    let unknown = promote("n7");
    assert_eq!(unknown.status.code(), Some(1));
    assert!(output_text(&unknown).contains("no member is named `n7`; the members are `n0`, `n1`"));

    nodes.kill(learner);
    eventually("the leader to notice the closed connection", || {
        let status = nodes.ok(&["status", "--json"]).replace(' ', "");
        such_that(status, |status| !status.contains(r#""connected":true"#))
    });
    let down = promote("n1");
    assert_eq!(down.status.code(), Some(1));
    assert!(output_text(&down).contains("is not connected to `n0`"), "{}", output_text(&down));
    assert_eq!(members(&nodes), ["n0 voter", "n1 learner"]);

    nodes.serve(learner, &flags);
    nodes.server(learner).wait_for_line("follows");
    for _ in 0..2 {
        assert_eq!(nodes.ok(&["member", "promote", "n1"]), "`n1` is now a voter\n");
    }
    nodes.kill(learner);
    nodes.serve(learner, &flags);
    // The write needs both voters.
    nodes.ok(&["put", "k", "v"]);
    assert_eq!(members(&nodes), ["n0 voter", "n1 voter"]);
}

#[test]
fn a_demoted_leader_stays_a_learner_until_it_is_promoted() {
    let mut nodes = bootstrapped();
    let demoted = leader(&nodes);
    let name = name(demoted);
    let all = nodes.addresses.join(",");
    let other = &nodes.addresses[(demoted + 1) % 3];
    let add = skiff(&["member", "add", other, "--learner", "--nodes", &all, "--timeout", "25s"]);
    assert!(output_text(&add).contains("use `skiff member demote NAME"), "{}", output_text(&add));
    assert_eq!(nodes.ok(&["member", "demote", &name]), format!("`{name}` is now a learner\n"));
    let again = nodes.ok(&["member", "demote", &name, "--json"]);
    assert_eq!(again, format!("{{\"name\":\"{name}\",\"role\":\"learner\"}}\n"));

    nodes.kill(demoted);
    nodes.start(demoted);
    nodes.server(demoted).wait_for_line("follows");
    nodes.ok(&["put", "k", "w"]);
    assert!(members(&nodes).contains(&format!("{name} learner")), "{:?}", members(&nodes));

    let promoted = nodes.ok(&["member", "promote", &name, "--json"]);
    assert_eq!(promoted, format!("{{\"name\":\"{name}\",\"role\":\"voter\"}}\n"));
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
}

#[test]
fn the_last_voter_and_an_unknown_name_cannot_be_demoted() {
    let nodes = lone();
    for (name, reason) in [("n0", "voter"), ("n7", "no member is named `n7`")] {
        let output =
            skiff(&["member", "demote", name, "--nodes", &nodes.addresses[0], "--timeout", "25s"]);
        assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
        assert!(output_text(&output).contains(reason), "{}", output_text(&output));
    }
    assert_eq!(members(&nodes), ["n0 voter"]);
}

#[test]
fn an_unusable_address_is_a_usage_error() {
    let nobody = free_address();
    for (address, reason) in [
        ("http://127.0.0.1:7001", "not a URL"),
        ("127.0.0.1", "the port is missing"),
        ("0.0.0.0:7001", "wildcard"),
        (":7001", "the host is missing"),
        ("", "empty"),
        ("d=127.0.0.1:7001", "`NAME=`"),
        ("127.0.0.1:7001,127.0.0.1:7002", "not a list"),
    ] {
        for command in [&["member", "add"][..], &["member", "replace", "n1"]] {
            let output = skiff(&[command, &[address, "--nodes", &nobody]].concat());
            assert_eq!(output.status.code(), Some(2), "{address}: {}", output_text(&output));
            assert!(output_text(&output).contains(reason), "{}", output_text(&output));
        }
    }
}

#[test]
fn control_characters_in_a_stored_name_are_escaped() {
    let mut nodes = Cluster::of(1);
    let node = 0;
    let dir = nodes.dir(node);
    let address = nodes.addresses[node].clone();
    drop(open(&dir, "it's\r\n\u{1b}[2J"));
    let args = ["--listen", &address, "--data-dir", path(&dir), "--bootstrap"];
    nodes.servers[node] = Some(crate::common::Server::start(&args));
    nodes.server(node).wait_for_line("leads in term");
    let unknown = |command| output_text(&skiff(&["member", command, "x", "--nodes", &address]));
    for text in [nodes.ok(&["member", "list"]), unknown("remove"), unknown("promote")] {
        assert!(text.contains(r"s\r\n\u{1b}[2J"), "{text:?}");
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
    }
}

#[test]
fn an_outdated_peer_list_is_reported() {
    let mut nodes = bootstrapped();
    let (_, added) = waiting(&mut nodes);
    nodes.ok(&["member", "replace", "n2", &added]);
    nodes.kill(2);
    nodes.kill(1);
    let original = nodes.addresses[..3].join(",");
    nodes.serve(1, &["--peers", &original]);
    let warning = nodes.server(1).wait_for_line("differs from the stored membership");
    let removed = &nodes.addresses[2];
    let expected = format!("not members: {removed}; members but not listed: `n3` at {added}");
    assert!(warning.contains(&expected), "{warning}");
}

#[test]
fn a_cluster_that_is_wrongly_marked_as_stale_returns_once_the_marks_are_cleared() {
    let mut nodes = bootstrapped();
    for node in 0..3 {
        nodes.kill(node);
        let mut store = open(&nodes.dir(node), &name(node));
        let marked = Identity { standing: Standing::Lost, ..store.identity.clone() };
        store.log.identify(&marked).unwrap();
    }
    (0..3).for_each(|node| nodes.start(node));
    for node in 0..3 {
        let dir = nodes.dir(node);
        let clear = ["recover", path(&dir), "--clear-lost-mark", "--yes"];
        nodes.server(node).wait_for_line("this node's data is lost");
        assert!(output_text(&skiff(&clear)).contains("stop that node first"));
        nodes.kill(node);
        let plan = output_text(&skiff(&["log", "repair-plan", path(&dir)]));
        assert!(plan.contains("--clear-lost-mark"), "{plan}");
        let unconfirmed = skiff(&clear[..3]);
        assert!(!unconfirmed.status.success());
        assert!(output_text(&unconfirmed).contains("may lose acknowledged writes"));
        assert!(output_text(&skiff(&clear)).contains("cleared the stale-copy mark"));
    }
    (0..3).for_each(|node| nodes.start(node));
    assert_eq!(nodes.ok(&["get", "k"]), "v\n");
    until_members(&nodes, &["n0 voter", "n1 voter", "n2 voter"]);
}

#[test]
fn a_removal_under_tls_names_the_command_that_revokes_the_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let certs = dir.path().join("certs");
    let init = skiff(&["cert", "init", path(&certs), "--cluster", "skiff", "--nodes", "a,b,c"]);
    assert!(init.status.success(), "{}", output_text(&init));
    let [a, b, c] = [(); 3].map(|()| free_address());
    let _nodes = [("a", &a), ("b", &b), ("c", &c)].map(|(name, address)| {
        let tls = Tls::from_dir(certs.join(name)).unwrap();
        let node =
            Node::builder().state_machine(Kv::new()).id(name).listen(address).in_memory().tls(tls);
        let node = if name == "a" { node.bootstrap() } else { node.forbid_bootstrap() };
        runtime.block_on(node.start()).unwrap()
    });
    let admin = certs.join("admin");
    let notes = |args: &[&str]| {
        let options = ["--nodes", &a, "--tls", path(&admin), "--timeout", "25s"];
        let output = skiff(&[&["member"], args, &options].concat());
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(!notes(&["add", &b, "--learner"]).contains("revoke"));
    assert!(!notes(&["promote", "b"]).contains("revoke"));
    assert!(notes(&["replace", "b", &c]).contains("`skiff cert revoke CERTS_DIR b`"));
    assert!(notes(&["remove", "c"]).contains("`skiff cert revoke CERTS_DIR c`"));
}
