//! The directory of a host. Its journal holds these groups:
//!
//! | Group | History |
//! |---|---|
//! | 1 | A snapshot, and a log tail after it |
//! | 2 | Large writes and a deletion, so that reclaiming has copied the entries of groups 1 and 3 |
//! | 3 | Only a log |
//! | 4 | Deleted, and created again with other commands |
//! | 5 | Deleted; its entries are still in the journal |

use std::{ops::Range, path::Path};

use skiff::{Consistency, Host, Node, NodeStanding, Queries as _};

use super::{
    ledger::{Ledger, posting},
    releases_since, run, unpack,
    write::output,
};
use crate::common::{PATIENCE, eventually_async, free_address, path, said, skiff};

/// The groups that remain, and the numbers of their postings.
const GROUPS: [(u64, Range<u8>); 3] = [(1, 0..20), (3, 20..30), (4, 40..45)];
const DELETED: [u64; 2] = [2, 5];

#[tokio::test]
async fn a_host_keeps_its_groups_and_its_deletions() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "host");
        run(&["log", "verify", path(&root.path().join("a"))]);
        // The second start opens what this build has appended to the release's journal.
        for added in 0..2 {
            let host = start_host(root.path()).await;
            assert_eq!(host.groups(), GROUPS.map(|(group, _)| group));
            for (group, numbers) in GROUPS {
                let node = host.group(group).state_machine(Ledger::default());
                let node = node.command_timeout(PATIENCE);
                let node = node.forbid_bootstrap().start().await.unwrap();
                node.ready_within(PATIENCE).await.unwrap();
                let end = numbers.end + added;
                let expected: Vec<_> = (numbers.start..end).map(posting).collect();
                let found = node.read(Consistency::Linearizable, |ledger| ledger.query(())).await;
                assert_eq!(found.unwrap(), expected, "group {group}");
                node.command(posting(end)).await.unwrap();
            }
            host.stop().await.unwrap();
        }

        let host = start_host(root.path()).await;
        for group in DELETED {
            let node = host.group(group).forbid_bootstrap().start().await.unwrap();
            let status = node.status().await;
            assert_eq!(status.standing(), NodeStanding::Fresh, "group {group}");
            assert_eq!(status.last, 0, "group {group}");
        }
        host.stop().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("host");
    let host = start_host(&root).await;
    let first = create(&host, 1, 0..10).await;
    first.snapshot().await.unwrap();
    post(&first, 10..15).await;
    let _third = create(&host, 3, 20..30).await;

    // Reclaiming starts beyond four segments of 16 MiB. Zeros keep the archive small.
    let filler = host.group(2).bootstrap().command_timeout(PATIENCE).start().await.unwrap();
    filler.ready_within(PATIENCE).await.unwrap();
    for _ in 0..100 {
        filler.command(vec![0_u8; 900_000]).await.unwrap();
    }
    filler.stop().await.unwrap();
    host.force_delete(2).await.unwrap();
    // The files of reclaimed segments stay for reuse, so only the records show the compaction.
    let dump = || said(&skiff(&["log", "dump", path(&root.join("a/journal"))]));
    eventually_async("reclaiming", async || dump().contains("compact through")).await;

    for group in [4, 5] {
        let node = create(&host, group, 30..40).await;
        node.stop().await.unwrap();
        host.force_delete(group).await.unwrap();
    }
    let _fourth = create(&host, 4, 40..45).await;
    post(&first, 15..20).await;
    host.stop().await.unwrap();
}

async fn start_host(root: &Path) -> Host {
    let host = Host::builder().id("a").listen(free_address()).data_dir(root.join("a"));
    host.start().await.unwrap()
}

/// Creates a group with one member, and commits these postings.
pub(super) async fn create(host: &Host, group: u64, numbers: Range<u8>) -> Node<Ledger> {
    let node = host.group(group).state_machine(Ledger::default()).command_timeout(PATIENCE);
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(PATIENCE).await.unwrap();
    post(&node, numbers).await;
    node
}

pub(super) async fn post(node: &Node<Ledger>, numbers: Range<u8>) {
    for number in numbers {
        node.command(posting(number)).await.unwrap();
    }
}
