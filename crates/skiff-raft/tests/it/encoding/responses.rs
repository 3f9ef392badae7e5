//! A response in an extended encoding has two forms. Sessions store its bytes, so both must stay.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff::{
    At, Client, Consistency, Encoded, Node, Queries, Raw, StateMachine, transport::MemoryNetwork,
};

use crate::common::{TIMEOUT, soon};

type Content = (Option<Value>, Option<SocketAddr>);

const PLAIN: Content = (None, None);
const EXTENDED: Content = (Some(Value::Null), None);

#[derive(Clone, Serialize, Deserialize)]
struct Register(Content);

impl StateMachine for Register {
    type Command = Content;
    type Response = Content;

    fn apply(&mut self, content: Content, _: At) -> Content {
        self.0 = content;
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
    type Command = Content;
    type Response = Raw;

    fn apply(&mut self, _: Content, _: At) -> Raw {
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

#[tokio::test]
async fn a_response_has_both_the_plain_and_the_exact_form() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Register(PLAIN)).id("a").bootstrap();
    let node = node.answer_queries().transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::<Undecoded>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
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
