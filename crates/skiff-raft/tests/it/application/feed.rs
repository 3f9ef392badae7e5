//! The change feed, wake-ups and local fields.

use std::sync::atomic::{AtomicBool, Ordering};

use skiff::{Consistency, Feed, FeedError, FeedItem, Index, Node, transport::Body};
use tokio::time::{sleep, timeout};

use super::{Clockwork, Cluster, Op, ms};
use crate::common::soon;

/// The index and amount of each command that arrives within a second. A skip has the amount 0.
async fn drain(feed: &mut Feed<Clockwork>) -> Vec<(u64, u64)> {
    let mut items = Vec::new();
    while let Ok(item) = timeout(ms(1_000), feed.next()).await {
        items.push(match item.unwrap().unwrap() {
            FeedItem::Command { command: Op::Add(by), at, .. } => (at.index.0, by),
            FeedItem::Skipped { through, .. } => (through.0, 0),
            other => panic!("{other:?}"),
        });
    }
    items
}

async fn add(node: &Node<Clockwork>, amounts: impl IntoIterator<Item = u64>) -> Vec<(u64, u64)> {
    let mut added = Vec::new();
    for by in amounts {
        added.push((node.command(Op::Add(by)).await.unwrap().0, by));
    }
    added
}

#[tokio::test(start_paused = true)]
async fn every_node_delivers_the_same_commands_from_any_index() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    let mut live = follower.feed_at_index(Index(0)).await.unwrap();
    let mut added = add(&leader, 1..=5).await;
    leader.transfer_leadership(None).await.unwrap();
    added.extend(add(&leader, 6..=10).await);
    assert_eq!(drain(&mut live).await, added);
    let mut ahead = follower.feed_at_index(Index(added[9].0 + 2)).await.unwrap();
    added.extend(add(&leader, 11..=12).await);
    assert_eq!(drain(&mut ahead).await, added[11..]);
    cluster.restart(&[0, 1, 2]).await;
    assert!(ahead.next().await.unwrap().is_none(), "its node has stopped");
    for node in &cluster.nodes {
        assert_eq!(
            drain(&mut node.feed_at_index(Index(added[3].0)).await.unwrap()).await,
            added[3..]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_feed_makes_progress_if_every_call_is_cancelled() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, ..] = cluster.by_role().await;
    add(&leader, 1..=5).await;
    let mut feed = leader.feed_at_index(Index(0)).await.unwrap();
    let mut delivered = 0;
    for _ in 0..20 {
        tokio::select! { biased; _ = feed.next() => delivered += 1, () = async {} => {} }
        sleep(ms(1)).await;
    }
    assert_eq!(delivered, 5);
}

#[tokio::test(start_paused = true)]
async fn a_compacted_position_is_an_error_and_a_slow_consumer_gets_a_skip() {
    let mut cluster = Cluster::start(|_, builder| builder.log_keep(0, 0)).await;
    let [at, ..] = cluster.roles().await;
    let leader = cluster.nodes[at].clone();
    let mut slow = leader.feed_at_index(Index(0)).await.unwrap();
    let last = add(&leader, 1..=20).await[19].0;
    leader.snapshot().await.unwrap();
    sleep(ms(1_000)).await;
    let later = add(&leader, [21]).await;
    assert_eq!(drain(&mut slow).await, [(last, 0), later[0]]);
    cluster.restart(&[at]).await;
    let error = cluster.nodes[at].feed_at_index(Index(last)).await.unwrap_err();
    assert!(matches!(error, FeedError::Compacted { first, .. } if first.0 == last + 1), "{error}");
    assert_eq!(error.code(), "ECOMPACTED");
    assert_eq!(
        drain(&mut cluster.nodes[at].feed_at_index(Index(last + 1)).await.unwrap()).await,
        later
    );
}

#[tokio::test(start_paused = true)]
async fn an_installed_snapshot_is_a_skip_and_a_wakeup_and_keeps_local_fields() {
    let cluster = Cluster::start(|_, builder| builder.log_keep(0, 0)).await;
    let [leader, follower, other] = cluster.by_role().await;
    let mut feed = follower.feed_at_index(Index(0)).await.unwrap();
    let first = add(&leader, [1]).await;
    assert_eq!(drain(&mut feed).await, first);
    let mut changes = follower.changes();
    assert_eq!(changes.next().await, Some(Index(first[0].0)));
    cluster.isolate(&follower);
    sleep(ms(5_000)).await;
    let last = add(&leader, 2..=9).await[7].0;
    sleep(ms(100)).await;
    for node in [&leader, &other] {
        node.snapshot().await.unwrap();
    }
    sleep(ms(1_000)).await;
    cluster.heal(&follower);
    assert_eq!(soon("a wake-up", changes.next()).await, Some(Index(last)));
    let later = add(&leader, [10]).await;
    assert_eq!(drain(&mut feed).await, [(last, 0), later[0]]);
    let state = follower.read(Consistency::Local, |state| (state.clone(), follower.applied()));
    let (state, applied) = state.await.unwrap();
    assert_eq!((state.total, applied.0), (55, later[0].0));
    let taps = cluster.taps.iter().map(|tap| tap.load(Ordering::Relaxed));
    assert_eq!(taps.sum::<u64>(), 10 + 10 + 2);
}

#[tokio::test(start_paused = true)]
async fn a_retried_session_command_is_delivered_once() {
    static IS_LOSING: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    let mut session = follower.session().await.unwrap();
    cluster.network.lose(leader.id(), follower.id(), |envelope| {
        matches!(envelope.body, Body::Answer(_)) && IS_LOSING.load(Ordering::Relaxed)
    });
    IS_LOSING.store(true, Ordering::Relaxed);
    session.command(Op::Add(7)).await.unwrap_err();
    IS_LOSING.store(false, Ordering::Relaxed);
    let mut added = vec![(session.retry().await.unwrap().0, 7)];
    added.extend(add(&leader, [8]).await);
    assert_eq!(added[1].0, added[0].0 + 2, "the retry is in the log");
    assert_eq!(drain(&mut leader.feed_at_index(Index(0)).await.unwrap()).await, added);
    cluster.restart(&[0]).await;
    assert_eq!(drain(&mut cluster.nodes[0].feed_at_index(Index(0)).await.unwrap()).await, added);

    cluster.nodes[0].snapshot().await.unwrap();
    cluster.restart(&[0]).await;
    assert_eq!(drain(&mut cluster.nodes[0].feed_at_index(Index(0)).await.unwrap()).await, added);
}

#[tokio::test(start_paused = true)]
async fn wakeups_are_merged_and_the_last_one_outlives_the_node() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, ..] = cluster.by_role().await;
    let mut changes = leader.changes();
    let last = add(&leader, 1..=5).await[4].0;
    assert_eq!(changes.next().await, Some(Index(last)));
    assert!(timeout(ms(5_000), changes.next()).await.is_err());
    add(&leader, [6]).await;
    leader.stop().await.unwrap();
    assert!(leader.applied().0 > last);
    assert_eq!((changes.next().await, changes.next().await), (Some(leader.applied()), None));
}
