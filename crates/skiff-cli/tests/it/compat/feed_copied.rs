//! A node that joined from a snapshot, copied a held feed, and replaced the only other member. Its
//! `held-` files therefore have the only copy of the early commands and their items.

use std::{collections::BTreeMap, fs, path::Path};

use skiff::{Builder, Cursor, Node};

use super::{
    feed::{COMMANDS, FIRST_HELD, IN_SNAPSHOT, Outbox, RETRIED, assert_delivers, send_twice},
    releases_since, unpack,
    write::output,
};
use crate::common::{TIMEOUT, eventually_async, free_address};

#[tokio::test]
async fn a_copied_feed_delivers_the_commands_before_the_log() {
    for release in releases_since("928033d") {
        let root = unpack(release, "feed-copied");
        let cursor = fs::read(root.path().join("cursor.json")).unwrap();
        let cursor: Cursor = serde_json::from_slice(&cursor).unwrap();
        // The second start follows a snapshot of this build, which must keep the copy.
        for count in [COMMANDS, COMMANDS + 1] {
            let node = builder(root.path(), "b", &free_address());
            let node = node.forbid_bootstrap().start().await.unwrap();
            node.ready_within(TIMEOUT).await.unwrap();
            let first = node.status().await.first;
            assert!(first > u64::from(IN_SNAPSHOT), "the log could have supplied the commands");
            let holds = BTreeMap::from([("outbox".to_owned(), cursor)]);
            assert_eq!(node.feed_holds().await.unwrap(), holds);
            assert_eq!(node.command(count).await.unwrap(), count);

            assert_delivers(&node, cursor, count).await;
            node.snapshot().await.unwrap();
            node.stop().await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("feed-copied");
    let discarded = tempfile::tempdir().unwrap();
    let old_address = free_address();
    let old = builder(discarded.path(), "a", &old_address).bootstrap().start().await.unwrap();
    old.ready_within(TIMEOUT).await.unwrap();
    for number in 0..FIRST_HELD {
        old.command(number).await.unwrap();
    }
    let cursor = old.cursor();
    old.hold_feed("outbox", cursor).await.unwrap();
    for number in FIRST_HELD..IN_SNAPSHOT {
        if number == RETRIED {
            send_twice(&old_address, number).await;
        } else {
            old.command(number).await.unwrap();
        }
    }
    old.snapshot().await.unwrap();
    // The new node must need the snapshot.
    eventually_async("the compaction", async || old.status().await.first > 2).await;

    let new_address = free_address();
    let new = builder(&root, "b", &new_address).forbid_bootstrap().start().await.unwrap();
    old.replace("a", new_address).await.unwrap();
    eventually_async("the new leader", async || new.status().await.state == "leader").await;
    old.stop().await.unwrap();
    for number in IN_SNAPSHOT..COMMANDS {
        new.command(number).await.unwrap();
    }
    new.stop().await.unwrap();
    fs::write(root.join("cursor.json"), serde_json::to_vec(&cursor).unwrap()).unwrap();
}

fn builder(root: &Path, name: &str, address: &str) -> Builder<Outbox> {
    let node = Node::builder().state_machine(Outbox::default()).data_dir(root.join(name));
    node.id(name).listen(address).log_keep(0, 0).command_timeout(TIMEOUT)
}
