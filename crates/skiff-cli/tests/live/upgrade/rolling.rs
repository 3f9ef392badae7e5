//! A cluster of a release that can run beside this tree is upgraded node by node, under load. The
//! first attempt is rolled back before its last node, whose upgrade would raise the feature level.

#[path = "../../common/findings.rs"]
mod findings;

use std::{collections::BTreeSet, ffi::OsStr, process::Command};

use serde_json::{Value, json};

use super::{etcd::Etcd, options, released, run};
use crate::{
    cluster::Cluster,
    common::{SKIFF, finish},
};

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn a_rolling_upgrade_and_its_rollback_fail_no_request() {
    let released = released();
    let current = OsStr::new(SKIFF);
    let mut cluster = Cluster::bootstrapped_from(released.clone().into(), 3, options, None);
    let clients = cluster.clients_with_long_timeout();
    for (to, nodes) in [(current, 0..2), (&*released, 0..2), (current, 0..3)] {
        for node in nodes {
            cluster.program = to.into();
            restart_behind(&mut cluster, node);
            cluster.transfer(node);
            if node < 2 {
                // The last node catches up from that leader, and then leads.
                cluster.program = released.clone().into();
                restart_behind(&mut cluster, 2);
                cluster.transfer(2);
            }
            if node == 0 {
                let [older, newer] = if to == current { [2, 0] } else { [0, 1] };
                assert_doctor_names_older_node(&cluster, older, newer);
            }
            // The released client compares the state machines of both versions.
            run(&released, &["compare", "--nodes", cluster.address(node)]);
        }
        cluster.history.wait_for_more(200);
    }
    findings::healthy(&["--nodes", cluster.address(0)]);
    let failed = cluster.history.failed();
    cluster.verify(clients, "three nodes upgraded one by one, after a rollback");
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn a_rolling_upgrade_and_its_rollback_keep_the_nodes_of_an_etcd_cluster_equal() {
    let released = released();
    let current = OsStr::new(SKIFF);
    let mut cluster = Etcd::bootstrapped(&released);
    let peers = cluster.peers.join(",");
    let mut roles = Vec::new();
    let mut leases = Vec::new();
    cluster.write(3);
    let old = &*released;
    let mut programs = [old; 3];
    for (to, last) in [(current, old), (old, old), (current, current)] {
        // As above, `n2` catches up from each leader, and then leads.
        for (node, program) in [(0, to), (2, old), (1, to), (2, last)] {
            cluster.stop(node);
            cluster.write(7);
            cluster.start(node, program);
            programs[node] = program;
            cluster.write(3);
            run(&released, &["transfer", "--to", &format!("n{node}"), "--nodes", &peers]);
            cluster.write(3);
            assert_compares_store_version_of(node, programs, &peers);
            cluster.common_hash();

            // The hash covers neither the roles nor the leases.
            let role = format!("role-{:02}", roles.len());
            cluster.call(0, "auth/role/add", json!({ "name": role }));
            roles.push(role);
            let lease = 1_000_000 + roles.len();
            cluster.call(0, "lease/grant", json!({ "ID": lease, "TTL": 3600 }));
            leases.push(json!({ "ID": lease.to_string() }));
            for node in 0..3 {
                assert_eq!(cluster.call(node, "auth/role/list", json!({}))["roles"], json!(roles));
                assert_eq!(cluster.call(node, "lease/leases", json!({}))["leases"], json!(leases));
            }
        }
    }
}

/// The two programs have different versions of the store, whose digests are never compared. Every
/// node with the leader's program must be compared, and be equal.
fn assert_compares_store_version_of(leader: usize, programs: [&OsStr; 3], peers: &str) {
    let mut compare = Command::new(released());
    compare.args(["compare", "--json", "--timeout", "20s", "--nodes", peers]);
    let found: Value = serde_json::from_slice(&finish(compare).stdout).unwrap();
    let names =
        |list: &str| -> BTreeSet<String> { serde_json::from_value(found[list].clone()).unwrap() };
    let nodes = |is_same: bool| -> BTreeSet<String> {
        let selected = (0..3).filter(|node| (programs[*node] == programs[leader]) == is_same);
        selected.map(|node| format!("n{node}")).collect()
    };
    assert_eq!(names("different"), BTreeSet::new(), "{found}");
    assert_eq!(names("silent"), nodes(false), "{found}");
    if nodes(true).len() > 1 {
        assert_eq!(names("equal"), nodes(true), "{found}");
    }
}

/// The doctor must report the node that runs the release, and not the one that runs this tree.
fn assert_doctor_names_older_node(cluster: &Cluster, older: usize, newer: usize) {
    let finding = findings::only(&["--nodes", cluster.address(older)], "mixed-versions");
    assert!(finding.remedy.contains(&format!("`n{older}`")), "{finding:?}");
    assert!(!finding.remedy.contains(&format!("`n{newer}`")), "{finding:?}");
}

/// Stops a node until the others have compacted their logs, and waits for it to catch up.
fn restart_behind(cluster: &mut Cluster, node: usize) {
    cluster.history.wait_for_more(200);
    cluster.ask_no_more(node);
    cluster.stop(node);
    cluster.history.wait_for_more(600);
    cluster.start(node);
    cluster.server(node).wait_for_line("follows `");
    cluster.ask(node);
    cluster.history.wait_for_more(200);
}
