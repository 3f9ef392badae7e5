//! A client's connection is one socket, unless the listener is too old for that.

use std::net::TcpListener;

use skiff_tcp::TcpTransport;
use skiff_test_support::{Relay, eventually};
use skiff_transport::Signal;

use crate::support::{Node, RawPeer, bulk, chunk, framed, heartbeat};

#[test]
fn a_client_passes_through_a_round_robin_balancer() {
    let [a, b, c] = [(); 3].map(|()| Node::start(TcpTransport::builder()));
    let client = Node::client(TcpTransport::builder());
    let connection = client.dial(&Relay::to(&[&a.address, &b.address, &c.address]).address);
    client.wait_up();
    // If the first node is slow to answer, the client may settle on another one.
    connection.send(heartbeat(1)).unwrap();
    let received = Signal::Received(heartbeat(1));
    let node = eventually("a node to receive the heartbeat", || {
        [&a, &b, &c].into_iter().find(|node| node.recorded().contains(&received))
    });
    for envelope in [bulk(2, 1 << 20), chunk(3, 10)] {
        connection.send(envelope.clone()).unwrap();
        node.wait_received(&envelope);
    }
}

#[test]
fn a_client_opens_three_sockets_to_an_old_listener() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Node::client(TcpTransport::builder());
    let connection = client.dial(&listener.local_addr().unwrap().to_string());
    let mut old = RawPeer::accept(&listener);
    client.wait_up();
    connection.send(bulk(1, 10)).unwrap();
    std::io::Write::write_all(&mut old.control, &framed(&heartbeat(2))).unwrap();
    client.wait_received(&heartbeat(2));
    let expected = framed(&bulk(1, 10));
    let mut got = Vec::new();
    while !got.ends_with(&expected) {
        let mut byte = [0];
        std::io::Read::read_exact(&mut old.bulk, &mut byte).unwrap();
        got.extend(byte);
    }
}

#[test]
fn a_client_bypasses_a_paused_node_behind_a_balancer() {
    let paused = TcpListener::bind("127.0.0.1:0").unwrap();
    let paused_at = paused.local_addr().unwrap().to_string();
    let node = Node::start(TcpTransport::builder());
    let client =
        Node::client(TcpTransport::builder().handshake_timeout(crate::support::DEADLINE * 3));
    let connection = client.dial(&Relay::to(&[&paused_at, &node.address, &paused_at]).address);
    client.wait_up();
    connection.send(heartbeat(1)).unwrap();
    node.wait_received(&heartbeat(1));
}
