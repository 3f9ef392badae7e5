//! Clients that send requests faster than they read responses.

use std::sync::Arc;

use skiff::{
    At, Encoded, Node, Raw, Snapshots, StateMachine,
    core::NodeId,
    transport::{
        Ask, Body, Connection, Envelope, Hello, Inbox, MemoryNetwork, MemoryTransport, NotSent,
        Request, Signal, Standing, Transport,
    },
};
use tokio::sync::mpsc;

use crate::common::{self, Counter, soon};

/// The maximum number of envelopes in flight to a client.
const QUEUE_LIMIT: usize = 16;

/// A client that is not reading yet, so all messages to it stay in flight.
struct Client {
    connection: Arc<dyn Connection>,
    /// Dropping the transport closes the connection.
    _transport: MemoryTransport,
}

impl Client {
    fn of(network: &MemoryNetwork) -> Self {
        let transport = network.transport();
        let client = Self { connection: transport.connect("a").unwrap(), _transport: transport };
        let cluster = "skiff".to_owned();
        let standing = Standing::Client;
        client
            .send(Body::Hello(Box::new(Hello { cluster, standing, ..Hello::default() })))
            .unwrap();
        client
    }

    fn send(&self, body: Body) -> Result<(), NotSent> {
        let from = NodeId(0);
        let to = NodeId(0);
        self.connection.send(Envelope { group: 0, from, to, boot: 0, body })
    }

    fn ask(&self, id: u64, command: &impl Encoded) -> Result<(), NotSent> {
        let ask = Ask::Command(command.encode().unwrap());
        self.send(Body::Request(Box::new(Request { id, timeout_ms: 600_000, hops: 0, ask })))
    }
}

async fn alone<M: Snapshots>(machine: M, network: &MemoryNetwork) -> Node<M> {
    let builder = Node::builder().state_machine(machine).id("a").bootstrap();
    let node = builder.transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    node
}

/// If responses were dropped on a full connection, their callers would wait until they timed out.
#[tokio::test]
async fn responses_are_queued_while_client_connection_is_full() {
    let network = MemoryNetwork::with_limit(QUEUE_LIMIT);
    let node = alone(Counter::default(), &network).await;
    let client = Client::of(&network);
    let count = 10 * QUEUE_LIMIT as u64;
    for id in 1..=count {
        while client.ask(id, &1_i64) == Err(NotSent::Full) {
            tokio::task::yield_now().await;
        }
    }
    common::until(&node, |status| status.waiting_calls == 0 && status.applied > count).await;
    let (sender, mut received) = mpsc::unbounded_channel();
    client.connection.listen(Inbox::new(move |signal| drop(sender.send(signal))));
    let mut answered = Vec::new();
    while answered.len() < 10 * QUEUE_LIMIT {
        if let Signal::Received(Envelope { body: Body::Answer(answer), .. }) =
            soon("an answer", received.recv()).await.unwrap()
        {
            assert!(answer.result.is_ok(), "{answer:?}");
            answered.push(answer.id);
        }
    }
    answered.sort_unstable();
    assert_eq!(answered, (1..=count).collect::<Vec<_>>());
    node.stop().await.unwrap();
}

/// Responds with the requested number of bytes.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Talker;

impl StateMachine for Talker {
    type Command = u64;
    type Response = String;

    fn apply(&mut self, bytes: u64, _: At) -> String {
        "a".repeat(usize::try_from(bytes).unwrap())
    }
}

/// The response queue is bounded. A client that keeps sending but never reads loses its connection,
/// and its next request fails.
#[tokio::test]
async fn client_that_reads_no_responses_is_disconnected() {
    let network = MemoryNetwork::with_limit(QUEUE_LIMIT);
    let node = alone(Talker, &network).await;
    let client = Client::of(&network);
    let ends = async {
        for id in 1.. {
            if client.ask(id, &(4_u64 << 20)) == Err(NotSent::Down) {
                return id;
            }
            tokio::task::yield_now().await;
        }
        unreachable!("it asks until the connection ends")
    };
    let asked = soon("the end of the connection", ends).await;
    assert!(asked > QUEUE_LIMIT as u64, "{asked} asked: more wait than have room on their way");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_client_that_sends_faster_than_the_node_handles_is_disconnected() {
    let network = MemoryNetwork::with_limit(usize::MAX);
    let node = alone(Counter::default(), &network).await;
    let client = Client::of(&network);
    client.ask(1, &1_i64).unwrap();
    common::until(&node, |status| status.applied > 2).await;

    // The node runs on this thread, so it handles none of these until the loop has ended.
    let command = Raw(vec![0; 1 << 20].into());
    for id in 2..400 {
        client.ask(id, &command).unwrap();
    }
    let is_closed = async || client.ask(400, &1_i64) == Err(NotSent::Down);
    common::eventually("the disconnection", is_closed).await;
    node.command(1).await.unwrap();
    node.stop().await.unwrap();
}
