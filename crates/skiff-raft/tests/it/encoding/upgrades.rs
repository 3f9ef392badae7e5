//! Extended encodings and peers of feature level 2.

use std::{net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff::transport::{
    Accepted, Body, Connection, Envelope, Inbox, Local, MemoryNetwork, NotSent, Transport,
    TransportError,
};
use skiff::{
    At, Builder, Client, Consistency, Encoded, Event, Events, Node, Queries, Raw, StateMachine,
    storage::MemoryPersistence,
};

use crate::common::{TIMEOUT, eventually, soon};

type Content = (Option<Value>, Option<SocketAddr>);

const PLAIN: Content = (None, None);
const EXTENDED: Content = (Some(Value::Null), None);

#[derive(Clone, Serialize, Deserialize)]
struct Register(Content);

impl StateMachine for Register {
    /// `None` is a plain command that stores [`EXTENDED`].
    type Command = Option<Content>;
    type Response = Content;

    fn apply(&mut self, content: Option<Content>, _: At) -> Content {
        self.0 = content.unwrap_or(EXTENDED);
        self.0.clone()
    }
}

impl Queries for Register {
    type Query = ();
    type Answer = Content;

    fn query(&self, (): ()) -> Content {
        self.0.clone()
    }
}

/// Lets a client see the bytes of a [`Register`]'s responses.
struct Undecoded;

impl StateMachine for Undecoded {
    type Command = Option<Content>;
    type Response = Raw;

    fn apply(&mut self, _: Option<Content>, _: At) -> Raw {
        unreachable!()
    }
}

impl Queries for Undecoded {
    type Query = ();
    type Answer = Raw;

    fn query(&self, (): ()) -> Raw {
        unreachable!()
    }
}

/// Announces feature level 2 in every handshake.
struct Old<T>(T);

impl<T: Transport> Transport for Old<T> {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        self.0.open(local, Accepted::new(move |inner| accepted.accept(Arc::new(Old(inner)))))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        Ok(Arc::new(Old(self.0.connect(address)?)))
    }

    fn shutdown(&self) {
        self.0.shutdown();
    }
}

impl Connection for Old<Arc<dyn Connection>> {
    fn send(&self, mut envelope: Envelope) -> Result<(), NotSent> {
        if let Body::Hello(hello) = &mut envelope.body {
            hello.feature_level = 2;
        }
        self.0.send(envelope)
    }

    fn listen(&self, to: Inbox) {
        self.0.listen(to);
    }

    fn close(&self) {
        self.0.close();
    }
}

struct Cluster {
    network: MemoryNetwork,
    leader: Node<Register>,
    events: Events,
    learner_store: Arc<MemoryPersistence>,
}

impl Cluster {
    async fn new(initial: Content) -> Self {
        let network = MemoryNetwork::new();
        let leader = Node::builder().state_machine(Register(initial)).id("a").bootstrap();
        let leader = leader.answer_queries().log_keep(0, 0).command_timeout(TIMEOUT);
        let leader = leader.transport(network.transport()).start().await.unwrap();
        soon("ready", leader.ready()).await.unwrap();
        Self { network, events: leader.events(), leader, learner_store: Arc::default() }
    }

    fn learner(&self) -> Builder<Register> {
        let node = Node::builder().state_machine(Register(PLAIN)).id("b").peers(["a"]).learner();
        node.persistence(Arc::clone(&self.learner_store))
    }

    async fn start_old(&self) -> Node<Register> {
        self.learner().transport(Old(self.network.transport())).start().await.unwrap()
    }

    async fn upgrade(&self, old: Node<Register>) -> Node<Register> {
        old.stop().await.unwrap();
        self.learner().transport(self.network.transport()).start().await.unwrap()
    }

    /// Checks that an old learner is refused with this event, and catches up once upgraded.
    async fn withholds(mut self, is_reason: fn(Event) -> bool) {
        let old = self.start_old().await;
        soon("the reason", async { while !is_reason(self.events.next().await.unwrap()) {} }).await;
        assert_eq!(content(&old).await, Some(PLAIN));
        reaches(&self.upgrade(old).await, EXTENDED).await;
    }
}

async fn content(node: &Node<Register>) -> Option<Content> {
    node.read(Consistency::Local, |register| register.0.clone()).await.ok()
}

async fn reaches(node: &Node<Register>, expected: Content) {
    eventually("the content", async || content(node).await.as_ref() == Some(&expected)).await;
}

#[tokio::test]
async fn an_extended_genesis_is_withheld() {
    let is_reason = |event| matches!(event, Event::Remark(text) if text.contains("upgrade `b`"));
    Cluster::new(EXTENDED).await.withholds(is_reason).await;
}

#[tokio::test]
async fn an_extended_snapshot_is_withheld() {
    let cluster = Cluster::new(PLAIN).await;
    cluster.leader.session().await.unwrap().command(None).await.unwrap();
    cluster.leader.snapshot().await.unwrap();
    let is_reason = |event| match event {
        Event::SnapshotAborted { reason, .. } => reason.contains("upgrade `b`"),
        _ => false,
    };
    cluster.withholds(is_reason).await;
}

#[tokio::test]
async fn an_old_node_cannot_join_after_an_extended_command() {
    let cluster = Cluster::new(PLAIN).await;
    cluster.leader.command(EXTENDED).await.unwrap();
    let is_reason = |event| match event {
        Event::PeerRefused { reason, .. } => reason.to_string().contains("uses feature level 3"),
        _ => false,
    };
    cluster.withholds(is_reason).await;
}

#[tokio::test]
async fn an_old_member_receives_plain_snapshots_and_blocks_extended_commands() {
    let cluster = Cluster::new(PLAIN).await;
    let plain = (Some(Value::Bool(true)), None);
    cluster.leader.command(plain.clone()).await.unwrap();
    cluster.leader.snapshot().await.unwrap();
    let old = cluster.start_old().await;
    reaches(&old, plain).await;
    assert_eq!(cluster.leader.command(EXTENDED).await.unwrap_err().code(), "EUPGRADE");
    let new = cluster.upgrade(old).await;
    cluster.leader.command(PLAIN).await.unwrap();
    reaches(&new, PLAIN).await;
    cluster.leader.command(EXTENDED).await.unwrap();
    reaches(&new, EXTENDED).await;
}

#[tokio::test]
async fn old_and_new_callers_decode_the_same_response() {
    let cluster = Cluster::new(PLAIN).await;
    let client =
        Client::<Undecoded>::with_transport(cluster.network.transport(), "skiff", ["a"]).unwrap();
    let client = client.with_timeout(TIMEOUT);
    let scoped = (None, "[fe80::1%3]:80".parse().ok());
    for (exact, lossy) in [(EXTENDED, PLAIN), (scoped, (None, "[fe80::1]:80".parse().ok()))] {
        for Raw(bytes) in [
            client.command(exact.clone()).await.unwrap(),
            client.command_once(exact.clone()).await.unwrap(),
            client.query(Consistency::Linearizable, ()).await.unwrap(),
        ] {
            assert_eq!(rmp_serde::from_slice::<Content>(&bytes).unwrap(), lossy);
            assert_eq!(Content::decode(&bytes).unwrap(), exact);
        }
    }
}
