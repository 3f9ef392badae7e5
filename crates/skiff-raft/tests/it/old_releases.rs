//! Nodes and clients refuse a node of a release before 0.1.3.

use std::sync::Arc;

use skiff::{
    Client, Event, Node, Outcome, Raw, Refusal, Stateless,
    transport::{
        Accepted, Body, Connection, Envelope, Inbox, Local, MemoryNetwork, NotSent, Transport,
        TransportError,
    },
};

use crate::common::{TIMEOUT, soon};

/// Announces the feature level of 0.1.2 in every handshake.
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
            hello.feature_level = 6;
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

async fn start_old(network: &MemoryNetwork) -> Node<Stateless> {
    let node = Node::builder().id("old").bootstrap().transport(Old(network.transport()));
    let node = node.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    node
}

#[track_caller]
fn assert_names_both_routes(text: &str) {
    assert!(text.contains("`old` runs a release of Skiff before 0.1.3"), "{text}");
    assert!(text.contains("upgrade through 0.1.3"), "{text}");
    assert!(text.contains("stop all nodes"), "{text}");
}

#[tokio::test]
async fn a_new_node_does_not_join_an_old_one() {
    let network = MemoryNetwork::new();
    let _old = start_old(&network).await;
    let new = Node::builder().id("new").transport(network.transport()).start().await.unwrap();
    let mut events = new.events();
    new.join("old");
    let refusal = async {
        loop {
            if let Some(Event::PeerRefused { reason, .. }) = events.next().await {
                return reason;
            }
        }
    };
    let refusal = soon("the refusal", refusal).await;
    assert!(matches!(refusal, Refusal::OldRelease { theirs: 6, .. }), "{refusal:?}");
    assert_names_both_routes(&refusal.to_string());
    assert_eq!(new.instance(), None);
}

#[tokio::test]
async fn a_client_sends_an_old_node_no_request() {
    let network = MemoryNetwork::new();
    let _old = start_old(&network).await;
    let client = Client::<Stateless>::with_transport(network.transport(), "skiff", ["old"]);
    let client = client.unwrap().with_timeout(TIMEOUT);

    let error = client.command(Raw("write".into())).await.unwrap_err();
    assert_eq!(error.code(), "ETOOOLD");
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert_names_both_routes(&error.to_string());

    // With other nodes in the list, a request times out instead, and this gives the cause.
    let causes = client.connection_errors();
    assert_eq!(causes[0].address, "old");
    assert_names_both_routes(&causes[0].reason);

    let error = client.status("old").await.unwrap_err();
    assert_eq!(error.code(), "ETOOOLD");
    assert_names_both_routes(&error.to_string());
}
