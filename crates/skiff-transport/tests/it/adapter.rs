//! The request/response adapter: conformance over a stub provider, and tests of single calls.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use skiff_core::{
    Append, AppendOutcome, AppendReply, Index, Instant, Message, NodeId, Position, Round, Term,
};
use skiff_transport::{
    Accepted, Body, Call, CallAdapter, CallConnection, CallReply, CallTransport, Calls, Connection,
    Envelope, Hello, Inbox, Local, NotSent, Reply, Signal, Transport, TransportError,
    conformance::Medium, transport_conformance,
};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no test panics with a lock held")
}

/// The call handlers, keyed by the names of the callee and the caller.
type Hub = Arc<Mutex<HashMap<(String, String), Calls>>>;

/// A minimal request/response provider that looks up its peers in a shared map.
struct Stub {
    hub: Hub,
    own: OnceLock<String>,
}

impl CallTransport for Stub {
    fn open(&self, local: &Local) -> Result<Option<String>, TransportError> {
        Ok(Some(self.own.get_or_init(|| local.name.clone()).clone()))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn CallConnection>, TransportError> {
        let own = self.own.get().cloned().unwrap_or_default();
        Ok(Arc::new(StubConnection { hub: self.hub.clone(), own, other: address.to_owned() }))
    }
}

struct StubConnection {
    hub: Hub,
    own: String,
    other: String,
}

impl CallConnection for StubConnection {
    fn invoke(&self, call: Call, reply: Reply) {
        let key = (self.other.clone(), self.own.clone());
        let handler = lock(&self.hub).get(&key).cloned();
        match handler {
            Some(calls) => calls.tell(call, reply),
            None => reply.tell(Err(TransportError::Other("unreachable".into()))),
        }
    }

    fn listen(&self, to: Calls) {
        lock(&self.hub).insert((self.own.clone(), self.other.clone()), to);
    }

    fn close(&self) {
        lock(&self.hub).remove(&(self.own.clone(), self.other.clone()));
    }
}

struct Stubs {
    hub: Hub,
    outstanding: usize,
}

impl Stubs {
    fn new(outstanding: usize) -> Self {
        Self { hub: Hub::default(), outstanding }
    }
}

impl Medium for Stubs {
    fn transport(&self) -> Arc<dyn Transport> {
        let stub = Stub { hub: self.hub.clone(), own: OnceLock::new() };
        Arc::new(CallAdapter::new(stub).outstanding(self.outstanding))
    }

    fn accepts(&self) -> bool {
        false
    }
}

mod one_outstanding {
    use super::*;

    transport_conformance!(Stubs::new(1));
}

mod many_outstanding {
    use super::*;

    transport_conformance!(Stubs::new(256));
}

const TIMEOUT: Duration = Duration::from_millis(100);

/// A mock connection. The test plays the peer, and replies to each call explicitly.
#[derive(Clone, Default)]
struct Mock(Arc<MockState>);

#[derive(Default)]
struct MockState {
    calls: Mutex<Vec<(Envelope, Reply)>>,
    to: Mutex<Option<Calls>>,
    closed: Mutex<usize>,
}

impl CallConnection for Mock {
    fn invoke(&self, call: Call, reply: Reply) {
        lock(&self.0.calls).push((call.envelope, reply));
    }

    fn listen(&self, to: Calls) {
        *lock(&self.0.to) = Some(to);
    }

    fn close(&self) {
        *lock(&self.0.closed) += 1;
    }
}

impl CallTransport for Mock {
    fn connect(&self, _: &str) -> Result<Arc<dyn CallConnection>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

/// An adapter on a mock connection, with the signals that it has delivered.
struct Fixture {
    mock: Mock,
    adapter: CallAdapter,
    connection: Arc<dyn Connection>,
    signals: Arc<Mutex<Vec<Signal>>>,
}

impl Fixture {
    fn new(outstanding: usize) -> Self {
        let mock = Mock::default();
        let adapter = CallAdapter::new(mock.clone()).timeout(TIMEOUT).outstanding(outstanding);
        adapter.open(Local::default(), Accepted::new(|_| ())).expect("it opens");
        let connection = adapter.connect("other").expect("it connects");
        let signals = Arc::<Mutex<Vec<Signal>>>::default();
        let sink = signals.clone();
        connection.listen(Inbox::new(move |signal| lock(&sink).push(signal)));
        let fixture = Self { mock, adapter, connection, signals };
        assert_eq!(fixture.signals(), [Signal::Up]);
        fixture
    }

    /// Takes the signals delivered so far.
    fn signals(&self) -> Vec<Signal> {
        std::mem::take(&mut lock(&self.signals))
    }

    /// Takes the outgoing calls made so far.
    fn calls(&self) -> Vec<(Envelope, Reply)> {
        std::mem::take(&mut lock(&self.mock.0.calls))
    }

    fn tick(&self, millis: u64) {
        self.adapter.tick(Instant(millis * 1_000_000));
    }

    /// Delivers a call from the peer. Returns the list that collects its reply.
    fn receive_call(&self, envelope: Envelope) -> Arc<Mutex<Vec<CallReply>>> {
        let replies = Arc::<Mutex<Vec<CallReply>>>::default();
        let sink = replies.clone();
        let reply = Reply::new(move |answer| lock(&sink).push(answer));
        let to = lock(&self.mock.0.to).clone().expect("it listens");
        to.tell(Call { envelope }, reply);
        replies
    }
}

fn raft(term: u64, message: Message) -> Envelope {
    let body = Body::Raft { term: Term(term), message };
    Envelope { group: 0, from: NodeId(1), to: NodeId(2), boot: 1, body }
}

fn append(seq: u64) -> Envelope {
    let append = Append {
        seq,
        round: Round(seq),
        prev: Position::ZERO,
        entries: Vec::new(),
        commit: Index(0),
    };
    raft(1, Message::Append(append))
}

fn append_reply(seq: u64) -> Envelope {
    let outcome = AppendOutcome::Matched(Index(0));
    raft(1, Message::AppendReply(AppendReply { seq, round: Round(seq), last: Index(0), outcome }))
}

fn hello(boot: u64, nonce: u64) -> Envelope {
    let hello = Hello { nonce, ..Hello::default() };
    Envelope { boot, body: Body::Hello(Box::new(hello)), ..raft(0, Message::TimeoutNow) }
}

fn is_empty_reply(replies: &Arc<Mutex<Vec<CallReply>>>) -> bool {
    matches!(lock(replies)[..], [Ok(None)])
}

fn is_reply(replies: &Arc<Mutex<Vec<CallReply>>>, envelope: &Envelope) -> bool {
    matches!(&lock(replies)[..], [Ok(Some(answer))] if answer == envelope)
}

#[test]
fn adapter_sends_requests_as_rpcs_and_delivers_responses() {
    let fixture = Fixture::new(8);
    fixture.connection.send(append(1)).unwrap();
    let (sent, reply) = fixture.calls().remove(0);
    assert_eq!(sent, append(1));
    reply.tell(Ok(Some(append_reply(1))));
    assert_eq!(fixture.signals(), [Signal::Received(append_reply(1))]);
}

#[test]
fn append_reply_completes_all_rpcs_up_to_its_sequence_number() {
    let fixture = Fixture::new(8);
    let pending: Vec<_> = (1..=4).map(|seq| fixture.receive_call(append(seq))).collect();
    fixture.connection.send(append_reply(3)).unwrap();
    assert!(
        is_empty_reply(&pending[0])
            && is_empty_reply(&pending[1])
            && is_reply(&pending[2], &append_reply(3))
    );
    assert!(lock(&pending[3]).is_empty(), "4 was not answered yet");
    assert!(fixture.calls().is_empty(), "the reply was also sent as a call");
}

#[test]
fn response_without_a_pending_rpc_is_sent_as_a_new_rpc() {
    let fixture = Fixture::new(8);
    let pending = fixture.receive_call(append(1));
    fixture.connection.send(append_reply(1)).unwrap();
    fixture.connection.send(append_reply(1)).unwrap();
    assert!(is_reply(&pending, &append_reply(1)));
    assert_eq!(fixture.calls().remove(0).0, append_reply(1));
}

#[test]
fn response_completes_only_the_matching_request() {
    let last = Position::ZERO;
    let pairs = [
        (
            Message::PreVote { campaign: Term(2), last },
            Message::PreVoteReply { campaign: Term(2), granted: true },
        ),
        (Message::Vote { last, transfer: false }, Message::VoteReply { granted: false }),
        (Message::ReadIndex { batch: 9 }, Message::ReadIndexReply { batch: 9, index: None }),
    ];
    let fixture = Fixture::new(8);
    for (request, answer) in pairs {
        let wrong = fixture.receive_call(raft(1, Message::ReadIndex { batch: 8 }));
        let pending = fixture.receive_call(raft(1, request));
        fixture.connection.send(raft(1, answer.clone())).unwrap();
        assert!(is_reply(&pending, &raft(1, answer)));
        assert!(lock(&wrong).is_empty());
    }
}

#[test]
fn one_way_message_gets_an_immediate_empty_response() {
    let fixture = Fixture::new(8);
    for envelope in [hello(1, 1), append_reply(1), raft(1, Message::TimeoutNow)] {
        assert!(is_empty_reply(&fixture.receive_call(envelope.clone())));
        assert_eq!(fixture.signals(), [Signal::Received(envelope)]);
    }
}

#[test]
fn in_flight_limit_of_one_serializes_rpcs() {
    let fixture = Fixture::new(1);
    (1..=3).for_each(|seq| fixture.connection.send(append(seq)).unwrap());
    for seq in 1..=3 {
        let mut calls = fixture.calls();
        assert_eq!(calls.len(), 1);
        let (sent, reply) = calls.remove(0);
        assert_eq!(sent, append(seq));
        reply.tell(Ok(None));
    }
    assert!(fixture.calls().is_empty());
}

#[test]
fn adapter_send_queue_is_bounded() {
    let fixture = Fixture::new(1);
    let mut sent = 0;
    while fixture.connection.send(append(sent)).is_ok() {
        sent += 1;
        assert!(sent < 10_000);
    }
    assert_eq!(fixture.connection.send(append(0)), Err(NotSent::Full));
}

#[test]
fn adapter_disconnects_on_rpc_timeout_and_reconnects() {
    let fixture = Fixture::new(1);
    fixture.connection.send(append(1)).unwrap();
    fixture.connection.send(append(2)).unwrap();
    let (_, late) = fixture.calls().remove(0);
    fixture.tick(1000);
    fixture.tick(1099);
    assert_eq!(fixture.signals(), []);
    fixture.tick(1100);
    assert!(matches!(fixture.signals()[..], [Signal::Down(_)]));
    assert_eq!(fixture.connection.send(append(3)), Err(NotSent::Down));
    // The late reply and the queued envelope are both discarded.
    late.tell(Ok(Some(append_reply(1))));
    assert_eq!(fixture.signals(), []);
    fixture.tick(1101);
    fixture.tick(1126);
    assert_eq!(fixture.signals(), [Signal::Up]);
    assert!(fixture.calls().is_empty());
    fixture.connection.send(append(4)).unwrap();
    assert_eq!(fixture.calls().remove(0).0, append(4));
}

#[test]
fn failed_call_takes_the_connection_down() {
    let fixture = Fixture::new(8);
    fixture.connection.send(append(1)).unwrap();
    fixture.connection.send(append(2)).unwrap();
    let mut calls = fixture.calls();
    let (_, second) = calls.remove(1);
    calls.remove(0).1.tell(Err(TransportError::Other("link failed".into())));
    assert_eq!(fixture.signals(), [Signal::Down("link failed".into())]);
    second.tell(Err(TransportError::Other("again".into())));
    assert_eq!(fixture.signals(), [], "Down is signalled only once");
}

#[test]
fn inbound_rpc_marks_the_connection_up() {
    let fixture = Fixture::new(8);
    fixture.connection.send(append(1)).unwrap();
    fixture.calls().remove(0).1.tell(Err(TransportError::Other("gone".into())));
    fixture.signals();
    fixture.receive_call(append(7));
    assert_eq!(fixture.signals(), [Signal::Up, Signal::Received(append(7))]);
}

#[test]
fn unanswered_inbound_request_gets_an_empty_response_on_timeout() {
    let fixture = Fixture::new(8);
    let pending = fixture.receive_call(append(1));
    fixture.tick(1000);
    fixture.tick(1049);
    assert!(lock(&pending).is_empty());
    fixture.tick(1050);
    assert!(is_empty_reply(&pending));
    assert_eq!(fixture.signals(), [Signal::Received(append(1))]);
}

#[test]
fn pending_inbound_requests_are_bounded() {
    let fixture = Fixture::new(8);
    let first = fixture.receive_call(append(1));
    let others: Vec<_> = (2..=1025).map(|seq| fixture.receive_call(append(seq))).collect();
    assert!(is_empty_reply(&first));
    assert!(others.iter().all(|pending| lock(pending).is_empty()));
}

/// Calls to and from the peer's previous process must not carry over to the new one.
#[test]
fn peer_restart_resets_the_adapter_connection() {
    let fixture = Fixture::new(8);
    fixture.receive_call(hello(1, 10));
    fixture.receive_call(hello(1, 10));
    let pending = fixture.receive_call(append(1));
    fixture.connection.send(append(5)).unwrap();
    let (_, old) = fixture.calls().remove(0);
    fixture.signals();
    fixture.receive_call(hello(2, 20));
    assert!(matches!(
        &fixture.signals()[..],
        [Signal::Down(_), Signal::Up, Signal::Received(received)] if *received == hello(2, 20)
    ));
    assert!(matches!(lock(&pending)[..], [Err(TransportError::Closed(_))]));
    old.tell(Ok(Some(append_reply(5))));
    assert_eq!(fixture.signals(), []);
}

#[test]
fn adapter_close_fails_pending_rpcs_and_is_idempotent() {
    let fixture = Fixture::new(8);
    let pending = fixture.receive_call(append(1));
    fixture.connection.close();
    fixture.connection.close();
    fixture.adapter.shutdown();
    assert_eq!(*lock(&fixture.mock.0.closed), 1);
    assert!(matches!(lock(&pending)[..], [Err(TransportError::Closed(_))]));
    let refused = fixture.receive_call(append(2));
    assert!(matches!(lock(&refused)[..], [Err(TransportError::Closed(_))]));
}
