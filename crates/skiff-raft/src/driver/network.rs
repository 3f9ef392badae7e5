//! The transport, its connections, and flow control for remote clients and forwarded requests.
//!
//! Raft limits its own messages, and repeats those that are lost. Neither holds for requests and
//! responses: a client can send any number, and nothing repeats one that is dropped. Four stages
//! therefore bound their memory:
//!
//! ```text
//!  client's request  --> intake --> mailbox --> client_queues --> replica
//!  response          <------------- backlog <-------------------- replica
//!  forwarded request <------------- backlog <-- forwarding <----- replica
//! ```
//!
//! - `intake` limits the messages of clients that wait in the mailbox.
//! - `client_queues` delays a request until the budget has space for its response.
//! - `forwarding` limits the unanswered requests that this node has forwarded.
//! - `backlog` keeps a request or a response while its connection's send queue is full.
//!
//! For example, if a client stops reading, its responses fill the send queue and then the backlog.
//! Its further requests wait in `client_queues`, and if it starves the other clients, it is
//! disconnected.

mod backlog;
mod client_queues;
mod forwarding;
mod intake;
mod screen;

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use metrics::Counter;
use skiff_replica::{
    Index, Input, Instant, LinkId, Outcome, Refused, Replica, Token,
    core::NodeId,
    transport::{Answer, Ask, Body, Connection, Envelope, Inbox, NotSent, Signal, Transport},
};
use tracing::{Span, debug, warn};

pub use self::screen::HeldRequest;
use self::{
    backlog::{Backlog, Lane, size_of},
    client_queues::{ClientQueues, Decision},
    forwarding::Forwarding,
    intake::LinkIntake,
};
pub(crate) use self::{
    intake::{ClientMessage, Intake},
    screen::Screen,
};
use super::mailbox::Mailbox;
use crate::telemetry::{NodeMetrics, RequestCounters, node_span};

const TARGET: &str = "skiff::sending";

/// The facts that the network reads from the replica.
pub(super) trait LocalNode {
    fn span(&self) -> Span;
    /// The node ID and boot counter that outgoing envelopes carry.
    fn sender(&self) -> (NodeId, u64);
    /// Whether a caller still waits for the forwarded request with this token.
    fn is_pending(&self, token: Token) -> bool;
    /// From the applied index to the commit index.
    fn apply_backlog(&self) -> Range<Index>;
}

impl LocalNode for Replica {
    fn span(&self) -> Span {
        node_span(self)
    }

    fn sender(&self) -> (NodeId, u64) {
        (self.identity().node, self.identity().boot)
    }

    fn is_pending(&self, token: Token) -> bool {
        self.can_cancel(token)
    }

    fn apply_backlog(&self) -> Range<Index> {
        let status = self.raft().map(|raft| raft.status());
        status.map(|status| status.applied..status.committed).unwrap_or_default()
    }
}

pub(crate) struct Network {
    transport: Arc<dyn Transport>,
    /// The open connections. A *link* is a connection under the ID by which the replica knows it.
    links: BTreeMap<LinkId, Arc<dyn Connection>>,
    /// The number of connections accepted so far.
    accepted: u64,
    backlog: Backlog,
    forwarding: Forwarding,
    clients: ClientQueues,
    intake: Intake,
    screen: Option<Screen>,
    mailbox: Mailbox,
    requests: RequestCounters,
    queue_full: Counter,
    too_large: Counter,
}

impl Network {
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        client_budget: usize,
        intake: Intake,
        screen: Option<Screen>,
        mailbox: Mailbox,
        metrics: &NodeMetrics,
    ) -> Self {
        Self {
            transport,
            links: BTreeMap::new(),
            accepted: 0,
            backlog: Backlog::default(),
            forwarding: Forwarding::default(),
            clients: ClientQueues::new(client_budget),
            intake,
            screen,
            mailbox,
            requests: metrics.remote.clone(),
            queue_full: metrics.queue_full.clone(),
            too_large: metrics.too_large.clone(),
        }
    }

    pub(super) fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    /// The next time at which to retry the backlog or measure the clients.
    pub(super) fn due(&self) -> Instant {
        self.backlog.due().min(self.clients.due())
    }

    /// Whether no request or response waits here.
    pub(super) fn is_idle(&self) -> bool {
        self.backlog.due() == Instant(u64::MAX) && !self.clients.any_waiting()
    }

    /// Dials `address`. Returns the input that reports an immediate failure.
    pub(super) fn connect(&mut self, link: LinkId, address: &str) -> Option<Input> {
        let connected = self.transport.connect(address).map(|new| self.listen(link, new));
        connected.err().map(|error| Input::ConnectFailed { link, reason: error.to_string() })
    }

    pub(super) fn accept(&mut self, connection: Arc<dyn Connection>) {
        self.accepted += 1;
        self.listen(LinkId::Accepted(self.accepted), connection);
    }

    /// Registers a connection, and routes its signals through the intake into the mailbox.
    fn listen(&mut self, link: LinkId, connection: Arc<dyn Connection>) {
        let mailbox = self.mailbox.clone();
        let intake = LinkIntake::new(link, self.intake.clone());
        let screen = self.screen.clone();
        let inbox = Inbox::new(move |signal| {
            let Some(message) = intake.admit(signal) else { return };
            match &screen {
                Some(screen) => screen::deliver(message, screen, &mailbox),
                None => mailbox.put(message),
            }
        });
        self.links.insert(link, Arc::clone(&connection));
        connection.listen(inbox);
    }

    pub(super) fn close(&mut self, link: LinkId) {
        self.forget_queues(link);
        if let Some(connection) = self.links.remove(&link) {
            connection.close();
        }
    }

    /// Drops the requests and responses that are queued for a connection.
    pub(super) fn forget_queues(&mut self, link: LinkId) {
        self.backlog.forget(link);
        self.forwarding.forget(link);
        self.clients.forget(link);
    }

    pub(super) fn shutdown(self) {
        self.links.into_values().for_each(|connection| connection.close());
        self.transport.shutdown();
    }

    /// Sends one of the replica's messages. A response is counted against its client's budget, and
    /// a forwarded request may have to wait for its window.
    pub(super) fn send(
        &mut self,
        link: LinkId,
        envelope: Envelope,
        now: Instant,
        node: &impl LocalNode,
    ) {
        if let Body::Answer(answer) = &envelope.body {
            match &answer.result {
                Ok(_) => self.requests.done.increment(1),
                Err(refusal) => self.requests.refused(refusal.outcome),
            }
            self.clients.answered(link, size_of(&envelope), now);
        }
        let admitted = match &envelope.body {
            // A call must not wait behind commands, and its caller keeps few in flight.
            Body::Request(request) if !matches!(request.ask, Ask::LeaderCall(_)) => {
                self.forwarding.admit(link, Token(request.id), envelope)
            }
            _ => Some(envelope),
        };
        if let Some(envelope) = admitted {
            self.enqueue(link, envelope, now, node);
        }
    }

    /// Sends the leader's check for lost entries. The leader repeats a check that is dropped.
    pub(super) fn send_after_entries(&self, link: LinkId, envelope: Envelope) {
        let sent = self.links.get(&link).map(|connection| connection.send_after_entries(envelope));
        if sent == Some(Err(NotSent::Full)) {
            self.queue_full.increment(1);
        }
    }

    /// Hands an envelope to its connection, or else to the backlog, and enforces the memory limits.
    fn enqueue(&mut self, link: LinkId, envelope: Envelope, now: Instant, node: &impl LocalNode) {
        let lane = Lane { link, is_bulk: envelope.is_bulk() };
        // A request or a response must not overtake those in the backlog. Raft's messages may.
        let must_wait = is_sent_once(&envelope) && self.backlog.has(lane);
        let unsent = if must_wait { Some(envelope) } else { self.try_send(link, envelope, node) };
        if let Some(envelope) = unsent {
            self.backlog.push_back(lane, envelope);
            if let Some(link) = self.backlog.over_limit() {
                self.evict(link, node);
            }
        }
        // Between measurements, the budget counts every response as unsent. Measure again to learn
        // what is really left, and to disconnect a client if that is still too much.
        if self.clients.is_over_budget() {
            self.measure_clients(now, node);
        }
    }

    /// Returns the input for a received message, unless it is a client request that is queued or
    /// rejected, or its connection is closed.
    pub(super) fn receive(
        &mut self,
        link: LinkId,
        envelope: Envelope,
        now: Instant,
        node: &impl LocalNode,
    ) -> Option<Input> {
        if !self.links.contains_key(&link) {
            return None;
        }
        let decision = self.clients.received(link, envelope, now)?;
        self.execute(link, decision, now, node)
    }

    /// Returns the inputs for the queued client requests that now fit the budget, and rejects the
    /// expired ones.
    pub(super) fn admit(&mut self, now: Instant, node: &impl LocalNode) -> Vec<Input> {
        if self.clients.due() <= now {
            self.measure_clients(now, node);
        }
        let mut inputs = Vec::new();
        for (link, decision) in self.clients.admit(now) {
            inputs.extend(self.execute(link, decision, now, node));
        }
        inputs
    }

    /// Measures each client's unsent responses, and disconnects the clients that the budget
    /// selects.
    fn measure_clients(&mut self, now: Instant, node: &impl LocalNode) {
        let links = &self.links;
        let backlog = &self.backlog;
        let queued =
            |link| backlog.bytes_of(link) + links.get(&link).map_or(0, |one| one.queued_bytes());
        for link in self.clients.measure(now, node.apply_backlog(), queued) {
            self.evict(link, node);
        }
    }

    /// Returns the input for an admitted request, or sends the rejection of a refused one.
    fn execute(
        &mut self,
        link: LinkId,
        decision: Decision,
        now: Instant,
        node: &impl LocalNode,
    ) -> Option<Input> {
        match decision {
            Decision::Admit(envelope) => {
                Some(Input::Signal { link, signal: Signal::Received(envelope) })
            }
            Decision::Refuse { id, reason } => {
                self.answer(link, Box::new(Answer { id, result: Err(reason.into()) }), now, node);
                None
            }
        }
    }

    /// Answers a client's request that the replica has not received.
    pub(super) fn answer(
        &mut self,
        link: LinkId,
        answer: Box<Answer>,
        now: Instant,
        node: &impl LocalNode,
    ) {
        match answer.result {
            Ok(_) => self.requests.done.increment(1),
            Err(_) => self.requests.refused(Outcome::NotApplied),
        }
        let (from, boot) = node.sender();
        let to = NodeId::default();
        let body = Body::Answer(answer);
        self.enqueue(link, Envelope { group: 0, from, to, boot, body }, now, node);
    }

    /// Sends the forwarded requests that fit their window, and if a retry is due, the backlog.
    pub(super) fn flush(&mut self, now: Instant, node: &impl LocalNode) {
        for (link, request) in self.forwarding.release(|token| node.is_pending(token)) {
            self.enqueue(link, request, now, node);
        }
        if now < self.backlog.due() {
            return;
        }
        for lane in self.backlog.begin_retry(now) {
            while let Some(envelope) = self.backlog.pop_front(lane) {
                // The caller has timed out or gone, so its request need not be sent any more.
                if let Body::Request(request) = &envelope.body
                    && !node.is_pending(Token(request.id))
                {
                    continue;
                }
                if let Some(envelope) = self.try_send(lane.link, envelope, node) {
                    self.backlog.push_front(lane, envelope);
                    break;
                }
            }
        }
    }

    /// Returns the envelope if it belongs in the backlog. Any other unsent message is dropped,
    /// which Raft tolerates.
    fn try_send(
        &self,
        link: LinkId,
        envelope: Envelope,
        node: &impl LocalNode,
    ) -> Option<Envelope> {
        let connection = self.links.get(&link)?;
        // `send` consumes the envelope even if it fails.
        let kept = is_sent_once(&envelope).then(|| envelope.clone());
        match connection.send(envelope) {
            Ok(()) | Err(NotSent::Down) => None,
            Err(NotSent::Full) => {
                if kept.is_none() {
                    self.queue_full.increment(1);
                    debug!(target: TARGET, parent: &node.span(), %link,
                        "dropped a message because the send queue is full");
                }
                kept
            }
            Err(NotSent::TooLarge) => {
                self.too_large.increment(1);
                warn!(target: TARGET, parent: &node.span(), %link,
                    "dropped a message that exceeds the transport's frame limit");
                refuse_response(connection, kept?)
            }
        }
    }

    /// Disconnects a client that does not read its responses, so that its requests fail at once.
    fn evict(&mut self, link: LinkId, node: &impl LocalNode) {
        self.disconnect(link, "the client reads its responses too slowly", node);
    }

    /// Disconnects a client whose messages are being dropped, unless it is gone already.
    pub(super) fn cut_off(&mut self, link: LinkId, node: &impl LocalNode) {
        if self.links.contains_key(&link) {
            let reason = "clients send requests faster than this node handles them; limit the \
                          requests that each has in flight";
            self.disconnect(link, reason, node);
        }
    }

    /// Closes a connection. The replica did not ask for that, so it is told that the link is down.
    fn disconnect(&mut self, link: LinkId, reason: &str, node: &impl LocalNode) {
        warn!(target: TARGET, parent: &node.span(), %link, "closing a connection: {reason}");
        self.close(link);
        self.mailbox.input(Input::Signal { link, signal: Signal::Down(reason.to_owned()) });
    }
}

/// Replaces an oversized response by an error. Returns the replacement if the queue is full.
fn refuse_response(connection: &Arc<dyn Connection>, envelope: Envelope) -> Option<Envelope> {
    let Body::Answer(answer) = &envelope.body else { return None };
    answer.result.as_ref().ok()?;
    let refused = Refused::Undecodable {
        reason: "the response exceeds the transport's frame limit".to_owned(),
        outcome: Outcome::AppliedResponseLost,
    };
    let body = Body::Answer(Box::new(Answer { id: answer.id, result: Err(refused.into()) }));
    let envelope = Envelope { body, ..envelope };
    (connection.send(envelope.clone()) == Err(NotSent::Full)).then_some(envelope)
}

/// Whether this is a request or a response, which is never retransmitted.
const fn is_sent_once(envelope: &Envelope) -> bool {
    matches!(envelope.body, Body::Request(_) | Body::Answer(_))
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    };

    use bytes::Bytes;
    use skiff_replica::transport::{MemoryNetwork, Request};

    use super::*;

    const LINK: LinkId = LinkId::Accepted(1);
    const LATER: Instant = Instant(1_000_000_000);

    /// A node whose only pending request has token 1.
    struct Stub;

    impl LocalNode for Stub {
        fn span(&self) -> Span {
            Span::none()
        }
        fn sender(&self) -> (NodeId, u64) {
            (NodeId(1), 1)
        }
        fn is_pending(&self, token: Token) -> bool {
            token == Token(1)
        }
        fn apply_backlog(&self) -> Range<Index> {
            Range::default()
        }
    }

    #[derive(Default)]
    struct Socket {
        has_space: AtomicBool,
        sent: Mutex<Vec<Envelope>>,
    }

    impl Connection for Socket {
        fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
            if !self.has_space.load(Ordering::Relaxed) {
                return Err(NotSent::Full);
            }
            self.sent.lock().unwrap().push(envelope);
            Ok(())
        }
        fn listen(&self, _: Inbox) {}
        fn close(&self) {}
    }

    fn network() -> (Network, Arc<Socket>) {
        let transport = Arc::new(MemoryNetwork::new().transport());
        let mut network = Network::new(
            transport,
            1 << 20,
            Intake::default(),
            None,
            Mailbox::new(1).0,
            &NodeMetrics::new("a"),
        );
        let socket = Arc::new(Socket::default());
        network.accept(Arc::clone(&socket) as _);
        (network, socket)
    }

    fn envelope(body: Body) -> Envelope {
        Envelope { group: 0, from: NodeId(1), to: NodeId(2), boot: 1, body }
    }

    fn answer(id: u64) -> Envelope {
        envelope(Body::Answer(Box::new(Answer { id, result: Ok(Bytes::new()) })))
    }

    fn request(id: u64) -> Envelope {
        envelope(Body::Request(Box::new(Request { id, timeout_ms: 1, hops: 1, ask: Ask::Time })))
    }

    #[test]
    fn the_backlog_keeps_its_order_and_skips_abandoned_requests() {
        let (mut network, socket) = network();
        for envelope in [answer(7), request(2), request(1)] {
            network.send(LINK, envelope, Instant(0), &Stub);
        }
        socket.has_space.store(true, Ordering::Relaxed);
        network.send(LINK, answer(8), Instant(0), &Stub);
        network.flush(LATER, &Stub);
        assert_eq!(*socket.sent.lock().unwrap(), [answer(7), request(1), answer(8)]);
    }

    #[test]
    fn a_closed_link_has_no_backlog_and_delivers_nothing() {
        let (mut network, _socket) = network();
        network.send(LINK, answer(7), Instant(0), &Stub);
        assert!(network.due() < LATER && network.receive(LINK, request(1), LATER, &Stub).is_some());
        network.close(LINK);
        assert!(network.due() > LATER && network.receive(LINK, request(1), LATER, &Stub).is_none());
    }
}
