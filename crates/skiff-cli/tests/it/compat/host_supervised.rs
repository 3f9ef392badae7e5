//! The directory of a supervised host, with its reserve. Its journal holds these groups:
//!
//! | Group | History |
//! |---|---|
//! | 1 | Created by the supervisor; a snapshot, and a log tail after it |
//! | 2 | Moved here from another host |
//! | 3 | Started empty, for a move that never followed |
//! | 4 | Moved away, and deleted by the supervisor |
//! | 5 | Moved away, and not deleted yet |

use std::{ops::Range, path::Path};

use skiff::{Consistency, Host, Node, NodeStanding, Queries as _, Supervisor};

use super::{
    host::{create, post},
    ledger::{Ledger, posting},
    releases_since, run, unpack,
    write::output,
};
use crate::common::{TIMEOUT, eventually_async, free_address, path};

/// The groups of which the host is a member, and the numbers of their postings.
const MEMBERS: [(u64, Range<u8>); 2] = [(1, 0..10), (2, 10..20)];
const STANDINGS: [&str; 4] = ["1 member", "2 member", "3 fresh", "5 removed"];

#[tokio::test]
async fn a_supervisor_resumes_each_replica_by_its_standing() {
    for release in releases_since("928033d") {
        let root = unpack(release, "host-supervised");
        run(&["log", "verify", path(&root.path().join("a"))]);
        let host = start_host(root.path(), "a").await;
        assert_eq!(standings(&host), STANDINGS);

        let supervisor = supervise(&host);
        for (group, numbers) in MEMBERS {
            let node = eventually_async("a start", async || supervisor.get(group)).await;
            node.ready_within(TIMEOUT).await.unwrap();
            let expected: Vec<_> = numbers.map(posting).collect();
            let found = node.read(Consistency::Linearizable, |ledger| ledger.query(())).await;
            assert_eq!(found.unwrap(), expected, "group {group}");
            let members = node.status().await.members;
            assert!(members.iter().map(|member| &member.name).eq(["a"]), "{members:?}");
            assert_eq!(node.command(posting(0)).await.unwrap(), expected.len());
        }
        let empty = eventually_async("a start", async || supervisor.get(3)).await;
        let status = empty.status().await;
        assert_eq!(status.standing(), NodeStanding::Fresh);
        assert_eq!(status.last, 0);
        eventually_async("the deletion of group 5", async || host.groups() == [1, 2, 3]).await;
        host.stop().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let host = start_host(&output("host-supervised"), "a").await;
    // The supervisor does not delete a replica that the program has started.
    let fifth = create(&host, 5, 25..30).await;
    let supervisor = supervise(&host);
    let discarded = tempfile::tempdir().unwrap();
    let other_host = start_host(discarded.path(), "b").await;
    let second = create(&other_host, 2, 10..15).await;
    let other_supervisor = supervise(&other_host);

    let first = create_supervised(&host, &supervisor, 1).await;
    post(&first, 0..5).await;
    first.snapshot().await.unwrap();
    post(&first, 5..10).await;

    let moved = supervisor.start(2).await.unwrap();
    second.replace("b", host.address()).await.unwrap();
    eventually_async("the new leader", async || moved.status().await.state == "leader").await;
    post(&moved, 15..20).await;

    supervisor.start(3).await.unwrap();

    let fourth = create_supervised(&host, &supervisor, 4).await;
    post(&fourth, 20..25).await;
    for (group, node) in [(4, &fourth), (5, &fifth)] {
        other_supervisor.start(group).await.unwrap();
        node.replace("a", other_host.address()).await.unwrap();
    }
    eventually_async("the removals", async || standings(&host) == STANDINGS).await;
    host.stop().await.unwrap();
    other_host.stop().await.unwrap();
}

async fn start_host(root: &Path, name: &str) -> Host {
    let host = Host::builder().id(name).listen(free_address()).data_dir(root.join(name));
    host.start().await.unwrap()
}

fn supervise(host: &Host) -> Supervisor<Ledger> {
    host.supervise(|_, node| node.state_machine(Ledger::default()).command_timeout(TIMEOUT))
        .unwrap()
}

async fn create_supervised(
    host: &Host,
    supervisor: &Supervisor<Ledger>,
    group: u64,
) -> Node<Ledger> {
    let node = supervisor.create(group, [host.address()]).await.unwrap();
    node.ready_within(TIMEOUT).await.unwrap();
    node
}

fn standings(host: &Host) -> Vec<String> {
    let replicas = host.status().groups;
    replicas.iter().map(|replica| format!("{} {}", replica.group, replica.standing)).collect()
}
