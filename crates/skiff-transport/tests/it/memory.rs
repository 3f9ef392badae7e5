//! The in-memory network: conformance, fault injection and locking.

use std::sync::{Arc, mpsc};

use skiff_core::{Instant, Message, NodeId, Term};
use skiff_transport::{
    Accepted, Body, Connection, Envelope, Inbox, Local, MemoryNetwork, NotSent, Signal, Transport,
    conformance::Medium, transport_conformance,
};

struct InMemory(MemoryNetwork);

impl Medium for InMemory {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.0.transport())
    }
}

transport_conformance!(InMemory(MemoryNetwork::with_limit(1000)));

fn envelope(boot: u64) -> Envelope {
    let body = Body::Raft { term: Term(1), message: Message::TimeoutNow };
    Envelope { group: 0, from: NodeId(1), to: NodeId(2), boot, body }
}

fn local(name: &str) -> Local {
    Local { name: name.to_owned(), ..Local::default() }
}

/// Opens the transport, and forwards the signals of all accepted connections to one channel.
fn listen(transport: &dyn Transport, name: &str) -> mpsc::Receiver<(Arc<dyn Connection>, Signal)> {
    let (sender, receiver) = mpsc::channel();
    let accepted = Accepted::new(move |connection: Arc<dyn Connection>| {
        let sender = sender.clone();
        let kept = connection.clone();
        connection.listen(Inbox::new(move |signal| {
            let _ = sender.send((kept.clone(), signal));
        }));
    });
    transport.open(local(name), accepted).expect("the name is free");
    receiver
}

fn dial(from: &dyn Transport, to: &str) -> (Arc<dyn Connection>, mpsc::Receiver<Signal>) {
    let (sender, receiver) = mpsc::channel();
    let connection = from.connect(to).expect("any string is an address");
    connection.listen(Inbox::new(move |signal| {
        let _ = sender.send(signal);
    }));
    (connection, receiver)
}

#[test]
fn two_nodes_connect_and_exchange_envelopes() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let at_b = listen(&b, "b");
    let (connection, at_a) = dial(&a, "b");
    assert_eq!(at_a.try_recv(), Ok(Signal::Up));
    connection.send(envelope(1)).unwrap();
    assert_eq!(at_b.try_recv().unwrap().1, Signal::Up);
    let (back, signal) = at_b.try_recv().unwrap();
    assert_eq!(signal, Signal::Received(envelope(1)));
    back.send(envelope(2)).unwrap();
    assert_eq!(at_a.try_recv(), Ok(Signal::Received(envelope(2))));
}

#[test]
fn partition_drops_connections_and_healing_restores_them() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let _at_a = listen(&a, "a");
    let _at_b = listen(&b, "b");
    let (a_to_b, signals_a) = dial(&a, "b");
    let (_b_to_a, signals_b) = dial(&b, "a");
    assert_eq!((signals_a.try_recv(), signals_b.try_recv()), (Ok(Signal::Up), Ok(Signal::Up)));
    network.cut("b", "a");
    for signals in [&signals_a, &signals_b] {
        assert_eq!(signals.try_recv(), Ok(Signal::Down("network partitioned".into())));
    }
    assert_eq!(a_to_b.send(envelope(1)), Err(NotSent::Down));
    // Other nodes are unaffected, and new connections across the partition stay down.
    let c = network.transport();
    let (_, signals_c) = dial(&c, "b");
    assert_eq!(signals_c.try_recv(), Ok(Signal::Up));
    let (_another, signals_another) = dial(&a, "b");
    a.tick(Instant(1));
    assert!(signals_another.try_recv().is_err() && signals_a.try_recv().is_err());
    network.heal("a", "b");
    for signals in [&signals_a, &signals_b, &signals_another] {
        assert_eq!(signals.try_recv(), Ok(Signal::Up));
    }
    assert_eq!(a_to_b.send(envelope(1)), Ok(()));
}

#[test]
fn loss_rule_applies_to_one_direction() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let _at_a = listen(&a, "a");
    let at_b = listen(&b, "b");
    let (a_to_b, signals) = dial(&a, "b");
    assert_eq!(signals.try_recv(), Ok(Signal::Up));
    assert_eq!(at_b.try_recv().unwrap().1, Signal::Up);
    network.lose("a", "b", |envelope| envelope.boot == 1);
    a_to_b.send(envelope(1)).unwrap();
    a_to_b.send(envelope(2)).unwrap();
    let (back, signal) = at_b.try_recv().unwrap();
    assert_eq!(signal, Signal::Received(envelope(2)));
    back.send(envelope(1)).unwrap();
    assert_eq!(signals.try_recv(), Ok(Signal::Received(envelope(1))), "the way back loses nothing");
    network.lose_nothing("a", "b");
    a_to_b.send(envelope(1)).unwrap();
    assert_eq!(at_b.try_recv().unwrap().1, Signal::Received(envelope(1)));
}

#[test]
fn listen_address_in_use_is_rejected_until_its_owner_shuts_down() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let _at_a = listen(&a, "a");
    let error = b.open(local("a"), Accepted::new(|_| ())).unwrap_err().to_string();
    assert!(error.starts_with("cannot listen on a: another node"), "{error}");
    a.shutdown();
    assert!(b.open(local("a"), Accepted::new(|_| ())).is_ok(), "it is free again");
}

#[test]
fn node_listens_on_the_configured_address_or_defaults_to_its_name() {
    let network = MemoryNetwork::new();
    let named = network.transport().open(local("n"), Accepted::new(|_| ())).unwrap();
    assert_eq!(named.as_deref(), Some("n"));
    let options = Local { listen: Some("there".into()), ..local("m") };
    let address = network.transport().open(options, Accepted::new(|_| ())).unwrap();
    assert_eq!(address.as_deref(), Some("there"));
}

/// The callbacks own their connection and transport, so dropping them under a lock would deadlock.
#[test]
fn inbox_may_own_its_connection() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = Arc::new(network.transport());
    let own = b.clone();
    let accepted = Accepted::new(move |connection: Arc<dyn Connection>| {
        let own = own.clone();
        let kept = connection.clone();
        connection.listen(Inbox::new(move |_| {
            let _ = (&own, &kept);
        }));
    });
    b.open(local("b"), accepted).unwrap();
    let (connection, signals) = dial(&a, "b");
    assert_eq!(signals.try_recv(), Ok(Signal::Up));
    b.shutdown();
    assert_eq!(signals.try_recv(), Ok(Signal::Down("the peer shut down".into())));
    drop(connection);
}

/// Also checks that `Up` and `Down` alternate on every connection.
#[test]
fn concurrent_dials_sends_and_partitions_do_not_deadlock() {
    let network = MemoryNetwork::new();
    let nodes: Vec<_> = ["a", "b", "c"]
        .map(|name| {
            let transport = network.transport();
            let at = listen(&transport, name);
            (name, transport, at)
        })
        .into();
    std::thread::scope(|scope| {
        for (name, transport, _) in &nodes {
            let network = &network;
            let nodes = ["a", "b", "c"];
            scope.spawn(move || {
                for round in 0..200 {
                    let other = nodes[round % 3];
                    let (connection, signals) = dial(transport, other);
                    let _ = connection.send(envelope(1));
                    network.cut(name, other);
                    let _ = connection.send(envelope(2));
                    network.heal(name, other);
                    let _ = connection.send(envelope(3));
                    connection.close();
                    check_alternation(&signals.try_iter().collect::<Vec<_>>());
                }
            });
        }
    });
    for (_, transport, _) in &nodes {
        transport.shutdown();
    }
}

fn check_alternation(signals: &[Signal]) {
    for (at, signal) in signals.iter().enumerate() {
        let up = at % 2 == 0;
        assert_eq!(matches!(signal, Signal::Up), up, "{signals:?}");
    }
}

/// `Up` guarantees that no envelope of an earlier connection is still in flight.
#[test]
fn in_flight_envelope_is_not_delivered_after_a_reconnect() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let _at_a = listen(&a, "a");
    let at_b = listen(&b, "b");
    let (a_to_b, _signals) = dial(&a, "b");
    // The loss rule runs while the envelope is in flight, so use it to partition and heal the
    // network.
    let failing = network.clone();
    network.lose("a", "b", move |envelope| {
        if envelope.boot == 1 {
            failing.cut("a", "b");
            failing.heal("a", "b");
        }
        false
    });
    assert_eq!(a_to_b.send(envelope(1)), Err(NotSent::Down));
    assert_eq!(a_to_b.send(envelope(2)), Ok(()));
    let signals: Vec<Signal> = at_b.try_iter().map(|(_, signal)| signal).collect();
    let down = Signal::Down("network partitioned".into());
    assert_eq!(signals, [Signal::Up, down, Signal::Up, Signal::Received(envelope(2))]);
}

/// A signal that arrives during a callback is delivered after that callback returns.
#[test]
fn inbox_callback_is_not_reentered() {
    let network = MemoryNetwork::new();
    let a = network.transport();
    let b = network.transport();
    let at_b = listen(&b, "b");
    let (sender, done) = mpsc::channel();
    let connection = a.connect("b").unwrap();
    let accepted = at_b.try_recv();
    assert!(accepted.is_ok_and(|(_, signal)| signal == Signal::Up));
    let back = Arc::new(std::sync::OnceLock::<Arc<dyn Connection>>::new());
    let within = back.clone();
    connection.listen(Inbox::new(move |signal| {
        if let Signal::Received(envelope) = signal {
            if let (1, Some(back)) = (envelope.boot, within.get()) {
                back.send(self::envelope(2)).unwrap();
            }
            sender.send(envelope.boot).unwrap();
        }
    }));
    connection.send(envelope(0)).unwrap();
    let (other, _) = at_b.try_recv().unwrap();
    assert!(back.set(other.clone()).is_ok());
    other.send(envelope(1)).unwrap();
    assert_eq!(done.try_iter().collect::<Vec<_>>(), [1, 2]);
}
