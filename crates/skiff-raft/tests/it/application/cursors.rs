//! Feeds that are opened at a cursor.

use skiff::{Consistency, Cursor, Feed, FeedError, FeedItem, Index, InstanceId, Node};
use tokio::time::{sleep, timeout};

use super::{Clockwork, Cluster, Op, ms};
use crate::common::soon;

async fn next_command(feed: &mut Feed<Clockwork>) -> Result<Op, FeedError> {
    loop {
        match soon("an item", feed.next()).await?.unwrap() {
            FeedItem::Command { command, .. } => return Ok(command),
            item => assert_eq!(item, FeedItem::Progress),
        }
    }
}

async fn compact(node: &Node<Clockwork>) {
    node.snapshot().await.unwrap();
    sleep(ms(1_000)).await;
}

#[test]
fn a_cursor_has_one_text_form() {
    let cursor = Cursor::new(InstanceId(0xab), Index(7));
    let text = "000000000000000000000000000000ab:7";
    assert_eq!((cursor.to_string().as_str(), text.parse()), (text, Ok(cursor)));
    assert_eq!(serde_json::to_value(cursor).unwrap(), text);
    assert_eq!(serde_json::from_value::<Cursor>(text.into()).unwrap(), cursor);
    for wrong in ["", "7", "ab:7", &text[..33], &format!("{text}:1"), &text.replace('7', "-7")] {
        wrong.parse::<Cursor>().unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cursor_from_a_read_waits_on_a_lagging_node() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    cluster.isolate(&follower);
    leader.command(Op::Add(1)).await.unwrap();
    let cursor = leader.read(Consistency::Local, |_| leader.cursor()).await.unwrap();
    leader.command(Op::Add(2)).await.unwrap();
    let mut feed = follower.feed_from(cursor).await.unwrap();
    timeout(ms(1_000), feed.next()).await.unwrap_err();
    assert_eq!(feed.cursor(), cursor);
    cluster.heal(&follower);
    assert_eq!(next_command(&mut feed).await.unwrap(), Op::Add(2));
    assert_eq!(feed.cursor(), leader.cursor());
}

#[tokio::test(start_paused = true)]
async fn a_foreign_cursor_is_an_error_also_before_the_node_has_joined() {
    let foreign = Cursor::new(InstanceId(7), Index(u64::MAX));
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, ..] = cluster.by_role().await;
    assert_eq!(leader.feed_from(foreign).await.unwrap_err().code(), "EFOREIGNCURSOR");
    let new = Node::builder().state_machine(Clockwork::default()).id("d").peers(super::NAMES);
    let new = new.transport(cluster.network.transport()).start().await.unwrap();
    assert_eq!(new.cursor(), Cursor::START);
    let mut feed = new.feed_from(foreign).await.unwrap();
    leader.join("d");
    assert_eq!(next_command(&mut feed).await.unwrap_err().code(), "EFOREIGNCURSOR");
}

#[tokio::test(start_paused = true)]
async fn a_feed_never_passes_a_compacted_command() {
    let cluster = Cluster::start(|_, builder| builder.log_keep(0, 0)).await;
    let [leader, ..] = cluster.by_role().await;
    let cursor = leader.cursor();
    let mut slow = leader.feed_from(cursor).await.unwrap();
    leader.command(Op::Add(1)).await.unwrap();
    leader.session().await.unwrap();
    compact(&leader).await;
    for stale in [cursor, Cursor::START] {
        assert_eq!(leader.feed_from(stale).await.unwrap_err().code(), "ECOMPACTED");
        assert_eq!(slow.next().await.unwrap_err().code(), "ECOMPACTED");
    }
    assert_eq!(slow.cursor(), cursor);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_missed_only_empty_entries_resumes() {
    let mut cluster = Cluster::start(|_, builder| builder.log_keep(0, 0)).await;
    let [at, ..] = cluster.roles().await;
    let leader = cluster.nodes[at].clone();
    leader.command(Op::Alarm(30 * 24 * 3_600_000)).await.unwrap();
    let cursor = leader.cursor();
    let mut live = leader.feed_from(cursor).await.unwrap();
    let mut by_index = leader.feed_at_index(cursor.index().next()).await.unwrap();
    let progress = timeout(ms(300_000), live.next()).await.unwrap();
    assert_eq!((progress.unwrap(), live.cursor()), (Some(FeedItem::Progress), leader.cursor()));
    compact(&leader).await;
    timeout(ms(1_000), by_index.next()).await.unwrap_err();
    for _ in 0..3 {
        cluster.restart(&[0, 1, 2]).await;
        cluster.nodes[at].replayed().await.unwrap();
        sleep(ms(1_000)).await;
        compact(&cluster.nodes[at]).await;
    }
    let node = &cluster.nodes[at];
    node.command(Op::Add(1)).await.unwrap();
    for feed in [node.feed_from(cursor).await, node.feed_at_index(cursor.index().next()).await] {
        assert_eq!(next_command(&mut feed.unwrap()).await.unwrap(), Op::Add(1));
    }
    assert_eq!(node.feed_at_index(cursor.index()).await.unwrap_err().code(), "ECOMPACTED");
}
