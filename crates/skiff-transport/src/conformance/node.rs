//! A test node that opens a transport, records its signals and waits for expected ones.

use std::{
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use skiff_core::NodeId;

use super::Medium;
use crate::{
    envelope::{Ask, Body, Envelope, Request},
    transport::{Accepted, Connection, Inbox, Local, NotSent, Signal, Transport},
};

/// The timeout for each wait. The test fails if it expires.
const DEADLINE: Duration = Duration::from_secs(20);

/// The interval between transport ticks while a test waits.
const TICK: Duration = Duration::from_millis(5);

/// A connection ID, assigned in order of creation.
pub(super) type LinkId = usize;

pub(super) struct Node {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) address: String,
    recorder: Arc<Recorder>,
    start: Instant,
}

/// The signals and accepted connections of a node, in order of arrival.
#[derive(Default)]
struct Recorder {
    log: Mutex<EventLog>,
    changed: Condvar,
}

#[derive(Default)]
struct EventLog {
    signals: Vec<Recorded>,
    accepted: Vec<Link>,
}

/// A signal that a node has received.
pub(super) struct Recorded {
    /// The connection on which it arrived.
    pub(super) number: LinkId,
    /// What the connection reported.
    pub(super) signal: Signal,
}

/// An outgoing or accepted connection.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) number: LinkId,
    pub(super) connection: Arc<dyn Connection>,
}

/// Whether a node registers an inbox on the connections that it accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listens {
    Always,
    Never,
}

impl Recorder {
    fn lock(&self) -> MutexGuard<'_, EventLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, number: LinkId, signal: Signal) {
        self.lock().signals.push(Recorded { number, signal });
        self.changed.notify_all();
    }
}

/// Returns a connection ID that is unique within the process.
fn next_number() -> LinkId {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Node {
    pub(super) fn start(medium: &dyn Medium, name: &str) -> Self {
        Self::start_at(medium, name, medium.listen(name), Listens::Always)
    }

    /// Opens a transport at `listen`. Retries, because a stopped node may still hold the address.
    pub(super) fn start_at(
        medium: &dyn Medium,
        name: &str,
        listen: Option<String>,
        listens: Listens,
    ) -> Self {
        let start = Instant::now();
        loop {
            let transport = medium.transport();
            let recorder = Arc::new(Recorder::default());
            let shared = recorder.clone();
            let accepted = Accepted::new(move |connection| accept(&shared, connection, listens));
            let local = Local { name: name.to_owned(), listen: listen.clone(), ..Local::default() };
            match transport.open(local, accepted) {
                Ok(address) => {
                    let address = address.unwrap_or_else(|| name.to_owned());
                    return Self { transport, address, recorder, start };
                }
                Err(error) => {
                    assert!(start.elapsed() < DEADLINE, "cannot open transport {name}: {error}")
                }
            }
        }
    }

    pub(super) fn dial(&self, address: &str) -> Link {
        let connection =
            self.transport.connect(address).expect("connect rejected the peer's address");
        let number = next_number();
        let recorder = self.recorder.clone();
        connection.listen(Inbox::new(move |signal| recorder.record(number, signal)));
        Link { number, connection }
    }

    /// Like [`dial`](Self::dial), but the inbox calls `then` before it records each signal.
    pub(super) fn dial_with(
        &self,
        address: &str,
        then: impl Fn(&Arc<dyn Connection>, &Signal) + Send + Sync + 'static,
    ) -> Link {
        let connection =
            self.transport.connect(address).expect("connect rejected the peer's address");
        let number = next_number();
        let recorder = self.recorder.clone();
        let own = Arc::downgrade(&connection);
        connection.listen(Inbox::new(move |signal| {
            if let Some(own) = own.upgrade() {
                then(&own, &signal);
            }
            recorder.record(number, signal);
        }));
        Link { number, connection }
    }

    /// Waits until `found` returns `Some` for the recorded signals.
    pub(super) fn wait<T>(&self, what: &str, mut found: impl FnMut(&[Recorded]) -> Option<T>) -> T {
        self.wait_with(what, || (), &mut found)
    }

    /// Like [`wait`](Self::wait), but calls `action` before each check. `found` runs under a lock
    /// that inboxes also take, so only `action` may send.
    pub(super) fn wait_with<T>(
        &self,
        what: &str,
        mut action: impl FnMut(),
        mut found: impl FnMut(&[Recorded]) -> Option<T>,
    ) -> T {
        let start = Instant::now();
        loop {
            action();
            self.tick();
            let log = self.recorder.lock();
            if let Some(found) = found(&log.signals) {
                return found;
            }
            assert!(
                start.elapsed() < DEADLINE,
                "timed out waiting for {what}; latest signals: {:?}",
                last(&log)
            );
            drop(self.recorder.changed.wait_timeout(log, TICK));
        }
    }

    pub(super) fn tick(&self) {
        let nanos = u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.transport.tick(skiff_core::Instant(nanos));
    }

    /// Returns the signals recorded so far for one connection.
    pub(super) fn signals(&self, number: LinkId) -> Vec<Signal> {
        let log = self.recorder.lock();
        let matching = log.signals.iter().filter(|event| event.number == number);
        matching.map(|event| event.signal.clone()).collect()
    }

    pub(super) fn wait_for(&self, link: &Link, what: &str, is: impl Fn(&Signal) -> bool) {
        self.wait(what, |log| {
            log.iter().any(|event| event.number == link.number && is(&event.signal)).then_some(())
        });
    }

    pub(super) fn wait_up(&self, link: &Link) {
        self.wait_for(link, "a connection to come up", |signal| *signal == Signal::Up);
    }

    /// Waits until at least `count` connections have been accepted, and returns them all.
    pub(super) fn accepted(&self, count: usize) -> Vec<Link> {
        let start = Instant::now();
        loop {
            let log = self.recorder.lock();
            if log.accepted.len() >= count {
                return log.accepted.clone();
            }
            assert!(start.elapsed() < DEADLINE, "timed out waiting to accept {count} connections");
            drop(self.recorder.changed.wait_timeout(log, TICK));
        }
    }

    /// Sends, waiting while the queue is full.
    pub(super) fn send(&self, link: &Link, envelope: &Envelope) {
        let sent = std::cell::Cell::new(Err(NotSent::Full));
        let send = || sent.set(link.connection.send(envelope.clone()));
        self.wait_with("space in the send queue", send, |_| match sent.get() {
            Ok(()) => Some(()),
            Err(NotSent::Full) => None,
            Err(error) => panic!("send failed: {error}"),
        });
    }
}

fn accept(recorder: &Arc<Recorder>, connection: Arc<dyn Connection>, listens: Listens) {
    let number = next_number();
    recorder.lock().accepted.push(Link { number, connection: connection.clone() });
    recorder.changed.notify_all();
    if listens == Listens::Always {
        let recorder = recorder.clone();
        connection.listen(Inbox::new(move |signal| recorder.record(number, signal)));
    }
}

fn last(log: &EventLog) -> Vec<String> {
    let latest = log.signals.iter().rev().take(5);
    latest.map(|Recorded { number, signal }| format!("({number}, {signal:?})")).collect()
}

impl Drop for Node {
    fn drop(&mut self) {
        self.transport.shutdown();
        // Break the reference cycle: the inboxes of accepted connections hold `recorder`.
        let accepted = std::mem::take(&mut self.recorder.lock().accepted);
        drop(accepted);
    }
}

/// Builds a request with ID `number` and a command of `length` bytes.
pub(super) fn envelope(number: u64, length: usize) -> Envelope {
    let command = Bytes::from(vec![number.to_le_bytes()[0]; length]);
    let request = Request { id: number, timeout_ms: 1000, hops: 0, ask: Ask::Command(command) };
    Envelope {
        group: 0,
        from: NodeId(1),
        to: NodeId(2),
        boot: number,
        body: Body::Request(Box::new(request)),
    }
}

/// Returns the numbers of the envelopes in `signals`, in order.
pub(super) fn numbers(signals: &[Signal]) -> Vec<u64> {
    let numbers = signals.iter().map(|signal| match signal {
        Signal::Received(envelope) => Some(envelope.boot),
        Signal::Up | Signal::Down(_) => None,
    });
    numbers.flatten().collect()
}

/// Returns the numbers of the envelopes received on all connections.
pub(super) fn all_numbers(log: &[Recorded]) -> Vec<u64> {
    let signals: Vec<Signal> = log.iter().map(|event| event.signal.clone()).collect();
    numbers(&signals)
}
