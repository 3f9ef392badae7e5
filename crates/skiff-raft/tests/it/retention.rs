//! A member that cannot keep up holds neither the leader's log nor a client's read.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, Consistency, Event, Node, Queries, Raw, StateMachine, transport::MemoryNetwork,
};

use crate::common::{TIMEOUT, soon, until};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Blob(String);

impl StateMachine for Blob {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _: Raw, _: At) {
        self.0 = "x".repeat(1 << 20);
    }
}

impl Queries for Blob {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

/// A leader, and a learner whose snapshot takes many minutes to arrive.
async fn with_slow_learner(network: &MemoryNetwork) -> [Node<Blob>; 2] {
    let node = |name| {
        Node::builder()
            .state_machine(Blob::default())
            .answer_queries()
            .id(name)
            .transport(network.transport())
    };
    let leader = node("a").bootstrap().snapshot_after(Some(10), None).log_keep(0, 0);
    let leader = leader.snapshot_rate(1_000).max_retained_log_bytes(2 << 20).start().await.unwrap();
    leader.command("").await.unwrap();
    leader.snapshot().await.unwrap();
    let learner = node("b").learner().peers(["a"]).start().await.unwrap();
    leader.join("b");
    until(&leader, |status| status.peers.iter().any(|peer| peer.transfer.is_some())).await;
    [leader, learner]
}

#[tokio::test]
async fn the_log_retained_for_a_slow_learner_is_capped() {
    let [leader, _learner] = with_slow_learner(&MemoryNetwork::new()).await;
    let mut events = leader.events();
    let warning = Arc::new(Mutex::new(String::new()));
    let seen = Arc::clone(&warning);
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            if let Event::SnapshotAborted { reason, .. } = event {
                *seen.lock().unwrap() = reason;
            }
        }
    });
    for _ in 0..100 {
        leader.command(vec![0; 100 << 10]).await.unwrap();
    }
    // 2 MiB are 21 entries, and a snapshot follows every tenth.
    until(&leader, |status| status.last > 100 && status.last < status.first + 32).await;
    assert!(warning.lock().unwrap().contains("the log retained for `b` exceeds"));
}

#[tokio::test]
async fn a_client_reads_elsewhere_while_a_node_lags() {
    let network = MemoryNetwork::new();
    let _nodes = with_slow_learner(&network).await;
    let client = Client::<Blob>::with_transport(network.transport(), "skiff", ["b", "a"]).unwrap();
    let client = client.with_timeout(TIMEOUT / 2);
    client.status("b").await.unwrap();
    assert_eq!(soon("a read", client.query(Consistency::Linearizable, ())).await, Ok(1 << 20));
}
