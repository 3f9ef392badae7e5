//! How a relay ends, and how it gets past a failed item or a restore. The node simulator covers
//! delivery under faults.

use std::{convert::Infallible, future::ready, path::Path, sync::Mutex, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, Condition, Emitter, Encoded, FeedError, Index, Node, Snapshots, StateMachine,
    backup::{Restore, restore},
    internal::{FeedHold, HoldChange},
    recover::Recovery,
    transport::MemoryNetwork,
};
use tempfile::tempdir;
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

use super::machines::Mailer;
use crate::common::{NAMES, eventually, leader, node_on, soon, start_machines};

/// Emits as many items as its command says. They count up from zero.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Numbers(u32);

impl StateMachine for Numbers {
    type Command = u32;
    type Response = ();
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, count: u32, _: At, feed: &mut Emitter<Self>) {
        (self.0..self.0 + count).for_each(|number| feed.emit(&number));
        self.0 += count;
    }
}

async fn stuck<M: Snapshots>(node: &Node<M>) -> Option<Condition> {
    node.status().await.conditions.into_iter().find(|it| it.code == "relay-stuck")
}

/// Follows the remedy of a condition, as `skiff hold move` does.
async fn move_hold(network: &MemoryNetwork, node: &Node<Numbers>, condition: &Condition) {
    let index = condition.remedy.trim_end_matches('`').rsplit(' ').next().unwrap().parse().unwrap();
    let hold = FeedHold::new("outbox".into(), node.instance().unwrap(), Index(index));
    let client = Client::<Numbers>::with_transport(network.transport(), "skiff", [node.id()]);
    client.unwrap().change_hold(&HoldChange::Hold(hold)).await.unwrap();
}

/// Runs a relay on each node. The channel gets the items.
fn relay_on<T: Encoded + Send + 'static>(
    nodes: &[Node<impl Snapshots>],
) -> (JoinSet<Result<(), FeedError>>, mpsc::UnboundedReceiver<T>) {
    let (sender, items) = mpsc::unbounded_channel();
    let mut relays = JoinSet::new();
    for node in nodes {
        let node = node.clone();
        let sender = sender.clone();
        let deliver = move |_, item| {
            sender.send(item).unwrap();
            ready(Ok::<_, Infallible>(()))
        };
        relays.spawn(async move { node.relay("outbox", deliver).await });
    }
    (relays, items)
}

#[tokio::test(start_paused = true)]
async fn a_released_hold_ends_the_relay() {
    let nodes = start_machines::<Mailer>(&MemoryNetwork::new(), &NAMES, |builder| builder).await;
    let leader = leader(&nodes).await;
    let (mut relays, mut items) = relay_on::<String>(&nodes);
    leader.command(1).await.unwrap();
    assert_eq!(soon("the item", items.recv()).await.unwrap(), "0");
    sleep(Duration::from_secs(1)).await;

    leader.release_feed("outbox").await.unwrap();
    let end = soon("the relay's end", relays.join_next()).await.unwrap().unwrap();
    assert!(matches!(end, Err(FeedError::InvalidHold { .. })), "{end:?}");
    assert!(leader.feed_holds().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_item_moves_the_leadership_once_around() {
    let nodes = start_machines::<Mailer>(&MemoryNetwork::new(), &NAMES, |builder| builder).await;
    let first = leader(&nodes).await;
    let term = first.status().await.term;
    // The items are strings.
    let (_relays, mut items) = relay_on::<bool>(&nodes);
    first.command(1).await.unwrap();

    sleep(Duration::from_secs(120)).await;
    assert_eq!(first.status().await.term, term + 3);
    assert!(items.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_relay_continues_at_the_item_that_has_failed() {
    let node = Node::builder().state_machine(Numbers::default()).start().await.unwrap();
    node.command(1000).await.unwrap();
    let calls = Mutex::new(Vec::new());
    let deliver = |_, item: u32| {
        let mut calls = calls.lock().unwrap();
        calls.push(item);
        ready(if calls.len() % 100 == 0 { Err("no answer") } else { Ok(()) })
    };
    // Ten first delays take 2.5 s, and ten growing ones 48 s.
    let _ = tokio::time::timeout(Duration::from_secs(5), node.relay("outbox", deliver)).await;
    let mut calls = calls.into_inner().unwrap();
    assert_eq!(calls.len(), 1010);
    calls.dedup();
    assert_eq!(calls, Vec::from_iter(0..1000));
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_the_pending_items_of_several_commands_and_is_halved_after_an_error() {
    let node = Node::builder().state_machine(Numbers::default()).start().await.unwrap();
    for count in [2, 0, 1, 4] {
        node.command(count).await.unwrap();
    }
    let batches = Mutex::new(Vec::new());
    let deliver = |batch: Vec<(String, u32)>| {
        let mut batches = batches.lock().unwrap();
        batches.push(batch);
        ready(if batches.len() == 2 { Err("no answer") } else { Ok(()) })
    };
    let relay = node.relay_batches("outbox", 5, deliver);
    let _ = tokio::time::timeout(Duration::from_secs(5), relay).await;
    let batches = batches.into_inner().unwrap();
    let items = |batch: &Vec<(String, u32)>| Vec::from_iter(batch.iter().map(|it| it.1));
    assert_eq!(
        Vec::from_iter(batches.iter().map(items)),
        [&[0, 1, 2, 3, 4][..], &[5, 6], &[5], &[6]]
    );
    assert_eq!(batches[1], batches[2..].concat());
}

#[tokio::test(start_paused = true)]
async fn a_refused_item_is_a_condition_after_a_minute_until_its_remedy_is_followed() {
    let network = MemoryNetwork::new();
    let nodes = start_machines::<Numbers>(&network, &NAMES, |builder| builder).await;
    let node = leader(&nodes).await;
    let keys = Mutex::new(Vec::new());
    let deliver = |key: String, item: u32| {
        keys.lock().unwrap().push((item, key));
        ready(if item == 0 { Err("unknown customer") } else { Ok(()) })
    };
    let operator = async {
        node.command(1).await.unwrap();
        node.command(1).await.unwrap();
        sleep(Duration::from_secs(55)).await;
        assert_eq!(stuck(&node).await, None);
        sleep(Duration::from_secs(10)).await;
        let condition = stuck(&node).await.unwrap();
        let key = keys.lock().unwrap()[0].1.clone();
        assert!(condition.problem.contains(&key), "{condition}");
        assert!(condition.problem.contains("unknown customer"), "{condition}");

        move_hold(&network, &node, &condition).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(stuck(&node).await, None);
        assert_eq!(keys.lock().unwrap().last().unwrap().0, 1);
    };
    tokio::select! {
        ended = node.relay("outbox", deliver) => panic!("{ended:?}"),
        () = operator => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_never_answers_is_a_condition_while_the_node_leads() {
    let nodes = start_machines::<Numbers>(&MemoryNetwork::new(), &NAMES, |builder| builder).await;
    let node = leader(&nodes).await;
    let deliver = |_, _: u32| std::future::pending::<Result<(), Infallible>>();
    let operator = async {
        node.command(1).await.unwrap();
        sleep(Duration::from_secs(65)).await;
        assert!(stuck(&node).await.unwrap().problem.contains("has not answered"));
        node.transfer_leadership(None).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(stuck(&node).await, None);
    };
    tokio::select! {
        ended = node.relay("outbox", deliver) => panic!("{ended:?}"),
        () = operator => {}
    }
}

async fn start_in(network: &MemoryNetwork, dir: &Path) -> Node<Numbers> {
    let builder = node_on(network, "a", Numbers::default()).log_keep(0, 0);
    let node = builder.data_dir(dir).bootstrap().start().await.unwrap();
    soon("the replay", node.replayed()).await.unwrap();
    node
}

/// Delivers the items 0 and 1, and applies a command with `pending` items. Returns a node of the
/// restored or recovered cluster, which has emitted one further item.
async fn next_instance(
    network: &MemoryNetwork,
    root: &Path,
    pending: u32,
    is_recovery: bool,
) -> Node<Numbers> {
    let mut dir = root.join("old");
    let node = start_in(&MemoryNetwork::new(), &dir).await;
    let (relays, _items) = relay_on::<u32>(std::slice::from_ref(&node));
    node.command(2).await.unwrap();
    let delivered = node.applied();
    eventually("the hold to advance", async || {
        let held = node.feed_holds().await.ok()?.remove("outbox")?;
        (held.index() >= delivered).then_some(())
    })
    .await;
    drop(relays);
    node.command(pending).await.unwrap();
    if is_recovery {
        node.stop().await.unwrap();
        Recovery::new(&dir).plan().unwrap().execute().unwrap();
    } else {
        node.backup(root.join("backup")).await.unwrap();
        node.stop().await.unwrap();
        dir = root.join("new");
        let member = Restore { name: "a".into(), address: "a".into(), cluster: None };
        restore::<Numbers>(&root.join("backup"), &dir, &member).unwrap();
    }
    let node = start_in(network, &dir).await;
    node.command(1).await.unwrap();
    node
}

#[tokio::test]
async fn a_relay_continues_after_a_restore_or_a_recovery_that_has_lost_no_item() {
    for is_recovery in [false, true] {
        let root = tempdir().unwrap();
        let node = next_instance(&MemoryNetwork::new(), root.path(), 0, is_recovery).await;
        let (_relays, mut items) = relay_on::<u32>(&[node]);
        assert_eq!(soon("an item", items.recv()).await, Some(2));
    }
}

#[tokio::test]
async fn after_a_restore_with_a_pending_item_a_relay_keeps_the_new_items_for_the_operator() {
    for is_recovery in [false, true] {
        let root = tempdir().unwrap();
        let network = MemoryNetwork::new();
        let node = next_instance(&network, root.path(), 1, is_recovery).await;
        let (_relays, mut items) = relay_on::<u32>(std::slice::from_ref(&node));
        let condition = eventually("the condition", async || stuck(&node).await).await;
        node.snapshot().await.unwrap();
        assert!(items.try_recv().is_err());

        move_hold(&network, &node, &condition).await;
        assert_eq!(soon("an item", items.recv()).await, Some(3));
        assert_eq!(Vec::from_iter(node.feed_holds().await.unwrap().into_keys()), ["outbox"]);
        assert_eq!(stuck(&node).await, None);
    }
}
