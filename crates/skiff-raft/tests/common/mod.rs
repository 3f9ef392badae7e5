//! Clusters in one process, for tests.

#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "shared by several tests")]

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, Events, Node, Snapshots, StateMachine, Status, transport::MemoryNetwork};
use skiff_test_support::{Attempt, Wait};

/// Sums its commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counter {
    pub value: i64,
}

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        self.value += by;
        self.value
    }
}

/// Stores a block of `SIZE` bytes under each command's number, so that its state grows quickly.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TextBlocks<const SIZE: usize> {
    pub blocks: BTreeMap<u64, String>,
}

impl<const SIZE: usize> StateMachine for TextBlocks<SIZE> {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, number: u64, _: At) -> usize {
        self.blocks.insert(number, "x".repeat(SIZE));
        self.blocks.len()
    }
}

/// The node IDs of a cluster of three.
pub const NAMES: [&str; 3] = ["a", "b", "c"];

/// An operation that takes longer than this is considered hung.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits `future`, and panics after [`TIMEOUT`].
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited in vain: {what}"),
    }
}

/// Polls each millisecond, because tests act at the moment of an election or a lease's end.
#[track_caller]
pub fn eventually<A: Attempt>(
    what: &str,
    attempt: impl AsyncFnMut() -> A,
) -> impl Future<Output = A::Value> {
    Wait::within(TIMEOUT).max_pause_ms(1).eventually_async(what, attempt)
}

/// A builder for the node `name` on `network`. The caller says how it becomes a member.
pub fn node_on<M: Snapshots>(network: &MemoryNetwork, name: &str, machine: M) -> Builder<M> {
    Node::builder().state_machine(machine).id(name).transport(network.transport())
}

/// Starts a node for each name on one network, with all the names as its peers.
pub async fn start_machines<M: Snapshots + Default>(
    network: &MemoryNetwork,
    names: &[&str],
    configure: impl Fn(Builder<M>) -> Builder<M>,
) -> Vec<Node<M>> {
    let mut nodes = Vec::new();
    for name in names {
        let builder = node_on(network, name, M::default()).peers(names.iter().copied());
        nodes.push(configure(builder).start().await.unwrap());
    }
    nodes
}

/// [`start_machines`] for counters.
pub async fn start(
    network: &MemoryNetwork,
    names: &[&str],
    configure: impl Fn(Builder<Counter>) -> Builder<Counter>,
) -> Vec<Node<Counter>> {
    start_machines(network, names, configure).await
}

/// Starts a cluster of three nodes, and waits until it has a leader.
pub async fn three(network: &MemoryNetwork) -> Vec<Node<Counter>> {
    let nodes = start(network, &NAMES, |builder| builder).await;
    all_ready(&nodes).await;
    nodes
}

/// Starts a node, with a subscription that also receives the events of its startup.
pub async fn start_with_events<M: Snapshots>(builder: Builder<M>) -> (Node<M>, Events) {
    let idle = builder.build().unwrap();
    let events = idle.events();
    (idle.start().await.unwrap(), events)
}

/// Waits until each of the nodes is ready.
pub async fn all_ready<M: Snapshots>(nodes: &[Node<M>]) {
    for node in nodes {
        soon("ready", node.ready()).await.unwrap();
    }
}

/// Waits for a leader, and returns it.
pub async fn leader<M: Snapshots>(nodes: &[Node<M>]) -> Node<M> {
    let leader = async || {
        for node in nodes {
            if node.status().await.state == "leader" {
                return Some(node.clone());
            }
        }
        None
    };
    eventually("a leader", leader).await
}

/// Waits until the node's status satisfies `wanted`.
pub async fn until<M: Snapshots>(node: &Node<M>, wanted: impl FnMut(&Status) -> bool) -> Status {
    let mut watch = node.watch();
    soon("a status", watch.wait_for(wanted)).await.unwrap()
}
