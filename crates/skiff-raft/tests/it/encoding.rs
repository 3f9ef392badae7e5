//! Commands and responses that fail to encode or decode.

mod depth;
mod dropped;
mod responses;
mod round_trips;
mod skipped;
mod values;

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, Consistency, Encoded, Malformed, Node, Outcome, StateMachine, Stateless,
    transport::MemoryNetwork,
};

use crate::common::{all_ready, eventually, soon, start_machines};

/// A number that always decodes, but fails to encode if it is odd.
#[derive(Debug, PartialEq, Eq)]
struct Even(u64);

impl Encoded for Even {
    fn encode(&self) -> Result<Bytes, Malformed> {
        if self.0.is_multiple_of(2) { self.0.encode() } else { Err(Malformed::new("it is odd")) }
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        u64::decode(bytes).map(Self)
    }
}

/// Responds with its command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Echo {
    applied: u64,
}

impl StateMachine for Echo {
    type Command = u64;
    type Response = Even;

    fn apply(&mut self, command: u64, _: At) -> Even {
        self.applied += 1;
        Even(command)
    }
}

/// An unencodable response must not be reported as a command that had no effect.
#[tokio::test]
async fn command_is_applied_even_if_its_response_cannot_be_serialized() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Echo::default()).id("a").bootstrap();
    let node = node.transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::<Echo>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
    assert_eq!(soon("a response", client.command(2_u64)).await.unwrap(), Even(2));
    let error = soon("an answer", client.command(3_u64)).await.unwrap_err();
    let applied = node.read(Consistency::Local, |machine| machine.applied).await.unwrap();
    assert_eq!(applied, 2);
    assert_eq!(error.outcome(), Outcome::AppliedResponseLost, "{error}");
}

/// A command whose decoder panics unless it gets four bytes.
#[derive(Debug)]
struct Four;

impl Encoded for Four {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(Bytes::from_static(b"four"))
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        assert_eq!(bytes.len(), 4);
        Ok(Self)
    }
}

/// Counts its commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Fours(u64);

impl StateMachine for Fours {
    type Command = Four;
    type Response = u64;

    fn apply(&mut self, _: Four, _: At) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Any client can send bytes on which the user's decoder panics, so such a panic must not stop the
/// node.
#[tokio::test]
async fn bytes_that_make_decoding_panic_are_refused() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Fours::default()).id("a").bootstrap();
    let node = node.transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::<Stateless>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
    let error = soon("an answer", client.command("five!")).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied), "{error}");
    assert_eq!(soon("a response", node.command(Four)).await.unwrap(), 1);
}

/// A response whose decoder panics on the value three.
#[derive(Debug, PartialEq, Eq)]
struct Spiked(u64);

impl Encoded for Spiked {
    fn encode(&self) -> Result<Bytes, Malformed> {
        self.0.encode()
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let number = u64::decode(bytes)?;
        assert!(number != 3, "three is too much");
        Ok(Self(number))
    }
}

/// Responds with its command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Spikes;

impl StateMachine for Spikes {
    type Command = u64;
    type Response = Spiked;

    fn apply(&mut self, command: u64, _: At) -> Spiked {
        Spiked(command)
    }
}

/// If the user's decoder panics on a forwarded command's response, the forwarding node keeps
/// running.
#[tokio::test]
async fn responses_that_make_decoding_panic_are_lost() {
    let network = MemoryNetwork::new();
    let nodes =
        start_machines::<Spikes>(&network, &["a", "b"], |builder| builder.forward_commands(true))
            .await;
    all_ready(&nodes).await;
    let leader = nodes[0].leader().unwrap().name;
    let follower = nodes.iter().find(|node| node.id() != leader).unwrap();
    let error = soon("an answer", follower.command(3_u64)).await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome()),
        ("EUNDECODABLE", Outcome::AppliedResponseLost),
        "{error}"
    );
    // Reporting a panic can take long enough for the leader to change.
    eventually("a response", async || follower.command(4_u64).await == Ok(Spiked(4))).await;
}

static DECODES: AtomicUsize = AtomicUsize::new(0);

/// Counts how often it is decoded.
#[derive(Serialize, Deserialize)]
#[serde(from = "()")]
struct Counted(());

impl From<()> for Counted {
    fn from((): ()) -> Self {
        DECODES.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

#[tokio::test]
async fn a_local_serde_command_is_decoded_once_before_it_is_applied() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Sink;

    impl StateMachine for Sink {
        type Command = Counted;
        type Response = ();

        fn apply(&mut self, _: Counted, _: At) {}
    }

    let node = Node::builder().state_machine(Sink).start().await.unwrap();
    soon("a response", node.command(Counted(()))).await.unwrap();
    assert_eq!(DECODES.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_local_command_with_a_custom_encoding_is_checked() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Sink;

    impl StateMachine for Sink {
        type Command = Spiked;
        type Response = ();

        fn apply(&mut self, _: Spiked, _: At) {}
    }

    let node = Node::builder().state_machine(Sink).start().await.unwrap();
    let error = soon("an answer", node.command(Spiked(3))).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied));
}
