//! What a program sees on members that join late, or are removed.

use std::future::pending;

use skiff::{Consistency, Cursor, Event, FeedError, FeedItem, Index, NodeError, ReadError};

use super::{Clockwork, Cluster, Op, node_on, soon};

#[tokio::test(start_paused = true)]
async fn a_new_member_reports_a_leader_that_is_no_founder() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let new = |name| node_on(&cluster.network, name, Clockwork::default()).forbid_bootstrap();
    let [leader, ..] = cluster.by_role().await;
    let d = new("d").start().await.unwrap();
    leader.add_voter("d").await.unwrap();
    leader.transfer_leadership(Some("d")).await.unwrap();

    let e = new("e").build().unwrap();
    let mut events = e.events();
    let _e = e.start().await.unwrap();
    d.add_voter("e").await.unwrap();
    let named = async {
        loop {
            if let Event::LeaderChanged { leader: Some(leader), .. } = events.next().await.unwrap()
            {
                return leader.name;
            }
        }
    };
    assert_eq!(soon("the leader's event", named).await, "d");
}

#[tokio::test(start_paused = true)]
async fn every_wait_on_a_removed_node_ends() {
    for role in [0, 1] {
        let cluster = Cluster::start(|_, builder| builder).await;
        let nodes = cluster.by_role().await;
        let node = &nodes[role];
        let (_, index) = nodes[0].command_indexed(Op::Add(1)).await.unwrap();
        node.read(Consistency::AtLeast(index), |_| ()).await.unwrap();
        let mut feed = node.feed_from(Cursor::START).await.unwrap();
        let mut changes = node.changes();

        let commands = async {
            let mut commands = Vec::new();
            loop {
                match feed.next().await {
                    Ok(Some(FeedItem::Command { command, .. })) => commands.push(command),
                    Ok(Some(_)) => {}
                    end => return (commands, end),
                }
            }
        };
        let waits = async {
            tokio::join!(
                nodes[2].remove(node.id()),
                node.while_leader(|_| pending::<()>()),
                node.while_leader_graceful(|_, end| async move { end.requested().await }),
                commands,
                node.read(Consistency::AtLeast(Index(1_000)), |_| ()),
                async { while changes.next().await.is_some() {} },
            )
        };
        let (removed, task, graceful, (commands, end), read, ()) = soon("all waits", waits).await;
        removed.unwrap();
        for result in [task, graceful, node.ready().await, node.replayed().await] {
            assert!(matches!(result, Err(NodeError::Removed)), "{result:?}");
        }
        assert_eq!(commands, [Op::Add(1)]);
        assert!(matches!(end, Err(FeedError::Removed)), "{end:?}");
        assert_eq!(read, Err(ReadError::NotLeader { leader: None }));
    }
}
