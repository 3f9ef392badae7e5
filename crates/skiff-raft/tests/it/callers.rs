//! Edge cases for callers and clients in a node's life cycle.

use std::{
    pin::pin,
    task::{Context, Waker},
    time::Duration,
};

use skiff::{Client, CommandError, Consistency, Node, Outcome, transport::MemoryNetwork};

use crate::common::{Counter, all_ready, soon};

/// A stopped node must not reject requests as busy, because callers would retry them.
#[tokio::test]
async fn a_stopped_node_is_not_busy() {
    let node = Node::builder().state_machine(Counter::default()).bootstrap();
    let node = node.max_queue_bytes(1000).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    node.stop().await.unwrap();
    for _ in 0..100 {
        let error = soon("an answer", node.command(1)).await.unwrap_err();
        assert!(matches!(error, CommandError::Stopped { .. }), "{error}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }
}

/// A command is not appended if its caller is dropped before the driver receives it.
#[tokio::test]
async fn command_of_dropped_caller_is_not_applied() {
    let node = Node::builder().state_machine(Counter::default()).bootstrap();
    let node = node.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    {
        let mut call = pin!(node.command(1));
        let mut context = Context::from_waker(Waker::noop());
        assert!(call.as_mut().poll(&mut context).is_pending());
    }
    assert_eq!(soon("a response", node.command(10)).await.unwrap(), 10);
}

/// Two separately bootstrapped clusters have the same name. A client that treated them as one could
/// write to one cluster and read from the other.
#[tokio::test]
async fn client_is_pinned_to_the_first_cluster_instance() {
    let network = MemoryNetwork::new();
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let builder = Node::builder().state_machine(Counter::default()).id(name).bootstrap();
        nodes.push(builder.transport(network.transport()).start().await.unwrap());
    }
    all_ready(&nodes).await;
    let client =
        Client::<Counter>::with_transport(network.transport(), "skiff", ["a", "b"]).unwrap();
    // A command dials both nodes, and either may finish its handshake first, so this request pins
    // the client to `a`.
    soon("a status", client.status("a")).await.unwrap();
    let error = soon("a refusal", client.command(1)).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("EOTHERINSTANCE", Outcome::NotApplied));
    nodes[0].stop().await.unwrap();
    let client = client.with_timeout(Duration::from_millis(300));
    let error = soon("an answer", client.command(1)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
    assert_eq!(nodes[1].read(Consistency::Local, |machine| machine.value).await, Ok(0));
    let status = soon("a status", client.status("b")).await.unwrap();
    assert_eq!(status.id, "b", "it tells how it is");
}

/// A timeout of `Duration::MAX` must not cause a panic.
#[tokio::test]
async fn a_client_may_wait_for_ever() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Counter::default()).id("a").bootstrap();
    let node = node.transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::<Counter>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
    let client = client.with_timeout(Duration::MAX);
    assert_eq!(soon("a response", client.command(1)).await.unwrap(), 1);
    assert_eq!(soon("a status", client.status("a")).await.unwrap().id, "a");
}
