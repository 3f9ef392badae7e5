//! A test suite that every [`Transport`] implementation must pass.
//!
//! ```no_run
//! use std::sync::Arc;
//! use skiff_transport::{MemoryNetwork, Transport, conformance::Medium};
//!
//! struct InMemory(MemoryNetwork);
//!
//! impl Medium for InMemory {
//!     fn transport(&self) -> Arc<dyn Transport> {
//!         Arc::new(self.0.transport())
//!     }
//! }
//!
//! skiff_transport::transport_conformance!(InMemory(MemoryNetwork::new()));
//! ```

mod node;

use std::sync::Arc;

use self::node::{Link, Listens, Node, Recorded, all_numbers, envelope, numbers};
use crate::transport::{NotSent, Signal, Transport};

/// The test fixture: creates the transports under test and describes their capabilities.
#[doc(alias = "fixture")]
pub trait Medium {
    /// Creates a transport for a new node. All transports of one fixture must share a network.
    fn transport(&self) -> Arc<dyn Transport>;

    /// Returns the listen address for the node called `name`.
    fn listen(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    /// Returns `true` if the transport accepts incoming connections. Return `false` if messages
    /// arrive only on outgoing ones, as with a [`CallAdapter`](crate::CallAdapter); the suite then
    /// skips the checks on accepted connections.
    fn accepts(&self) -> bool {
        true
    }

    /// Returns the size in bytes of a large command that the transport must deliver.
    fn large(&self) -> usize {
        1 << 20
    }

    /// Returns the size in bytes of a command that must be rejected, or `None` if there is no
    /// limit.
    fn too_large(&self) -> Option<usize> {
        None
    }
}

/// Defines a `#[test]` function for each conformance case. The argument is evaluated once per test
/// and must yield a [`Medium`](crate::conformance::Medium).
#[macro_export]
macro_rules! transport_conformance {
    ($medium:expr) => {
        $crate::transport_conformance!(
            $medium;
            arrives_in_order,
            both_directions_at_once,
            answers_on_an_accepted_connection,
            connects_before_the_other_side_opens,
            goes_down_and_comes_up_again,
            comes_up_again_after_the_other_side_closed,
            close_is_final,
            full_queue_refuses_and_does_not_wait,
            two_connections_are_independent,
            large_envelope_arrives,
            inbox_may_send_and_close,
            shutdown_ends_everything,
        );
    };
    ($medium:expr; $($case:ident),* $(,)?) => {
        $(#[test]
        fn $case() {
            $crate::conformance::$case(&$medium);
        })*
    };
}

/// Two nodes that have dialled each other, as cluster members do.
struct Pair {
    a: Node,
    b: Node,
    a_to_b: Link,
    b_to_a: Link,
}

fn pair(medium: &dyn Medium) -> Pair {
    let a = Node::start(medium, "a");
    let b = Node::start(medium, "b");
    let a_to_b = a.dial(&b.address);
    let b_to_a = b.dial(&a.address);
    a.wait_up(&a_to_b);
    b.wait_up(&b_to_a);
    Pair { a, b, a_to_b, b_to_a }
}

/// Sends one envelope for each number in `all`.
fn send_all(from: &Node, link: &Link, all: std::ops::Range<u64>) {
    all.for_each(|number| from.send(link, &envelope(number, 10)));
}

/// Waits for the envelopes numbered `all`, and checks that they arrived in order.
fn expect_all(at: &Node, all: std::ops::Range<u64>) {
    let count = all.clone().count();
    let arrived = at.wait("all sent envelopes", |log| {
        let arrived = all_numbers(log);
        (arrived.len() >= count).then_some(arrived)
    });
    assert!(arrived.iter().copied().eq(all), "envelopes arrived out of order: {arrived:?}");
}

/// Sends until an envelope arrives, because a new connection may lose the first ones.
fn expect_some(from: &Node, link: &Link, at: &Node) {
    let before = at.wait("the current envelope count", |log| Some(all_numbers(log).len()));
    let send = || {
        from.tick();
        let _ = link.connection.send(envelope(9, 10));
    };
    at.wait_with("an envelope to arrive", send, |log| {
        (all_numbers(log).len() > before).then_some(())
    });
}

/// Sends until `link` signals `Down`.
fn expect_down(node: &Node, link: &Link, what: &str) {
    let send = || _ = link.connection.send(envelope(7, 10));
    node.wait_with(what, send, |log| {
        let mut on_link = log.iter().filter(|event| event.number == link.number);
        on_link.any(|event| matches!(event.signal, Signal::Down(_))).then_some(())
    });
}

/// Checks that `Up` and `Down` alternate, and that envelopes arrive only while up.
fn check_alternation(signals: &[Signal]) {
    let mut up = false;
    for signal in signals {
        match signal {
            Signal::Up => assert!(
                !std::mem::replace(&mut up, true),
                "Up signalled while already up: {signals:?}"
            ),
            Signal::Down(_) => {
                assert!(std::mem::take(&mut up), "Down signalled while already down: {signals:?}")
            }
            Signal::Received(_) => assert!(up, "envelope received while down: {signals:?}"),
        }
    }
}

/// Checks that envelopes sent on one connection arrive in order.
pub fn arrives_in_order(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a: _kept } = pair(medium);
    send_all(&a, &a_to_b, 0..2000);
    expect_all(&b, 0..2000);
}

/// Checks that two nodes can send to each other concurrently, each on its outgoing connection.
pub fn both_directions_at_once(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a } = pair(medium);
    std::thread::scope(|scope| {
        scope.spawn(|| send_all(&a, &a_to_b, 0..1000));
        scope.spawn(|| send_all(&b, &b_to_a, 5000..6000));
    });
    expect_all(&a, 5000..6000);
    expect_all(&b, 0..1000);
}

/// Checks that a node can send on a connection that it accepted.
pub fn answers_on_an_accepted_connection(medium: &dyn Medium) {
    if !medium.accepts() {
        return;
    }
    let a = Node::start(medium, "a");
    let b = Node::start(medium, "b");
    let a_to_b = a.dial(&b.address);
    a.wait_up(&a_to_b);
    send_all(&a, &a_to_b, 0..100);
    expect_all(&b, 0..100);
    let accepted = b.accepted(1).remove(0);
    send_all(&b, &accepted, 100..200);
    expect_all(&a, 100..200);
    check_alternation(&a.signals(a_to_b.number));
    check_alternation(&b.signals(accepted.number));
}

/// Checks that a connection made before the peer starts comes up once the peer listens.
pub fn connects_before_the_other_side_opens(medium: &dyn Medium) {
    let a = Node::start(medium, "a");
    // Start and stop `b` to obtain the address at which it will listen.
    let address = Node::start(medium, "b").address.clone();
    let a_to_b = a.dial(&address);
    if medium.accepts() {
        assert_eq!(a_to_b.connection.send(envelope(1, 10)), Err(NotSent::Down));
        assert_eq!(a.signals(a_to_b.number), []);
    }
    let b = Node::start_at(medium, "b", Some(address), Listens::Always);
    let _b_to_a = b.dial(&a.address);
    expect_some(&a, &a_to_b, &b);
    a.wait_up(&a_to_b);
    check_alternation(&a.signals(a_to_b.number));
}

/// Checks that a connection reports `Down` when the peer stops and `Up` when it restarts.
pub fn goes_down_and_comes_up_again(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a: _kept } = pair(medium);
    expect_some(&a, &a_to_b, &b);
    let address = b.address.clone();
    drop(b);
    expect_down(&a, &a_to_b, "the connection to go down");
    let b = Node::start_at(medium, "b", Some(address), Listens::Always);
    let _b_to_a = b.dial(&a.address);
    expect_some(&a, &a_to_b, &b);
    let signals = a.signals(a_to_b.number);
    check_alternation(&signals);
    let ups = signals.iter().filter(|signal| **signal == Signal::Up).count();
    assert!(ups >= 2, "no reconnection after the peer restarted: {signals:?}");
}

/// Checks that a connection reconnects after the accepting side closes it.
pub fn comes_up_again_after_the_other_side_closed(medium: &dyn Medium) {
    if !medium.accepts() {
        return;
    }
    let a = Node::start(medium, "a");
    let b = Node::start(medium, "b");
    let a_to_b = a.dial(&b.address);
    a.wait_up(&a_to_b);
    let first = b.accepted(1).remove(0);
    first.connection.close();
    let ups = |log: &[Recorded]| log.iter().filter(|event| event.signal == Signal::Up).count();
    a.wait("the connection to come up again", |log| (ups(log) == 2).then_some(()));
    expect_some(&a, &a_to_b, &b);
    check_alternation(&a.signals(a_to_b.number));
    assert_eq!(first.connection.send(envelope(1, 10)), Err(NotSent::Down));
}

/// Checks that a closed connection neither sends nor signals, and that closing is idempotent.
pub fn close_is_final(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a } = pair(medium);
    expect_some(&a, &a_to_b, &b);
    let other = a.dial(&b.address);
    a.wait_up(&other);
    a_to_b.connection.close();
    a_to_b.connection.close();
    assert_eq!(a_to_b.connection.send(envelope(1, 10)), Err(NotSent::Down));
    let before = a.signals(a_to_b.number).len();
    if medium.accepts() {
        let accepted = b.accepted(1).remove(0);
        b.wait_for(&accepted, "the peer's close", |signal| matches!(signal, Signal::Down(_)));
        assert_eq!(accepted.connection.send(envelope(2, 10)), Err(NotSent::Down));
    }
    // The closed connection must stay silent while other connections carry traffic.
    expect_some(&a, &other, &b);
    if medium.accepts() {
        expect_some(&b, &b_to_a, &a);
    }
    assert_eq!(a.signals(a_to_b.number).len(), before, "signal delivered after close");
}

/// Checks that sending to a peer that does not read fails with [`NotSent::Full`] without blocking.
pub fn full_queue_refuses_and_does_not_wait(medium: &dyn Medium) {
    if !medium.accepts() {
        return;
    }
    let a = Node::start(medium, "a");
    let b = Node::start_at(medium, "b", medium.listen("b"), Listens::Never);
    let a_to_b = a.dial(&b.address);
    a.wait_up(&a_to_b);
    let mut sent = 0;
    let refused = loop {
        match a_to_b.connection.send(envelope(sent, 16 << 10)) {
            Ok(()) => sent += 1,
            Err(refused) => break refused,
        }
        assert!(sent < 100_000, "the send queue is unbounded: it accepted over 1 GiB");
    };
    assert_eq!(refused, NotSent::Full);
    assert!(sent > 0, "an empty send queue rejected the first envelope");
}

/// Checks that closing one of two connections between the same nodes leaves the other working.
pub fn two_connections_are_independent(medium: &dyn Medium) {
    if !medium.accepts() {
        return;
    }
    let a = Node::start(medium, "a");
    let b = Node::start(medium, "b");
    let first = a.dial(&b.address);
    let second = a.dial(&b.address);
    a.wait_up(&first);
    a.wait_up(&second);
    send_all(&a, &first, 0..10);
    expect_all(&b, 0..10);
    first.connection.close();
    send_all(&a, &second, 10..20);
    expect_all(&b, 0..20);
    let accepted = b.accepted(2);
    let by_second = accepted.iter().map(|link| numbers(&b.signals(link.number)));
    assert!(
        by_second.clone().any(|numbers| numbers.iter().copied().eq(10..20)),
        "the second connection did not deliver exactly its own envelopes"
    );
}

/// Checks that a large envelope arrives intact and an oversized one fails with
/// [`NotSent::TooLarge`].
pub fn large_envelope_arrives(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a: _kept } = pair(medium);
    let large = envelope(3, medium.large());
    a.send(&a_to_b, &large);
    let arrived = b.wait("a large envelope", |log| {
        log.iter().find_map(|event| match &event.signal {
            Signal::Received(envelope) => Some(envelope.clone()),
            Signal::Up | Signal::Down(_) => None,
        })
    });
    assert!(arrived == large, "the received envelope differs from the one sent");
    if let Some(length) = medium.too_large() {
        let refused = a_to_b.connection.send(envelope(4, length));
        assert_eq!(refused, Err(NotSent::TooLarge));
        expect_some(&a, &a_to_b, &b);
    }
}

/// Checks that an inbox callback can send on and close its own connection.
pub fn inbox_may_send_and_close(medium: &dyn Medium) {
    let a = Node::start(medium, "a");
    let b = Node::start(medium, "b");
    let b_to_a = b.dial(&a.address);
    b.wait_up(&b_to_a);
    let greeting = a.dial_with(&b.address, |own, signal| match signal {
        Signal::Up => {
            for number in 0..100 {
                assert_eq!(own.send(envelope(number, 10)), Ok(()));
            }
        }
        Signal::Received(_) => own.close(),
        Signal::Down(_) => {}
    });
    expect_all(&b, 0..100);
    if medium.accepts() {
        let accepted = b.accepted(1).remove(0);
        assert_eq!(accepted.connection.send(envelope(1, 10)), Ok(()));
        b.wait_for(&accepted, "the peer's close", |signal| matches!(signal, Signal::Down(_)));
        assert_eq!(greeting.connection.send(envelope(1, 10)), Err(NotSent::Down));
    }
}

/// Checks that after a shutdown, sending and connecting fail and the peer receives `Down`.
pub fn shutdown_ends_everything(medium: &dyn Medium) {
    let Pair { a, b, a_to_b, b_to_a } = pair(medium);
    expect_some(&a, &a_to_b, &b);
    a.transport.shutdown();
    expect_down(&b, &b_to_a, "Down after the peer's shutdown");
    assert_eq!(a_to_b.connection.send(envelope(1, 10)), Err(NotSent::Down));
    assert!(a.transport.connect(&b.address).is_err(), "connect succeeded after shutdown");
}
