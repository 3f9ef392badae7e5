//! Subscriptions as streams, and the typed forms of a node's status and readiness.

use futures_util::{StreamExt, TryStreamExt};
use skiff::{
    Client, Condition, Cursor, Event, FeedItem, Impact, Index, InstanceId, Node, ReadinessError,
};

use super::{Clockwork, Cluster, NAMES, Op, ms};
use crate::common::soon;

#[tokio::test(start_paused = true)]
async fn a_feed_resumes_at_the_cursor_that_its_stream_yields() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    leader.command(Op::Add(1)).await.unwrap();
    leader.command(Op::Add(2)).await.unwrap();
    let first_command = async |node: &Node<Clockwork>, cursor| {
        let mut items = node.feed_from(cursor).await.unwrap().into_stream();
        loop {
            let (item, cursor) = soon("an item", items.try_next()).await.unwrap().unwrap();
            if let FeedItem::Command { command, .. } = item {
                return (command, cursor);
            }
        }
    };
    let (command, cursor) = first_command(&leader, Cursor::START).await;
    assert_eq!(command, Op::Add(1));
    assert_eq!(first_command(&follower, cursor).await.0, Op::Add(2));
}

#[tokio::test(start_paused = true)]
async fn the_stream_of_a_feed_ends_after_an_error() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let new = Node::builder().state_machine(Clockwork::default()).id("d").peers(NAMES);
    let new = new.transport(cluster.network.transport()).start().await.unwrap();
    // The node learns only when it joins that this cursor is foreign.
    let feed = new.feed_from(Cursor::new(InstanceId(7), Index(1))).await.unwrap();
    cluster.nodes[0].join("d");
    let items: Vec<_> = soon("the end", feed.into_stream().collect()).await;
    assert!(matches!(&items[..], [Err(error)] if error.code() == "EFOREIGNCURSOR"), "{items:?}");
}

#[tokio::test(start_paused = true)]
async fn streams_deliver_the_last_change_and_end_with_the_node() {
    let node = Node::builder().start().await.unwrap();
    let events = node.events().into_stream();
    let statuses = node.watch().into_stream();
    let mut changes = node.changes().into_stream();
    let index = Index(node.command("hello").await.unwrap());
    node.snapshot().await.unwrap();
    node.stop().await.unwrap();
    let events: Vec<_> = soon("the end of the events", events.collect()).await;
    assert!(events.iter().any(|event| matches!(event, Event::SnapshotTaken { .. })), "{events:?}");
    let statuses: Vec<_> = soon("the end of the statuses", statuses.collect()).await;
    assert_eq!(statuses.last().unwrap().node_id(), node.node_id());
    assert_eq!(changes.next().await, Some(index));
    assert_eq!(changes.next().await, None);
    assert_eq!(changes.next().await, None, "an ended stream may be polled again");
}

#[tokio::test(start_paused = true)]
async fn a_status_has_typed_fields() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    let (_, index) = leader.command_indexed(Op::Add(1)).await.unwrap();
    let status = follower.watch().wait_for(|status| status.applied() >= index).await.unwrap();
    assert_eq!(status.committed(), index);
    assert_eq!(status.term().0, leader.term());
    assert_eq!(status.leader().unwrap().name, leader.id());
    assert_eq!(status.instance(), Some(leader.cursor().instance()));
    assert_eq!(format!("{:032x}", status.node_id().0), status.node);
}

#[tokio::test(start_paused = true)]
async fn readiness_tells_a_condition_from_a_missing_quorum() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    assert_eq!(leader.readiness(ms(1_000)).await.unwrap(), []);
    let condition = Condition::new("draining", Impact::Unready, "the node drains", "wait");
    leader.report("test", vec![condition.clone()]);
    let error = leader.readiness(ms(1_000)).await.unwrap_err();
    assert!(matches!(&error, ReadinessError::Condition(it) if *it == condition), "{error}");
    cluster.isolate(&follower);
    let error = follower.readiness(ms(1_000)).await.unwrap_err();
    assert!(matches!(error, ReadinessError::Read(_) | ReadinessError::Timeout(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_client_changes_the_membership_with_the_calls_of_a_node() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, ..] = cluster.by_role().await;
    let mut added = Vec::new();
    for name in ["d", "e", "f"] {
        let builder = Node::builder().state_machine(Clockwork::default()).id(name);
        let builder = builder.forbid_bootstrap().transport(cluster.network.transport());
        added.push(builder.start().await.unwrap());
    }
    let transport = cluster.network.transport();
    let client = Client::<Clockwork>::with_transport(transport, leader.cluster(), NAMES).unwrap();
    let client = client.with_timeout(ms(30_000));
    let added_members = async || {
        let members = leader.status().await.members.into_iter();
        let added = members.filter(|member| !NAMES.contains(&member.name.as_str()));
        added.map(|member| format!("{} {}", member.name, member.role)).collect::<Vec<_>>()
    };
    client.add_learner("d").await.unwrap();
    client.add_voter("e").await.unwrap();
    assert_eq!(added_members().await, ["d learner", "e voter"]);
    client.replace("e", "f").await.unwrap();
    client.remove("d").await.unwrap();
    assert_eq!(added_members().await, ["f voter"]);
}
