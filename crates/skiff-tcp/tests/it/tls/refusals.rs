//! Connections that must fail, and the reasons that both sides report.

use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::Arc,
    thread,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use skiff_tcp::{TcpTransport, tls::Tls};
use skiff_test_support::{Relay, pki::Ca};
use skiff_transport::{Accepted, Local, Signal, Transport};

use super::{SINGLE, der, flagged_preamble, party, provider, raw_tls, reports};
use crate::support::{
    DEADLINE, LANES, Node, bulk, chunk, heartbeat,
    pki::{CaExt, HolderExt},
    preamble, raw, runtime,
};

#[test]
fn a_relay_sees_the_payload_on_no_lane() {
    let ca = Ca::new("CA");
    let plain = || Node::start(TcpTransport::builder());
    let pairs = [(plain(), plain(), 3), (party(&ca.tls("peer/a")), party(&ca.tls("peer/b")), 0)];
    for (server, sender, readable) in pairs {
        let relay = Relay::to(&[&server.address]);
        let connection = sender.dial(&relay.address);
        sender.wait_up();
        for envelope in [
            super::hello("orders", "b", skiff_transport::Standing::Member),
            bulk(1, 64),
            chunk(2, 64),
        ] {
            connection.send(envelope.clone()).unwrap();
            server.wait_received(&envelope);
        }
        assert_eq!(relay.sockets(), 3);
        assert_eq!(relay.streams_with(b"orders") + relay.streams_with(&[7; 64]), readable);
    }
}

#[test]
fn dialer_and_listener_both_report_why_a_certificate_was_rejected() {
    let ca = Ca::new("CA");
    let foreign = Ca::new("foreign");
    let revoked = ca.issue("admin/x");
    let own = ca.issue("peer/a").pem(&[&ca]).crl(ca.crl(&[&revoked]));
    let other_cluster = ca.issue_with(&["skiff://billing/peer/b"], 3600);
    for (pem, at_dialler, at_listener) in [
        (
            foreign.issue("peer/b").pem(&[&foreign]),
            "issued by an unknown CA",
            "rejected the local certificate: unknown CA",
        ),
        (
            foreign.issue("peer/b").pem(&[&foreign, &ca]),
            "rejected the local certificate: unknown CA",
            "issued by an unknown CA",
        ),
        (revoked.pem(&[&ca]), "it is revoked", "is revoked"),
        (other_cluster.pem(&[&ca]), "belongs to cluster `orders`", "belongs to cluster `billing`"),
    ] {
        let server = party(&Tls::from_pem(own.clone()).unwrap());
        let dialler = party(&Tls::from_pem(pem).unwrap());
        let _connection = dialler.dial(&server.address);
        reports(&dialler, at_dialler);
        reports(&server, at_listener);
        assert_eq!((server.recorded(), dialler.recorded()), (vec![], vec![]));
    }
}

#[test]
fn plaintext_and_tls_peers_report_the_mismatch_and_never_fall_back() {
    let secured = party(&Ca::new("CA").tls("peer/a"));
    let plain = Node::start(TcpTransport::builder());
    let _connections = (plain.dial(&secured.address), secured.dial(&plain.address));
    reports(&plain, "the node requires TLS");
    reports(&plain, "the remote side uses TLS");
    reports(&secured, "the node does not use TLS");
    reports(&secured, "connected in plaintext");
    assert_eq!((secured.recorded(), plain.recorded()), (vec![], vec![]));
}

#[test]
fn an_unusable_certificate_gets_no_welcome() {
    let ca = Ca::new("CA");
    let server = party(&ca.tls("peer/a"));
    let peer = "skiff://orders/peer/b";
    for (holder, reason) in [
        (None, "no certificate"),
        (Some(ca.issue_with(&[peer], -60)), "expired at 20"),
        (Some(ca.issue_with(&[], 60)), "0 URI names"),
        (Some(ca.issue_with(&["skiff://orders/read/b", peer], 60)), "2 URI names"),
        (Some(ca.issue_with(&["skiff://orders/root/b"], 60)), "unknown role"),
    ] {
        let mut socket = raw_tls(&server.address, &ca, holder.as_ref());
        let _refused = socket.write_all(&flagged_preamble(SINGLE));
        assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0, "{reason}");
        reports(&server, reason);
    }
    assert_eq!(server.recorded(), []);
    let mut socket = raw_tls(&server.address, &ca, Some(&ca.issue("read/b")));
    socket.write_all(&flagged_preamble(SINGLE)).unwrap();
    socket.read_exact(&mut [0; 20]).unwrap();
}

#[test]
fn a_client_certificate_cannot_serve() {
    let ca = Ca::new("CA");
    let runtime = runtime();
    let transport =
        TcpTransport::builder().tls(ca.tls("admin/a")).runtime(runtime.handle().clone());
    let local = Local { cluster: "orders".into(), name: "a".into(), ..Local::default() };
    let refused = transport.build().unwrap().open(local, Accepted::new(drop)).unwrap_err();
    assert!(refused.to_string().contains("a node needs the peer role"), "{refused}");

    let (chain, key) = der(&ca.issue("admin/a"));
    let config =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = party(&ca.tls("write/x"));
    let _connection = client.dial(&listener.local_addr().unwrap().to_string());
    let connection = ServerConnection::new(Arc::new(config)).unwrap();
    let mut socket = StreamOwned::new(connection, listener.accept().unwrap().0);
    assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0, "the client sent data");
    reports(&client, "is a client's and cannot serve");
}

#[test]
fn lanes_of_two_identities_do_not_join() {
    let ca = Ca::new("CA");
    let server = party(&ca.tls("peer/a"));
    let member = ca.issue("peer/b");
    let reader = ca.issue("read/b");
    let lane = |lane, holder| {
        let mut socket = raw_tls(&server.address, &ca, Some(holder));
        socket.write_all(&preamble((1, 1), lane, 7)).unwrap();
        socket
    };
    let mut control = lane(LANES[0], &member);
    let mut intruder = lane(LANES[1], &reader);
    let _others = (lane(LANES[2], &member), lane(LANES[1], &member));
    control.read_exact(&mut [0; 20]).unwrap();
    assert_eq!(intruder.read(&mut [0]).unwrap_or(0), 0, "the intruder was welcomed");
    assert_eq!(server.recorded(), [Signal::Up]);
}

#[test]
fn dialer_detects_lanes_balanced_to_different_nodes() {
    let ca = Ca::new("CA");
    let [a, b, c] = ["a", "b", "c"].map(|name| party(&ca.tls(&format!("peer/{name}"))));
    let _connection = c.dial(&Relay::to(&[&a.address, &b.address]).address);
    super::eventually("the reason", || {
        c.transport.connection_errors().iter().any(|error| error.reason.contains("different nodes"))
    });
}

#[test]
fn unfinished_handshakes_do_not_keep_a_member_out() {
    let ca = Ca::new("CA");
    // Without a budget of their own, these sockets would fill the limit until they time out.
    let builder = TcpTransport::builder().connections(64).handshake_timeout(DEADLINE * 3);
    let server = Node::named(builder.tls(ca.tls("peer/a")), "orders", "a");
    let mut flood = Vec::new();
    for _ in 0..300 {
        let mut socket = raw(&server.address);
        socket.write_all(&[0x16, 3, 1]).unwrap();
        flood.push(socket);
        thread::yield_now();
    }
    let member = party(&ca.tls("peer/b"));
    let connection = member.dial(&server.address);
    member.wait_up();
    connection.send(heartbeat(1)).unwrap();
    server.wait_received(&heartbeat(1));
    assert!(server.transport.counters().refused_over_limit > 250);
}
