//! Complete in-memory nodes in one process.

use std::sync::Arc;

use skiff::{
    Client, CommandError, Consistency, Event, Node, State,
    transport::{Connection, MemoryNetwork, MemoryTransport, Transport, TransportError},
};

use crate::common::{Counter, TIMEOUT, all_ready, leader, soon, start, three};

#[tokio::test]
async fn a_node_without_options_works() {
    let node = Node::builder().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let first = node.command("some command").await.unwrap();
    assert_eq!(node.command("another").await.unwrap(), first + 1);
    assert!(!node.id().is_empty());
    node.stop().await.unwrap();
    node.stop().await.unwrap();
}

#[tokio::test]
async fn three_nodes_agree_and_followers_name_the_leader() {
    let nodes = three(&MemoryNetwork::new()).await;
    let leader = soon("a leader", leader(&nodes)).await;
    assert_eq!(leader.command(2).await.unwrap(), 2);
    assert_eq!(leader.command(3).await.unwrap(), 5);
    let follower = nodes.iter().find(|node| node.id() != leader.id()).unwrap();
    let error = follower.command(1).await.unwrap_err();
    assert_eq!(error.code(), "ENOTLEADER");
    assert_eq!(error.leader().unwrap().name, leader.id());
    for node in &nodes {
        let value = node.read(Consistency::Linearizable, |machine| machine.value).await.unwrap();
        assert_eq!(value, 5, "at {}", node.id());
    }
}

#[tokio::test]
async fn follower_forwards_commands_when_forwarding_is_enabled() {
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a", "b", "c"], |builder| builder.forward_commands(true)).await;
    all_ready(&nodes).await;
    let mut sum = 0;
    for node in &nodes {
        sum += 1;
        assert_eq!(node.command(1).await.unwrap(), sum);
    }
}

#[tokio::test]
async fn new_leader_is_elected_after_leader_stops() {
    let mut nodes = three(&MemoryNetwork::new()).await;
    let old = soon("a leader", leader(&nodes)).await;
    assert_eq!(old.command(7).await.unwrap(), 7);
    old.stop().await.unwrap();
    nodes.retain(|node| node.id() != old.id());
    let new = soon("another leader", leader(&nodes)).await;
    assert_eq!(new.command(1).await.unwrap(), 8);
    let error = old.command(1).await.unwrap_err();
    assert!(matches!(error, CommandError::Stopped { .. }), "{error}");
}

/// Nodes behind a gateway. Each has a different external address, and the advertised addresses are
/// unreachable.
struct Outside(MemoryTransport);

impl Transport for Outside {
    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        self.0.connect(address.strip_prefix("outside-").unwrap_or("nowhere"))
    }

    fn shutdown(&self) {
        self.0.shutdown();
    }
}

/// The client cannot reach the leader's advertised address, so it must try its other addresses
/// instead of asking the same follower until it times out.
#[tokio::test]
async fn client_finds_leader_through_its_configured_addresses() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let first = soon("a leader", leader(&nodes)).await;
    let others = nodes.iter().filter(|node| node.id() != first.id());
    let addresses = others.chain([&first]).map(|node| format!("outside-{}", node.id()));
    let client =
        Client::<Counter>::with_transport(Outside(network.transport()), "skiff", addresses)
            .unwrap();
    let client = client.with_timeout(TIMEOUT / 2);
    assert_eq!(soon("a response", client.command(1)).await.unwrap(), 1);
    first.stop().await.unwrap();
    assert_eq!(soon("a response", client.command(1)).await.unwrap(), 2);
}

#[tokio::test]
async fn subscriber_before_start_receives_startup_events_in_order() {
    let idle = Node::builder().state_machine(Counter::default()).build().unwrap();
    let mut events = idle.events();
    let node = idle.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    node.command(1).await.unwrap();
    let mut emitted = Vec::new();
    loop {
        let event = soon("an event", events.next()).await.unwrap();
        let applied = matches!(event, Event::AppliedLog(_));
        emitted.push(event);
        if applied {
            break;
        }
    }
    let at = |wanted: &Event| emitted.iter().position(|event| event == wanted);
    let loaded = at(&Event::Loaded).unwrap();
    let follower = at(&Event::State(State::Follower)).unwrap();
    let candidate = at(&Event::State(State::Candidate)).unwrap();
    let leader = at(&Event::State(State::Leader)).unwrap();
    assert!(loaded < follower && follower < candidate && candidate < leader, "{emitted:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_can_be_made_from_a_spawned_task() {
    let node = Node::builder().state_machine(Counter::default()).start().await.unwrap();
    let task = tokio::spawn(async move {
        node.ready().await.unwrap();
        node.command(1).await.unwrap();
        node.read(Consistency::Linearizable, |machine| machine.value).await.unwrap();
        node.status().await;
        node.stop().await.unwrap();
        node.stopped().await.unwrap();
    });
    soon("the task", task).await.unwrap();
}

#[tokio::test]
async fn ready_timeout_names_the_unresponsive_peer() {
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a", "b"], |builder| builder.peers(["a", "b", "absent"])).await;
    let timeout = std::time::Duration::from_millis(300);
    let error = soon("an answer", nodes[0].ready_within(timeout)).await.unwrap_err();
    assert!(error.to_string().contains("no response from absent"), "{error}");
    let error = soon("an answer", nodes[0].command(1)).await.unwrap_err();
    assert_eq!((error.code(), error.leader()), ("ENOTLEADER", None));
}
