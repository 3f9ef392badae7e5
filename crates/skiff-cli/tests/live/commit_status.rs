//! Leaders are killed before they learn the commit status of their entries. Afterwards every node
//! reports that status from the entry's position alone, and the store's contents must agree.
//!
//! A dead leader cannot report a position, so each leader is first partitioned with requests in
//! flight, and killed once those requests have failed.

use skiff::{CommitStatus, Consistency, EntryPosition};
use skiff_kv::{Command, Kv};
use tokio::task::JoinSet;

use crate::{
    clients::UNHURRIED,
    cluster::Cluster,
    common::print_line,
    partitions::{leader_alone, leader_receives_nothing},
    unknown_outcomes::{answered, member},
};

/// The number of requests in flight at each leader.
const CALLS: usize = 4;

#[test]
fn commit_status_is_resolved_after_leader_kills() {
    kill_leaders(4);
}

#[test]
#[ignore = "takes minutes"]
fn commit_status_is_resolved_after_a_thousand_leader_kills() {
    kill_leaders(1000);
}

fn kill_leaders(times: usize) {
    // By the time that their status is requested, the entries are in snapshots and not in the log.
    let mut cluster =
        Cluster::bootstrapped_with(3, |_| &["--snapshot-after", "8", "--log-keep", "2"]);
    let mut unknown = Vec::new();
    for time in 0..times {
        let leader = cluster.leader();
        // A leader that can still send replicates its entries. A fully isolated leader does not.
        cluster.network.cut([leader_receives_nothing, leader_alone][time % 2](3, leader));
        unknown.extend(left_unknown(&cluster, leader, time));
        cluster.kill(&[leader]);
        cluster.network.heal();
        cluster.start(leader);
        cluster.server(leader).wait_for_line("member of a cluster");
    }
    assert!(!unknown.is_empty(), "no outcome was unknown: this tests nothing");

    let clients = [0, 1, 2].map(|node| cluster.client_of(node));
    let mut applied = 0;
    cluster.run(async {
        // This node joins after all the kills, so it has seen none of those leaders.
        let newcomer = member(&cluster.founders()).await;
        let store = answered(|| newcomer.read(Consistency::Linearizable, Kv::clone)).await;
        for (key, position) in &unknown {
            let expected =
                if store.get(key).is_some() { CommitStatus::Applied } else { CommitStatus::Never };
            applied += usize::from(expected == CommitStatus::Applied);
            assert_eq!(
                answered(|| newcomer.outcome(*position)).await,
                expected,
                "{key} at {position}"
            );
            for client in &clients {
                assert_eq!(
                    client.outcome(*position).await.unwrap(),
                    expected,
                    "{key} at {position}"
                );
            }
        }
        newcomer.stop().await.unwrap();
    });
    print_line(&format!(
        "{times} leaders cut off in mid-call and killed: of {} unknown outcomes {applied} were applied and the \
         others never will be, as four nodes say and the store agrees",
        unknown.len()
    ));
}

/// Puts new keys through `node`. Returns the key and log position of each put whose outcome is
/// unknown.
fn left_unknown(cluster: &Cluster, node: usize, time: usize) -> Vec<(String, EntryPosition)> {
    let client = cluster.client_of(node).with_timeout(UNHURRIED);
    let put = |call| {
        let client = client.clone();
        let key = format!("{time}-{call}");
        async move {
            let error = client.command(Command::put(&key, "")).await.err()?;
            Some((key, error.position()?))
        }
    };
    let ends = cluster.run(async { (0..CALLS).map(put).collect::<JoinSet<_>>().join_all().await });
    ends.into_iter().flatten().collect()
}
