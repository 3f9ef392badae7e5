//! How a relay ends, and what it does with an item that it cannot read. The node simulator covers
//! delivery under faults.

use std::{convert::Infallible, future::ready, time::Duration};

use skiff::{Encoded, FeedError, Node, transport::MemoryNetwork};
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

use super::machines::Mailer;
use crate::common::{NAMES, leader, soon, start_machines};

/// Runs a relay on each node. The channel gets the items.
fn relay_on<T: Encoded + Send + 'static>(
    nodes: &[Node<Mailer>],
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
