//! What leaves a node over its connections, and what waits for room there.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use skiff_replica::{
    Input, Instant, LinkId, Outcome, Refused, Token,
    core::NodeId,
    transport::{Answer, Body, Connection, Envelope, NotSent, Signal},
};

use crate::{client_queues::Decision, clock::nanos, driver::Driver};

/// So many bytes may wait for room on their connections.
const WAITING_MAX: usize = 64 << 20;
/// What each envelope is counted with besides.
const OVERHEAD: usize = 64;
/// So long what waits leaves the room on its connection to others: signs of life come first.
const TRY_EVERY: Duration = Duration::from_millis(10);

/// Requests and answers that found the queue of their connection full. Nobody sends those again, and whoever
/// waits for one would hear nothing until its own time is up: so they are kept until there is room.
#[derive(Default)]
pub(crate) struct Unsent {
    lanes: HashMap<Lane, Waiting>,
    tried_at: Instant,
}

/// A connection, and whether it is about what is large there: that has a queue of its own with some transports.
type Lane = (LinkId, bool);

#[derive(Default)]
struct Waiting {
    envelopes: VecDeque<Envelope>,
    bytes: usize,
}

impl Unsent {
    fn keep(&mut self, lane: Lane, envelope: Envelope) {
        let waiting = self.lanes.entry(lane).or_default();
        waiting.bytes += size_of(&envelope);
        waiting.envelopes.push_back(envelope);
    }

    fn put_back(&mut self, lane: Lane, envelope: Envelope) {
        let waiting = self.lanes.entry(lane).or_default();
        waiting.bytes += size_of(&envelope);
        waiting.envelopes.push_front(envelope);
    }

    fn next(&mut self, lane: Lane) -> Option<Envelope> {
        let waiting = self.lanes.get_mut(&lane)?;
        let Some(envelope) = waiting.envelopes.pop_front() else {
            self.lanes.remove(&lane);
            return None;
        };
        waiting.bytes -= size_of(&envelope);
        Some(envelope)
    }

    /// A connection is gone, and with it whoever waits on it.
    pub(crate) fn forget(&mut self, link: LinkId) {
        if !self.lanes.is_empty() {
            self.lanes.retain(|lane, _| lane.0 != link);
        }
    }

    fn bytes_of(&self, link: LinkId) -> usize {
        let lanes = [false, true].into_iter().filter_map(|bulk| self.lanes.get(&(link, bulk)));
        lanes.map(|waiting| waiting.bytes).sum()
    }

    /// When it is to be tried again.
    pub(crate) fn due(&self) -> Instant {
        if self.lanes.is_empty() {
            Instant(u64::MAX)
        } else {
            self.tried_at.after(nanos(TRY_EVERY))
        }
    }

    /// Of the connections that others opened the one for which most waits, if that is too much in all.
    fn clogged(&self) -> Option<LinkId> {
        let bytes: usize = self.lanes.values().map(|waiting| waiting.bytes).sum();
        let accepted = self.lanes.iter().filter(|(lane, _)| matches!(lane.0, LinkId::Accepted(_)));
        let most = accepted.max_by_key(|(_, waiting)| waiting.bytes);
        most.map(|(lane, _)| lane.0).filter(|_| bytes > WAITING_MAX)
    }
}

impl Driver {
    pub(crate) fn send(&mut self, link: LinkId, envelope: Envelope) {
        if let Body::Answer(answer) = &envelope.body {
            match &answer.result {
                Ok(_) => self.meters.remote.done.increment(1),
                Err(refusal) => self.meters.remote.refused(refusal.outcome),
            }
            self.clients.answered(link, size_of(&envelope), self.now);
        }
        self.enqueue(link, envelope);
    }

    fn enqueue(&mut self, link: LinkId, envelope: Envelope) {
        let lane = (link, envelope.is_bulk());
        let waits = is_sent_once(&envelope) && self.unsent.lanes.contains_key(&lane);
        let left = if waits { Some(envelope) } else { self.try_to_send(link, envelope) };
        if let Some(envelope) = left {
            self.unsent.keep(lane, envelope);
            if let Some(link) = self.unsent.clogged() {
                self.hang_up(link);
            }
        }
        if self.clients.is_over_budget() {
            self.measure_clients();
        }
    }

    /// Passes a message to the replica, unless it is a client's request that has to wait.
    pub(crate) fn receive(&mut self, link: LinkId, envelope: Envelope) {
        if self.links.contains_key(&link)
            && let Some(decision) = self.clients.received(link, envelope, self.now)
        {
            self.execute(link, decision);
        }
    }

    /// Admits waiting requests as far as the budget allows. Returns whether it handled any.
    pub(crate) fn serve_clients(&mut self) -> bool {
        if self.clients.due() <= self.now {
            self.measure_clients();
        }
        let decisions = self.clients.admit(self.now);
        let handled = !decisions.is_empty();
        decisions.into_iter().for_each(|(link, decision)| self.execute(link, decision));
        handled
    }

    fn measure_clients(&mut self) {
        let (links, unsent) = (&self.links, &self.unsent);
        let queued =
            |link| unsent.bytes_of(link) + links.get(&link).map_or(0, |one| one.queued_bytes());
        for link in self.clients.measure(self.now, queued) {
            self.hang_up(link);
        }
    }

    fn execute(&mut self, link: LinkId, decision: Decision) {
        match decision {
            Decision::Admit(envelope) => {
                self.replica
                    .step(self.now, Input::Signal { link, signal: Signal::Received(envelope) });
            }
            Decision::Refuse { id, reason } => {
                let identity = self.replica.identity();
                let (from, to, boot) = (identity.node, NodeId::default(), identity.boot);
                let body = Body::Answer(Box::new(Answer { id, result: Err(reason.into()) }));
                self.meters.remote.refused(Outcome::NotApplied);
                self.enqueue(link, Envelope { group: 0, from, to, boot, body });
            }
        }
    }

    pub(crate) fn forget_queues(&mut self, link: LinkId) {
        self.unsent.forget(link);
        self.clients.forget(link);
    }

    /// Sends what found no room before, as far as there is some now.
    pub(crate) fn send_waiting(&mut self) {
        if self.now < self.unsent.due() {
            return;
        }
        self.unsent.tried_at = self.now;
        for lane in self.unsent.lanes.keys().copied().collect::<Vec<_>>() {
            while let Some(envelope) = self.unsent.next(lane) {
                // Nobody waits for what is asked here any more.
                if let Body::Request(request) = &envelope.body
                    && !self.replica.can_cancel(Token(request.id))
                {
                    continue;
                }
                if let Some(envelope) = self.try_to_send(lane.0, envelope) {
                    self.unsent.put_back(lane, envelope);
                    break;
                }
            }
        }
    }

    /// Returns what found no room and is sent by nobody again. Anything else that is not sent is lost, as on
    /// any network: the core notices.
    fn try_to_send(&self, link: LinkId, envelope: Envelope) -> Option<Envelope> {
        let connection = self.links.get(&link)?;
        let kept = is_sent_once(&envelope).then(|| envelope.clone());
        match connection.send(envelope) {
            Ok(()) | Err(NotSent::Down) => None,
            Err(NotSent::Full) => {
                if kept.is_none() {
                    self.meters.queue_full.increment(1);
                    tracing::debug!(parent: &self.span(), %link, "the send queue is full, an envelope was dropped");
                }
                kept
            }
            Err(NotSent::TooLarge) => {
                self.meters.too_large.increment(1);
                tracing::warn!(parent: &self.span(), %link, "an envelope is above the frame limit and was dropped");
                refuse_response(connection, kept?)
            }
        }
    }

    /// Ends a connection whose other side does not take what it asked for: whoever waits there learns it now.
    fn hang_up(&mut self, link: LinkId) {
        let reason = "the client reads its answers too slowly";
        tracing::warn!(parent: &self.span(), %link, "closing a connection: {reason}");
        self.forget_queues(link);
        if let Some(connection) = self.links.remove(&link) {
            connection.close();
        }
        self.mailbox.input(Input::Signal { link, signal: Signal::Down(reason.to_owned()) });
    }
}

/// Says in few words that a response is too large, to whoever would wait for it in vain.
fn refuse_response(connection: &Arc<dyn Connection>, envelope: Envelope) -> Option<Envelope> {
    let Body::Answer(answer) = &envelope.body else { return None };
    answer.result.as_ref().ok()?;
    let refused = Refused::Undecodable {
        reason: "the response is too large for one frame of this transport".to_owned(),
        outcome: Outcome::AppliedResponseLost,
    };
    let body = Body::Answer(Box::new(Answer { id: answer.id, result: Err(refused.into()) }));
    let envelope = Envelope { body, ..envelope };
    (connection.send(envelope.clone()) == Err(NotSent::Full)).then_some(envelope)
}

/// Whether nobody will send this again.
const fn is_sent_once(envelope: &Envelope) -> bool {
    matches!(envelope.body, Body::Request(_) | Body::Answer(_))
}

fn size_of(envelope: &Envelope) -> usize {
    OVERHEAD + envelope.content_len()
}
