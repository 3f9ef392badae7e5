//! Commands and responses that exceed the maximum frame size.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, Node, Outcome, Snapshots, StateMachine,
    transport::{Accepted, Connection, Local, Transport, TransportError},
};
use skiff_test_support::free_address;

use crate::common::soon;

/// Responds with the requested number of bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Talkative;

impl StateMachine for Talkative {
    type Command = usize;
    type Response = String;

    fn apply(&mut self, length: usize, _: At) -> String {
        "x".repeat(length)
    }
}

/// If an oversized response were silently dropped, the remote caller would wait until its deadline.
#[tokio::test]
async fn oversized_response_is_reported_as_applied_response_lost() {
    let (_node, client) = with_short_frames(Talkative).await;
    assert_eq!(soon("a response", client.command(10_usize)).await.unwrap().len(), 10);
    let error = soon("an answer", client.command(1_usize << 20)).await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome()),
        ("EUNDECODABLE", Outcome::AppliedResponseLost),
        "{error}"
    );
}

/// Responds with the length of its command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Attentive;

impl StateMachine for Attentive {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, text: String, _: At) -> usize {
        text.len()
    }
}

/// An oversized command must not be treated like an unreachable node, and retried until its
/// deadline.
#[tokio::test]
async fn command_above_frame_limit_is_rejected_immediately() {
    let (_node, client) = with_short_frames(Attentive).await;
    for client in [client.clone(), client.exactly_once(Duration::from_secs(60))] {
        assert_eq!(soon("a response", client.command("x".repeat(1000))).await.unwrap(), 1000);
        let error = soon("an answer", client.command("x".repeat(1 << 20))).await.unwrap_err();
        assert_eq!((error.code(), error.outcome()), ("ETOOLARGE", Outcome::NotApplied), "{error}");
    }
}

/// A node and a client with a long timeout, both with a maximum frame size of 64 KiB.
async fn with_short_frames<M: Snapshots>(machine: M) -> (Node<M>, Client<M>) {
    let tcp = || skiff::tcp::TcpTransport::builder().max_frame(64 << 10).build().unwrap();
    let address = free_address();
    let node = Node::builder().state_machine(machine).id("a").bootstrap();
    let node = node.transport(Listening(tcp(), address.clone())).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::with_transport(tcp(), "skiff", [address]).unwrap();
    (node, client.with_timeout(Duration::from_secs(600)))
}

/// A TCP transport that listens at the given address.
struct Listening(skiff::tcp::TcpTransport, String);

impl Transport for Listening {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        self.0.open(Local { listen: Some(self.1.clone()), ..local }, accepted)
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        self.0.connect(address)
    }

    fn shutdown(&self) {
        self.0.shutdown();
    }
}
