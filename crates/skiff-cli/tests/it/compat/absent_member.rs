//! The clusters of the releases open while one of their three members stays down.
//!
//! The membership records the feature level that each member last reported. For an absent member,
//! that is still the level of the release, so the others must work without raising the level in use
//! above it.

use std::{path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, OnLostData, Queries, StateMachine};
use skiff_kv::Kv;

use super::{
    assert_holds,
    ledger::{Ledger, Posting, posting},
    releases,
    scenario::{COMMANDS, Kind, NAMES, client},
    unpack,
};
use crate::common::{TIMEOUT, eventually_async, free_address, such_that};

/// The highest feature level that each release supports.
const LEVELS: [(&str, u32); 5] =
    [("1b135b3", 2), ("4383d9b", 4), ("e54399b", 5), ("928033d", 6), ("2bbf032", 7)];

#[tokio::test]
async fn two_members_of_the_memory_engine_serve_without_the_third() {
    two_members_serve(Kind::Memory, ["a", "b"], "c").await;
}

#[tokio::test]
async fn two_members_of_the_redb_engine_serve_without_the_third() {
    two_members_serve(Kind::Redb, ["b", "c"], "a").await;
}

#[tokio::test]
async fn two_members_of_a_serde_machine_serve_without_the_third() {
    two_members_serve(Kind::Serde, ["a", "c"], "b").await;
}

#[tokio::test]
async fn the_level_in_use_rises_above_a_release_only_after_the_absent_member_returns() {
    assert!(releases().eq(LEVELS.map(|(release, _)| release)));
    for (release, supported) in LEVELS {
        let root = unpack(release, "serde");
        let addresses = NAMES.map(|_| free_address());
        let a = start_demanding(root.path(), 0, &addresses).await;
        let b = start_demanding(root.path(), 1, &addresses).await;
        Kind::Serde.submit(&addresses[0], COMMANDS).await;
        assert_holds(Kind::Serde, &addresses[0], COMMANDS + 1).await;
        if supported >= 6 {
            // At level 6, the leader has to write environment entries in their first form.
            wait_for_level(&a, supported).await;
        }
        Kind::Serde.submit(&addresses[1], COMMANDS + 1).await;
        for node in [&a, &b] {
            assert_postings(node, COMMANDS + 2).await;
            let in_use = node.status().await.feature_level_in_use.unwrap();
            assert!(in_use <= supported, "level {in_use} is in use without a member of {release}");
        }

        let c = start_demanding(root.path(), 2, &addresses).await;
        wait_for_level(&c, skiff::FEATURE_LEVEL).await;
        Kind::Serde.submit(&addresses[2], COMMANDS + 2).await;
        for node in [&a, &b, &c] {
            assert_postings(node, COMMANDS + 3).await;
            assert_eq!(node.status().await.divergence, None);
        }
        for node in [a, b, c] {
            node.stop().await.unwrap();
        }
    }
}

/// Starts the members `present` of each release's cluster, and then the member `absent`.
async fn two_members_serve(kind: Kind, present: [&str; 2], absent: &str) {
    for release in releases() {
        let root = unpack(release, &kind.name());
        let addresses = NAMES.map(|_| free_address());
        let peers = addresses.join(",");
        let _first = kind.serve(root.path(), present[0], &addresses[0], &peers);
        let _second = kind.serve(root.path(), present[1], &addresses[1], &peers);
        for address in &addresses[..2] {
            assert_holds(kind, address, COMMANDS).await;
        }
        kind.submit(&addresses[0], COMMANDS).await;
        for address in &addresses[..2] {
            assert_holds(kind, address, COMMANDS + 1).await;
        }
        // Only the key-value store has a digest.
        let has_digest = kind != Kind::Serde;
        if has_digest {
            wait_for_equal_digests(&addresses[0], &present).await;
        }

        let _third = kind.serve(root.path(), absent, &addresses[2], &peers);
        assert_holds(kind, &addresses[2], COMMANDS + 1).await;
        if has_digest {
            wait_for_equal_digests(&addresses[0], &NAMES).await;
        }
    }
}

/// Waits until a comparison finds exactly these members equal.
async fn wait_for_equal_digests(address: &str, members: &[&str]) {
    // The leader waits for a silent member for half of the timeout.
    let client = client::<Kv>(address).with_timeout(Duration::from_secs(1));
    eventually_async("equal digests", async || {
        such_that(client.compare().await, |result| {
            result.as_ref().is_ok_and(|found| found.is_equal() && found.equal == members)
        })
    })
    .await
    .unwrap();
}

/// A ledger that asks for the features of levels 6 and 7, as `skiff-sqlite` does.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Demanding(Ledger);

impl StateMachine for Demanding {
    type Command = Posting;
    type Response = usize;
    const READS_ENVIRONMENT: bool = true;
    const IS_REJECTION: Option<fn(&usize) -> bool> = Some(|_| false);

    fn apply(&mut self, posting: Posting, at: At) -> usize {
        self.0.apply(posting, at)
    }
}

impl Queries for Demanding {
    type Query = ();
    type Answer = Vec<Posting>;

    fn query(&self, (): ()) -> Vec<Posting> {
        self.0.query(())
    }
}

async fn start_demanding(root: &Path, node: usize, addresses: &[String]) -> Node<Demanding> {
    let name = NAMES[node];
    let builder = Node::builder().state_machine(Demanding::default()).answer_queries();
    let builder = builder.id(name).data_dir(root.join(name)).command_timeout(TIMEOUT);
    let builder = builder.listen(&addresses[node]).peers(addresses);
    builder.on_lost_data(OnLostData::Refuse).start().await.unwrap()
}

async fn wait_for_level(node: &Node<Demanding>, level: u32) {
    eventually_async(&format!("level {level}"), async || {
        such_that(node.status().await.feature_level_in_use, |found| *found == Some(level))
    })
    .await;
}

async fn assert_postings(node: &Node<Demanding>, count: u8) {
    let found = node.read(Consistency::Linearizable, |ledger| ledger.query(())).await.unwrap();
    assert_eq!(found, (0..count).map(posting).collect::<Vec<_>>());
}
