//! A cluster of the released program is upgraded node by node, under load.

#[path = "../common/findings.rs"]
mod findings;

use std::{env, process::Command};

use crate::{
    cluster::Cluster,
    common::{SKIFF, said},
};

#[test]
#[ignore = "needs the released program: `just upgrade-test`"]
fn a_rolling_upgrade_from_the_release_fails_no_call() {
    let released = env::var_os("SKIFF_RELEASED").expect("the path of the released program");
    // The log is short, so a restarted node needs a snapshot from the leader.
    const REDB: &[&str] = &[
        "--engine=redb",
        "--snapshot-after=100",
        "--log-keep=10,1MiB",
        "--min-election-timeout-ms=2000",
        "--max-election-timeout-ms=3000",
    ];
    let options = |node| if node == 1 { REDB } else { &REDB[1..] };
    let mut cluster = Cluster::formed_from(released.clone().into(), 3, options, None);
    let clients = cluster.patient_clients();
    for node in 0..3 {
        cluster.program = SKIFF.into();
        restart_behind(&mut cluster, node);
        cluster.transfer(node);
        if node < 2 {
            // A released follower catches up from an upgraded leader, and then leads.
            cluster.program = released.clone().into();
            restart_behind(&mut cluster, 2);
            cluster.transfer(2);
            let finding = findings::only(&["--nodes", cluster.address(2)], "mixed-versions");
            assert!(finding.problem.contains("an older release on "), "{finding:?}");
            assert!(finding.remedy.contains("`n2`") && !finding.remedy.contains("`n0`"));
        }
        // The released client compares the state machines of both versions.
        let compare = ["compare", "--nodes", cluster.address(node), "--timeout", "20s"];
        let output = Command::new(&released).args(compare).output().unwrap();
        assert!(output.status.success(), "{}", said(&output));
    }
    findings::healthy(&["--nodes", cluster.address(0)]);
    cluster.history.wait_for_more(200);
    let failed = cluster.history.failed();
    cluster.judge(clients, "three nodes upgraded one by one");
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}

/// Stops a node until the others have compacted their logs, and waits for it to catch up.
fn restart_behind(cluster: &mut Cluster, node: usize) {
    cluster.history.wait_for_more(200);
    cluster.ask_no_more(node);
    cluster.stop(node);
    cluster.history.wait_for_more(600);
    cluster.start(node);
    cluster.server(node).hear("follows `");
    cluster.ask(node);
    cluster.history.wait_for_more(200);
}
