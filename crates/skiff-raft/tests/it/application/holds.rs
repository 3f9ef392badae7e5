//! Feed holds.

use skiff::{Cursor, Event, FeedError, FeedItem, Index, InstanceId, Node};
use tokio::time::sleep;

use super::{Clockwork, Cluster, Op, ms};
use crate::common::{eventually, soon};

/// Applies commands, and lets every node compact as far as it will.
async fn write_and_compact(cluster: &Cluster, count: u64) {
    let [leader, ..] = cluster.by_role().await;
    for _ in 0..count {
        leader.command(Op::Add(1)).await.unwrap();
    }
    sleep(ms(100)).await;
    for node in &cluster.nodes {
        node.snapshot().await.unwrap();
    }
    sleep(ms(2_000)).await;
}

async fn is_compacted(node: &Node<Clockwork>, cursor: Cursor) -> bool {
    matches!(node.feed_from(cursor).await, Err(FeedError::Compacted { .. }))
}

#[tokio::test(start_paused = true)]
async fn every_node_keeps_the_held_log_across_restarts_until_the_release() {
    let mut cluster = Cluster::start(|_, it| it.log_keep(0, 0).forward_commands(false)).await;
    let [_, follower, _] = cluster.by_role().await;
    let cursor = follower.cursor();
    follower.hold_feed("outbox", cursor).await.unwrap();
    write_and_compact(&cluster, 10).await;
    cluster.restart(&[0, 1, 2]).await;
    write_and_compact(&cluster, 10).await;
    for node in &cluster.nodes {
        assert_eq!(node.feed_holds().await.unwrap()["outbox"], cursor);
        let mut feed = node.feed_from(cursor).await.unwrap();
        let mut count = 0;
        while count < 20 {
            let item = soon("an item", feed.next()).await.unwrap();
            count += u32::from(matches!(item, Some(FeedItem::Command { .. })));
        }
    }
    cluster.by_role().await[1].release_feed("outbox").await.unwrap();
    for node in &cluster.nodes {
        eventually("compaction", async || is_compacted(node, cursor).await.then_some(())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_is_newer_than_the_snapshot_survives_a_restart() {
    let mut cluster = Cluster::start(|_, it| it).await;
    write_and_compact(&cluster, 10).await;
    cluster.nodes[0].hold_feed("outbox", Cursor::START).await.unwrap();
    cluster.configure = |_, it| it.log_keep(0, 0).snapshot_after(Some(1), None);
    cluster.restart(&[0, 1, 2]).await;
    write_and_compact(&cluster, 1).await;
    for node in &cluster.nodes {
        node.feed_from(Cursor::START).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_past_the_limit_is_reported_and_other_holds_stay() {
    let cluster = Cluster::start(|_, it| it.log_keep(0, 0).max_feed_hold_bytes(4_000)).await;
    let [node, ..] = cluster.by_role().await;
    node.hold_feed("forgotten", Cursor::START).await.unwrap();
    write_and_compact(&cluster, 70).await;
    assert_eq!(node.status().await.conditions[0].code, "feed-hold-lagging");
    let cursor = node.cursor();
    let mut events = node.events();
    node.hold_feed("current", cursor).await.unwrap();
    write_and_compact(&cluster, 40).await;
    assert!(is_compacted(&node, Cursor::START).await && !is_compacted(&node, cursor).await);
    assert_eq!(node.status().await.conditions[0].code, "feed-hold-lost");
    loop {
        if let Some(Event::FeedHoldExceeded { name, .. }) = soon("a warning", events.next()).await {
            break assert_eq!(name, "forgotten");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn consumers_that_hold_after_every_item_let_the_cluster_become_idle() {
    let cluster = Cluster::start(|_, it| it).await;
    for node in cluster.nodes.clone() {
        tokio::spawn(async move {
            let mut feed = node.feed_from(Cursor::START).await.unwrap();
            while feed.next().await.unwrap().is_some() {
                node.hold_feed(node.id(), feed.cursor()).await.unwrap();
                sleep(ms(1)).await;
            }
        });
    }
    let node = &cluster.nodes[0];
    let (index, _) = node.command(Op::Add(1)).await.unwrap();
    sleep(ms(2_000)).await;
    assert!(node.applied().0 < 20, "{}", node.applied());
    let holds = node.feed_holds().await.unwrap();
    assert_eq!(holds.values().filter(|cursor| cursor.index().0 >= index).count(), 3);
}

#[tokio::test(start_paused = true)]
async fn invalid_holds_are_typed_errors() {
    let cluster = Cluster::start(|_, it| it.log_keep(0, 0)).await;
    write_and_compact(&cluster, 3).await;
    let [_, node, _] = cluster.by_role().await;
    let now = node.cursor();
    let code = async |name: &str, cursor| node.hold_feed(name, cursor).await.unwrap_err().code();
    assert_eq!(code("a", Cursor::new(InstanceId(7), now.index())).await, "EFOREIGNCURSOR");
    assert_eq!(code("a", Cursor::START).await, "ECOMPACTED");
    assert_eq!(code("a", Cursor::new(now.instance(), Index(u64::MAX))).await, "EINVALIDHOLD");
    for name in ["", "a\nb", &"x".repeat(129)] {
        assert_eq!(code(name, now).await, "EINVALIDHOLD");
        node.release_feed(name).await.unwrap();
    }
    assert_eq!(node.cursor(), now, "nothing is written");
    for number in 0..256 {
        node.hold_feed(&number.to_string(), now).await.unwrap();
    }
    assert_eq!(code("one more", now).await, "EINVALIDHOLD");
}
