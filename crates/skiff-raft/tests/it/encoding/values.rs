//! Values that plain MessagePack changes or cannot read, in a cluster with restarts.

use std::{net::IpAddr, path::Path};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Event, Node, Outcome, StateMachine, transport::MemoryNetwork};

use crate::common::{all_ready, node_on, soon};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op")]
enum Item {
    Allow {
        ip: IpAddr,
    },
    Patch {
        limit: Option<Option<u8>>,
    },
    /// Cannot be decoded without tags.
    Job {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<u8>,
    },
    AddEmptyJob,
    RemoveLast,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Items(Vec<Item>);

impl StateMachine for Items {
    type Command = Item;
    type Response = Item;

    fn apply(&mut self, item: Item, _: At) -> Item {
        match &item {
            Item::AddEmptyJob => self.0.push(empty_job()),
            Item::RemoveLast => return self.0.pop().unwrap_or(item),
            _ => self.0.push(item.clone()),
        }
        item
    }
}

const fn empty_job() -> Item {
    Item::Job { tags: Vec::new() }
}

async fn start(dir: &Path, names: &[&str]) -> Vec<Node<Items>> {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for name in names {
        let node = node_on(&network, name, Items::default());
        let node = node.data_dir(dir.join(name)).log_keep(0, 0).forward_commands(true);
        let node = if names.len() == 1 { node.bootstrap() } else { node.peers(names.to_vec()) };
        nodes.push(node.start().await.unwrap());
    }
    all_ready(&nodes).await;
    nodes
}

async fn items(node: &Node<Items>) -> Vec<Item> {
    node.read(Consistency::Linearizable, |items| items.0.clone()).await.unwrap()
}

async fn survives_as_command_response_and_state(item: Item) {
    let dir = tempfile::tempdir().unwrap();
    let names = ["a", "b"];
    let nodes = start(dir.path(), &names).await;
    for node in &nodes {
        assert_eq!(node.command(item.clone()).await.unwrap(), item);
    }
    // One node restarts from a snapshot, the other from its log.
    assert_eq!(items(&nodes[0]).await.len(), 2);
    nodes[0].snapshot().await.unwrap();
    for node in nodes {
        node.stop().await.unwrap();
    }
    for node in &start(dir.path(), &names).await {
        assert_eq!(items(node).await, [item.clone(), item.clone()]);
    }
}

#[tokio::test]
async fn an_address_in_a_tagged_enum_survives() {
    survives_as_command_response_and_state(Item::Allow { ip: [10, 0, 0, 1].into() }).await;
}

#[tokio::test]
async fn some_none_survives() {
    survives_as_command_response_and_state(Item::Patch { limit: Some(None) }).await;
}

#[tokio::test]
async fn an_undecodable_command_is_refused_on_leader_and_follower() {
    let dir = tempfile::tempdir().unwrap();
    for node in &start(dir.path(), &["a", "b"]).await {
        let error = node.command(empty_job()).await.unwrap_err();
        assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied));
        assert!(error.to_string().contains("missing field `tags`"), "{error}");
        assert_eq!(items(node).await, []);
    }
}

#[tokio::test]
async fn an_undecodable_state_fails_snapshot_and_backup_and_keeps_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &["a"]).await.remove(0);
    node.command(Item::AddEmptyJob).await.unwrap();
    let mut events = node.events();
    let error = node.snapshot().await.unwrap_err();
    assert!(error.to_string().contains("missing field `tags`"), "{error}");
    while !matches!(soon("an event", events.next()).await.unwrap(), Event::SnapshotAborted { .. }) {
    }
    let backup = dir.path().join("backup");
    let error = node.backup(&backup).await.unwrap_err();
    assert!(error.to_string().contains("missing field `tags`") && !backup.exists(), "{error}");
    node.stop().await.unwrap();

    let node = start(dir.path(), &["a"]).await.remove(0);
    assert_eq!(node.command(Item::RemoveLast).await.unwrap(), empty_job());
    node.snapshot().await.unwrap();
}

#[tokio::test]
async fn an_undecodable_initial_state_is_not_stored() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().state_machine(Items(vec![empty_job()])).id("a").bootstrap();
    let node = node.data_dir(dir.path().join("a")).start().await.unwrap();
    let error = soon("the failure", node.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("missing field `tags`"), "{error}");
    // Only `stop` waits until the directory is free.
    node.stop().await.unwrap_err();
    assert_eq!(items(&start(dir.path(), &["a"]).await[0]).await, []);
}
