//! A node with a feed history and holds. A snapshot covers the first ten commands, so only the hold
//! `outbox` keeps them in the log, and only the history has their items.

use std::{collections::BTreeMap, fs, path::Path};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Cursor, Emitter, Encoded as _, FeedItem, Node, StateMachine, internal::SessionAsk,
};

use super::{releases_since, scenario::in_session, unpack, write::output};
use crate::common::{PATIENCE, free_address};

/// The first command that the hold `outbox` keeps.
pub(super) const FIRST_HELD: u8 = 3;
/// The command that was sent twice in a session.
pub(super) const RETRIED: u8 = 5;
pub(super) const IN_SNAPSHOT: u8 = 10;
pub(super) const COMMANDS: u8 = 15;

#[tokio::test]
async fn holds_and_emitted_items_are_kept() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "feed");
        let holds = fs::read(root.path().join("holds.json")).unwrap();
        let holds: BTreeMap<String, Cursor> = serde_json::from_slice(&holds).unwrap();
        assert!(holds.keys().eq(["audit", "outbox"]));
        // The second start follows a snapshot of this build, which must respect the holds.
        for count in [COMMANDS, COMMANDS + 1] {
            let node = start(root.path(), &free_address()).await;
            assert_eq!(node.feed_holds().await.unwrap(), holds);
            assert_eq!(node.command(count).await.unwrap(), count);

            assert_delivers(&node, holds["outbox"], count).await;
            node.snapshot().await.unwrap();
            node.stop().await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("feed");
    let address = free_address();
    let node = start(&root, &address).await;
    for number in 0..COMMANDS {
        if number == FIRST_HELD {
            node.hold_feed("outbox", node.cursor()).await.unwrap();
            node.hold_feed("released", node.cursor()).await.unwrap();
        }
        if number == IN_SNAPSHOT {
            node.snapshot().await.unwrap();
            node.hold_feed("audit", node.cursor()).await.unwrap();
            node.release_feed("released").await.unwrap();
        }
        if number == RETRIED {
            send_twice(&address, number).await;
        } else {
            node.command(number).await.unwrap();
        }
    }
    let holds = node.feed_holds().await.unwrap();
    fs::write(root.join("holds.json"), serde_json::to_vec(&holds).unwrap()).unwrap();
    node.stop().await.unwrap();
}

/// Counts its commands.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Outbox(u8);

impl StateMachine for Outbox {
    type Command = u8;
    /// The number of earlier commands.
    type Response = u8;
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, number: u8, _: At, feed: &mut Emitter<Self>) -> u8 {
        for item in items(number) {
            feed.emit(&item);
        }
        self.0 += 1;
        self.0 - 1
    }
}

/// A command emits up to two items.
fn items(number: u8) -> Vec<String> {
    (0..number % 3).map(|item| format!("größe {number}.{item}")).collect()
}

async fn start(root: &Path, address: &str) -> Node<Outbox> {
    let node = Node::builder().state_machine(Outbox::default()).data_dir(root.join("a"));
    let node = node.id("a").listen(address).log_keep(0, 0).command_timeout(PATIENCE);
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(PATIENCE).await.unwrap();
    node
}

/// Asserts that the feed delivers each held command up to `last` once, with its items.
pub(super) async fn assert_delivers(node: &Node<Outbox>, hold: Cursor, last: u8) {
    let mut feed = node.feed_from(hold).await.unwrap();
    for number in FIRST_HELD..=last {
        let mut item = feed.next().await.unwrap().unwrap();
        while matches!(item, FeedItem::Progress) {
            item = feed.next().await.unwrap().unwrap();
        }
        assert!(matches!(item, FeedItem::Command { command, .. } if command == number));
        assert_eq!(item.emitted::<String>().unwrap(), items(number));
    }
}

/// Sends a command and its retry, which the feed must not deliver.
pub(super) async fn send_twice(address: &str, number: u8) {
    let addresses = [address.to_owned()];
    let begun = in_session(&addresses, SessionAsk::Begin { timeout_ms: 3_600_000 }).await;
    let session = u64::from_le_bytes(begun[..].try_into().unwrap());
    let command = SessionAsk::Command { session, number: 1, command: number.encode().unwrap() };
    in_session(&addresses, command.clone()).await;
    in_session(&addresses, command).await;
}
