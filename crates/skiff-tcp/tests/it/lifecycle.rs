//! The connection lifecycle: heartbeats, limits, and slow and dead peers.

use std::{
    io::{Read, Write},
    net::TcpListener,
    time::{Duration, Instant},
};

use skiff_tcp::TcpTransport;
use skiff_transport::{Body, Envelope, Hello, NotSent, Signal, Standing};

use crate::support::{DEADLINE, Node, RawPeer, bulk, frame, framed, heartbeat, number};

/// A timeout that never expires in these tests.
const NEVER: Duration = Duration::from_secs(600);

const SHORT: Duration = Duration::from_millis(80);

#[test]
fn silent_connection_is_closed_after_the_idle_timeout() {
    let node = Node::start(TcpTransport::builder().idle_timeout(SHORT));
    let mut peer = RawPeer::dial(&node.address, 1);
    assert_eq!(node.wait_down(), "no data received within the idle timeout");
    peer.is_closed();
    assert_eq!(node.transport.counters().silent, 1);
    node.check_goes_on();
}

/// Every lane must be active: one silent lane closes the others too.
#[test]
fn one_silent_lane_closes_the_connection() {
    let node = Node::start(TcpTransport::builder().idle_timeout(SHORT));
    let mut peer = RawPeer::dial(&node.address, 1);
    let mut control = peer.control.try_clone().unwrap();
    let pinging = std::thread::spawn(move || while control.write_all(&frame(b"")).is_ok() {});
    assert_eq!(node.wait_down(), "no data received within the idle timeout");
    peer.is_closed();
    pinging.join().unwrap();
}

#[test]
fn dead_link_is_dialled_again() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start(TcpTransport::builder().idle_timeout(SHORT));
    let connection = node.dial(&listener.local_addr().unwrap().to_string());
    // This connection stays open but silent, as if the network dropped every packet.
    let _first = RawPeer::accept(&listener);
    assert_eq!(node.wait_down(), "no data received within the idle timeout");
    let mut second = RawPeer::accept(&listener);
    second.control.write_all(&framed(&heartbeat(1))).unwrap();
    node.wait_received(&heartbeat(1));
    connection.close();
}

#[test]
fn keepalives_keep_an_idle_connection_open() {
    let node = Node::start(TcpTransport::builder().idle_timeout(SHORT * 5));
    let mut peer = RawPeer::dial(&node.address, 1);
    // Wait for three idle timeouts, measured by the node's own pings.
    for _ in 0..12 {
        for stream in [&mut peer.control, &mut peer.bulk, &mut peer.snapshots] {
            let mut ping = [0; 12];
            stream.read_exact(&mut ping).unwrap();
            assert_eq!(ping[..], frame(b""));
            stream.write_all(&ping).unwrap();
        }
    }
    assert_eq!(node.recorded(), [Signal::Up]);
}

#[test]
fn slow_reader_fills_a_bounded_queue_and_is_dropped() {
    let queue = 1 << 20;
    let node = Node::start(TcpTransport::builder().queue(queue).idle_timeout(SHORT * 4));
    let mut peer = RawPeer::dial(&node.address, 1);
    node.wait_up();
    // The peer sends pings, but reads nothing.
    let pinging = [&peer.control, &peer.bulk, &peer.snapshots].map(|stream| {
        let mut stream = stream.try_clone().unwrap();
        std::thread::spawn(move || while stream.write_all(&frame(b"")).is_ok() {})
    });
    let connection = node.accepted().remove(0);
    let mut taken = 0;
    let began = Instant::now();
    let refused = loop {
        match connection.send(bulk(1, 64 << 10)) {
            Ok(()) => taken += 64 << 10,
            Err(refused) => break refused,
        }
        assert!(began.elapsed() < DEADLINE && taken < 100 << 20, "{taken} bytes were taken");
    };
    assert_eq!(refused, NotSent::Full);
    // The control lane still has capacity.
    assert_eq!(connection.send(heartbeat(1)), Ok(()));
    assert_eq!(node.wait_down(), "the peer read no data within the idle timeout");
    assert_eq!(node.transport.counters().stalled, 1);
    pinging.into_iter().for_each(|thread| thread.join().unwrap());
    peer.is_closed();
}

#[test]
fn connection_limits_are_enforced_and_freed_slots_are_reused() {
    for builder in
        [TcpTransport::builder().connections(1), TcpTransport::builder().connections_per_address(1)]
    {
        let node = Node::start(builder.idle_timeout(NEVER));
        let first = Node::start(TcpTransport::builder().idle_timeout(NEVER));
        let connection = first.dial(&node.address);
        first.wait_up();
        let second = Node::start(TcpTransport::builder().idle_timeout(NEVER));
        let waiting = second.dial(&node.address);
        node.wait_counted(|counted| counted.refused_over_limit > 3);
        assert_eq!(second.recorded(), []);
        assert_eq!(connection.send(heartbeat(1)), Ok(()));
        node.wait_received(&heartbeat(1));
        connection.close();
        second.wait_up();
        assert_eq!(waiting.send(heartbeat(2)), Ok(()));
        node.wait_received(&heartbeat(2));
    }
}

/// However many clients there are, members reach each other.
#[test]
fn client_quota_reserves_connection_slots_for_members() {
    let node = Node::start(TcpTransport::builder().connections(4).idle_timeout(NEVER));
    let from = Node::start(TcpTransport::builder().idle_timeout(NEVER));
    let hello = Hello { standing: Standing::Client, ..Hello::default() };
    let hello = Envelope { body: Body::Hello(Box::new(hello)), ..heartbeat(0) };
    let dial = |count: u64| {
        let connection = from.dial(&node.address);
        from.wait_counted(|counted| counted.dialled >= count);
        connection
    };
    let clients: Vec<_> = (1..=3).map(&dial).collect();
    for client in &clients {
        // A client that repeats its hello still counts once.
        (0..2).for_each(|_| assert_eq!(client.send(hello.clone()), Ok(())));
        assert_eq!(client.send(heartbeat(7)), Ok(()));
    }
    let received = |recorded: &[Signal]| {
        recorded.iter().filter(|one| **one == Signal::Received(heartbeat(7))).count()
    };
    node.wait("three clients", |recorded| (received(recorded) == 3).then_some(()));
    let surplus = dial(4);
    assert_eq!(surplus.send(hello.clone()), Ok(()));
    assert_eq!(node.wait_down(), "too many client connections");
    surplus.close();
    let member = dial(5);
    assert_eq!(member.send(heartbeat(1)), Ok(()));
    node.wait_received(&heartbeat(1));
    // Closing a client frees its slot.
    clients[0].close();
    let ends =
        |recorded: &[Signal]| recorded.iter().filter(|one| matches!(one, Signal::Down(_))).count();
    node.wait("its end", |recorded| (ends(recorded) == 2).then_some(()));
    let next = dial(6);
    assert_eq!((next.send(hello), next.send(heartbeat(8))), (Ok(()), Ok(())));
    node.wait_received(&heartbeat(8));
}

/// The listener does not accept and its backlog is full, so the kernel would retry for minutes.
#[test]
fn hung_connect_has_a_deadline() {
    let backlog = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    backlog.bind(&"127.0.0.1:0".parse::<std::net::SocketAddr>().unwrap().into()).unwrap();
    backlog.listen(0).unwrap();
    let address = backlog.local_addr().unwrap().as_socket().unwrap();
    let limit = Duration::from_millis(50);
    let mut filling = Vec::new();
    while let Ok(stream) = std::net::TcpStream::connect_timeout(&address, limit) {
        filling.push(stream);
        assert!(filling.len() < 100, "the backlog never fills");
    }
    let node = Node::start(TcpTransport::builder().connect_timeout(limit).idle_timeout(NEVER));
    let connection = node.dial(&address.to_string());
    node.wait_counted(|counted| counted.connect_timeouts >= 2);
    // The node keeps dialling, and connects once the backlog can hold all its sockets at once.
    backlog.listen(16).unwrap();
    let listener = TcpListener::from(backlog);
    drop(filling);
    let mut peer = RawPeer::accept(&listener);
    node.wait_up();
    peer.control.write_all(&framed(&heartbeat(1))).unwrap();
    node.wait_received(&heartbeat(1));
    connection.close();
}

/// Messages sent just before the close are delivered, if the sockets accept them.
#[test]
fn messages_sent_before_close_are_delivered() {
    let a = Node::start(TcpTransport::builder());
    // Repeat, because chance decides which socket is seen to close first.
    for dialled in 1..=20 {
        let b = Node::start(TcpTransport::builder());
        let connection = a.dial(&b.address);
        b.wait_up();
        a.wait_counted(|counted| counted.dialled == dialled);
        connection.send(heartbeat(1)).unwrap();
        connection.send(bulk(2, 100)).unwrap();
        connection.close();
        b.wait_down();
        let mut received: Vec<u64> = b.recorded().iter().filter_map(number).collect();
        received.sort_unstable();
        assert_eq!(received, [1, 2]);
    }
}
