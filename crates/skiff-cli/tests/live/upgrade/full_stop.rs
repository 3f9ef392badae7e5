//! A release that is too old to run beside this tree: a mixed cluster is refused, and an upgrade by
//! a full stop keeps all data.
//!
//! This tree's client refuses the release's nodes too, so each node is reached through the command
//! line of its own program.

use std::{ffi::OsStr, fmt::Write as _, process::Command};

use serde_json::json;
use skiff::{Client, Status};
use skiff_kv::Kv;
use tokio::runtime::Runtime;

use super::{etcd::Etcd, options, released, run, shut_down};
use crate::common::{Cluster, SKIFF, TIMEOUT, eventually, name, output_text, skiff, such_that};

/// Every refusal names both ways to upgrade.
const ROUTES: [&str; 2] = ["upgrade through 0.1.3", "stop all nodes"];

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn an_upgraded_node_refuses_the_old_majority_and_can_return_to_it() {
    let released = released();
    let current = OsStr::new(SKIFF);
    let mut store = Store::bootstrapped(&released);
    store.stop(2);
    store.write(&released, &[0, 1]);

    store.start(2, current);
    store.assert_logs_refusal(2);
    let before = store.status(2);
    store.write(&released, &[0, 1]);
    store.assert_complete(&released, &[0, 1]);
    let after = store.status(2);
    assert_eq!(after.leader, None);
    assert_eq!(after.last, before.last, "the node has accepted entries from a refused leader");

    store.stop(2);
    store.start(2, &released);
    store.assert_complete(&released, &[0, 1, 2]);
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn an_upgraded_majority_refuses_the_last_old_node_until_it_is_upgraded() {
    let released = released();
    let current = OsStr::new(SKIFF);
    let mut store = Store::bootstrapped(&released);
    for node in [2, 1] {
        store.stop(node);
        store.start(node, current);
        store.assert_logs_refusal(node);
    }
    let stale = store.listing.clone();
    store.write(current, &[1, 2]);
    store.assert_complete(current, &[1, 2]);
    let local = store.run(&released, &[0], &["list", "--local"]);
    assert_eq!(local, stale, "the leader has replicated to a refused node");

    store.stop(0);
    store.start(0, current);
    store.assert_complete(current, &[0, 1, 2]);
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn the_client_refuses_an_old_node_and_sends_no_command() {
    let released = released();
    let store = Store::bootstrapped(&released);
    for args in [&["put", "refused", "value"][..], &["list"], &["status"]] {
        let nodes = store.nodes.nodes();
        let output = skiff(&[args, &["--nodes", &nodes, "--timeout", "5s"]].concat());
        let printed = output_text(&output);
        assert!(!output.status.success(), "{args:?}: {printed}");
        assert_names_both_routes(&printed);
    }
    store.assert_complete(&released, &[0, 1, 2]);
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn an_upgrade_by_a_full_stop_keeps_every_value() {
    let released = released();
    let current = OsStr::new(SKIFF);
    let mut store = Store::bootstrapped(&released);
    // `n2` stops first, so it has to catch up from a snapshot that the release has written.
    store.stop(2);
    store.write(&released, &[0, 1]);
    for node in [0, 1] {
        store.run(&released, &[node], &["snapshot", "take"]);
    }
    store.write(&released, &[0, 1]);
    store.stop(1);
    store.stop(0);

    (0..3).for_each(|node| store.start(node, current));
    store.assert_complete(current, &[0, 1, 2]);
    store.write(current, &[0, 1, 2]);
    store.assert_complete(current, &[0, 1, 2]);
    let compared = store.run(current, &[0, 1, 2], &["compare"]);
    assert!(compared.contains("n0, n1, n2"), "{compared}");
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn an_upgrade_by_a_full_stop_keeps_the_state_of_an_etcd_cluster() {
    let mut cluster = Etcd::bootstrapped(&released());
    cluster.write(7);
    cluster.call(0, "auth/role/add", json!({ "name": "kept" }));
    let hash = cluster.common_hash();

    (0..3).for_each(|node| cluster.stop(node));
    (0..3).for_each(|node| cluster.start(node, OsStr::new(SKIFF)));
    assert_eq!(cluster.common_hash(), hash);
    assert_eq!(cluster.call(1, "auth/role/list", json!({}))["roles"], json!(["kept"]));
    // The revisions continue without a gap.
    cluster.write(3);
    cluster.common_hash();
}

/// Three nodes of the key-value store.
struct Store {
    nodes: Cluster,
    /// What `skiff list` must print: the acknowledged writes, oldest first.
    listing: String,
}

impl Store {
    /// Creates a cluster with this program, and waits until each node has some values.
    fn bootstrapped(program: &OsStr) -> Self {
        let mut store = Self { nodes: Cluster::new(), listing: String::new() };
        (0..3).for_each(|node| store.start(node, program));
        store.write(program, &[0, 1, 2]);
        store.assert_complete(program, &[0, 1, 2]);
        store
    }

    fn start(&mut self, node: usize, program: &OsStr) {
        let mut serve = Command::new(program);
        serve.args(self.nodes.serve_args(node, options(node)));
        serve.args(["--peers", &self.nodes.nodes()]);
        self.nodes.start_as(node, serve);
    }

    fn stop(&mut self, node: usize) {
        shut_down(self.nodes.servers[node].take().unwrap());
    }

    /// Writes more new keys than a log keeps before its snapshot.
    fn write(&mut self, program: &OsStr, nodes: &[usize]) {
        for _ in 0..15 {
            let number = self.listing.lines().count();
            let key = format!("key-{number:03}");
            let value = format!("value-{number}");
            self.run(program, nodes, &["put", &key, &value]);
            writeln!(self.listing, "{key}\t{value}").unwrap();
        }
    }

    /// Waits until each of these nodes holds exactly the acknowledged writes.
    #[track_caller]
    fn assert_complete(&self, program: &OsStr, nodes: &[usize]) {
        for &node in nodes {
            eventually(&format!("every value on {}", name(node)), || {
                let local = self.run(program, &[node], &["list", "--local"]);
                such_that(local, |local| *local == self.listing)
            });
        }
    }

    /// The status of a node that runs this tree.
    fn status(&self, node: usize) -> Status {
        let address = self.nodes.address(node);
        let status = Runtime::new().unwrap().block_on(async {
            let client = Client::<Kv>::new("skiff", [address]).unwrap();
            client.with_timeout(TIMEOUT).status(address).await
        });
        status.unwrap()
    }

    #[track_caller]
    fn assert_logs_refusal(&mut self, node: usize) {
        assert_names_both_routes(&self.nodes.server(node).wait_for_line(ROUTES[0]));
    }

    #[track_caller]
    fn run(&self, program: &OsStr, nodes: &[usize], args: &[&str]) -> String {
        let addresses: Vec<_> = nodes.iter().map(|node| self.nodes.address(*node)).collect();
        run(program, &[args, &["--nodes", &addresses.join(",")]].concat())
    }
}

#[track_caller]
fn assert_names_both_routes(message: &str) {
    assert!(ROUTES.iter().all(|route| message.contains(route)), "{message}");
}
