//! Every role against every kind of message.

use std::collections::BTreeSet;

use skiff_tcp::tls::Role;
use skiff_test_support::pki::Ca;
use skiff_transport::{Ask, Body, Envelope, Outcome, Request, SessionAsk, Signal, Standing, wire};

use super::{envelope, hello, party};
use crate::support::{DEADLINE, Node, pki::CaExt};

const ROLES: [Role; 4] = [Role::Read, Role::Write, Role::Admin, Role::Peer];

/// One example of each message in the protocol, by name.
fn examples() -> impl Iterator<Item = (&'static str, Envelope)> {
    include_str!("../../../../skiff-transport/tests/it/wire/golden.txt").lines().map(|line| {
        let (name, hex) = line.split_once(": ").unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let decoded = wire::decode((0..hex.len()).step_by(2).map(byte).collect());
        (name, envelope(decoded.unwrap().body))
    })
}

fn least_role(name: &str) -> Role {
    match name.strip_prefix("request ") {
        Some("query" | "stale query" | "query at an index" | "status" | "fate") => Role::Read,
        Some("command" | "indexed command" | "log time") => Role::Write,
        Some(request) if request.ends_with("a session") => Role::Write,
        Some("transfer" | "snapshot" | "backup" | "compare") => Role::Admin,
        Some("add learner" | "add voter" | "remove" | "replace" | "demotion") => Role::Admin,
        Some(other) => panic!("decide which role may send a request for {other}"),
        None => Role::Peer,
    }
}

#[derive(Debug, PartialEq)]
enum Delivery {
    Delivered,
    Denied(String),
    Disconnected,
}

fn delivery(ca: &Ca, role: Role, sent: &Envelope) -> Delivery {
    delivery_to(&party(&ca.tls("peer/a")), ca, role, sent)
}

/// Sends an envelope on a new connection, and then a request that every role may send.
fn delivery_to(server: &Node, ca: &Ca, role: Role, sent: &Envelope) -> Delivery {
    let sender = party(&ca.tls(&format!("{role}/x")));
    let connection = sender.dial(&server.address);
    sender.wait_up();
    connection.send(sent.clone()).unwrap();
    let status = Request { id: 4711, timeout_ms: 1, hops: 0, ask: Ask::Status };
    let status = envelope(Body::Request(Box::new(status)));
    // A peer's two messages may travel on different lanes.
    let last =
        if role == Role::Peer && !matches!(sent.body, Body::Hello(_)) { sent } else { &status };
    let _down = connection.send(status.clone());
    let is_last = |signal: &Signal| {
        *signal == Signal::Received(last.clone()) || matches!(signal, Signal::Down(_))
    };
    server.wait("the last message", |recorded| recorded.iter().any(is_last).then_some(()));
    let recorded = server.recorded();
    if recorded.contains(&Signal::Received(sent.clone())) {
        Delivery::Delivered
    } else if recorded.contains(&Signal::Received(status)) {
        Delivery::Denied(denial(&sender))
    } else {
        Delivery::Disconnected
    }
}

fn denial(client: &Node) -> String {
    let refusal = client.wait("a denial", |recorded| match recorded.last()? {
        Signal::Received(Envelope { body: Body::Answer(answer), .. }) => {
            answer.result.clone().err()
        }
        _ => None,
    });
    assert_eq!((&*refusal.code, refusal.outcome), ("EDENIED", Outcome::NotApplied));
    refusal.message
}

#[test]
fn each_role_sends_exactly_its_messages() {
    let ca = Ca::new("CA");
    let mut tried = BTreeSet::new();
    for (name, example) in examples().filter(|(_, one)| !matches!(one.body, Body::Hello(_))) {
        let needed = least_role(name);
        tried.insert(needed);
        for role in ROLES {
            match delivery(&ca, role, &example) {
                Delivery::Delivered if role >= needed => {}
                Delivery::Disconnected if role < needed && needed == Role::Peer => {}
                Delivery::Denied(message)
                    if role < needed && message.contains(&format!("needs the {needed} role")) => {}
                other => panic!("{name} from {role}: {other:?}"),
            }
        }
    }
    assert_eq!(tried, ROLES.into());
}

#[test]
fn a_request_to_forward_needs_the_role_of_its_operation() {
    let ca = Ca::new("CA");
    let mut tried = 0;
    for (name, mut example) in examples() {
        let Body::Request(request) = &mut example.body else { continue };
        if request.ask.is_forwardable() {
            request.ask = Ask::Forward(Box::new(request.ask.clone()));
            assert!(matches!(delivery(&ca, Role::Read, &example), Delivery::Denied(_)), "{name}");
            assert_eq!(delivery(&ca, Role::Write, &example), Delivery::Delivered, "{name}");
            tried += 1;
        }
    }
    assert!(tried >= 3);
}

#[test]
fn a_request_to_forward_does_not_bypass_the_ban_on_client_commands() {
    let ca = Ca::new("CA");
    let deliver = |role, ask| {
        let builder = skiff_tcp::TcpTransport::builder().client_commands(false);
        let builder = builder.tls(ca.tls("peer/a")).idle_timeout(DEADLINE);
        let server = Node::named(builder, "orders", "a");
        let request = Request { id: 1, timeout_ms: 1, hops: 0, ask };
        delivery_to(&server, &ca, role, &envelope(Body::Request(Box::new(request))))
    };
    for ask in [
        Ask::Command("x".into()),
        Ask::Session(SessionAsk::Command { session: 1, number: 1, command: "x".into() }),
        Ask::Session(SessionAsk::Single { key: 1, until: 1, command: "x".into() }),
    ] {
        let forward = Ask::Forward(Box::new(ask.clone()));
        for role in [Role::Write, Role::Admin] {
            let plain = deliver(role, ask.clone());
            assert!(matches!(plain, Delivery::Denied(_)), "{ask:?} from {role}: {plain:?}");
            assert_eq!(deliver(role, forward.clone()), plain, "{ask:?} from {role}");
        }
        assert_eq!(deliver(Role::Peer, forward), Delivery::Delivered, "{ask:?}");
    }
    assert_eq!(deliver(Role::Write, Ask::Forward(Box::new(Ask::Time))), Delivery::Delivered);
}

#[test]
fn a_hello_must_match_the_certificate() {
    let ca = Ca::new("CA");
    for role in ROLES {
        for standing in [Standing::Client, Standing::Fresh, Standing::Member, Standing::Removed] {
            for (cluster, name) in [("orders", "x"), ("orders", "y"), ("other", "x")] {
                let is_true = standing == Standing::Client || (role == Role::Peer && name == "x");
                let expected = if is_true && cluster == "orders" {
                    Delivery::Delivered
                } else {
                    Delivery::Disconnected
                };
                let delivery = delivery(&ca, role, &hello(cluster, name, standing));
                assert_eq!(delivery, expected, "{role} as {standing:?} {name} of {cluster}");
            }
        }
    }
}

#[test]
fn a_client_cannot_claim_a_node_id() {
    let ca = Ca::new("CA");
    let hello = hello("orders", "", Standing::Client);
    let as_member = Envelope { from: skiff_core::NodeId(2), ..hello.clone() };
    assert_eq!(delivery(&ca, Role::Admin, &as_member), Delivery::Disconnected);
    assert_eq!(
        delivery(&ca, Role::Admin, &Envelope { group: 1, ..as_member }),
        Delivery::Disconnected
    );
    assert_eq!(delivery(&ca, Role::Admin, &Envelope { group: 1, ..hello }), Delivery::Delivered);
}

#[test]
fn repeated_and_server_hellos_are_checked_against_the_certificate() {
    let ca = Ca::new("CA");
    let server = party(&ca.tls("peer/a"));
    let client = party(&ca.tls("read/x"));
    let _connection = client.dial(&server.address);
    server.wait_up();
    for name in ["a", "b"] {
        server.accepted()[0].send(hello("orders", name, Standing::Member)).unwrap();
    }
    assert!(client.wait_down().contains(r#"skiff://orders/peer/a claimed to be the node "b""#));
    assert_eq!(client.recorded()[1], Signal::Received(hello("orders", "a", Standing::Member)));
    assert!(matches!(client.recorded()[2], Signal::Down(_)));
}

#[test]
fn client_quota_is_based_on_the_certificate_role() {
    let ca = Ca::new("CA");
    let builder = skiff_tcp::TcpTransport::builder().connections(8).tls(ca.tls("peer/a"));
    let server = Node::named(builder, "orders", "a");
    let client = party(&ca.tls("read/x"));
    // These clients send no hello.
    let _connections: Vec<_> = (0..7).map(|_| client.dial(&server.address)).collect();
    assert_eq!(server.wait_down(), "too many client connections");
    let member = party(&ca.tls("peer/b"));
    let _connection = member.dial(&server.address);
    member.wait_up();
}
