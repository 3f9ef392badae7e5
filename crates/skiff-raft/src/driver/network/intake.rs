//! Bounds the messages of clients that have arrived, and that no driver has handled yet.
//!
//! A transport delivers messages as fast as it reads them. The [clients' budget](super::client_queues)
//! applies only when the driver handles a request, so clients that send faster than that would fill
//! the memory. A transport has no way to pause, so such a client is disconnected instead. The groups
//! of a host share one limit.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use skiff_replica::{
    Input, LinkId,
    transport::{Body, Envelope, Signal},
};

use crate::driver::mailbox::Message;

/// Above this total, a connection may have only its [`ALLOWANCE`], or one message.
const SHARED_BYTES: usize = 256 << 20;
/// This keeps modest clients, such as an operator's, connected during a flood.
const ALLOWANCE: usize = 64 << 10;
/// The limit for all connections together, including their allowances.
const TOTAL_BYTES: usize = 288 << 20;
/// The memory of a message besides its content.
const OVERHEAD: usize = 512;

/// The size of the unhandled messages of all connections.
#[derive(Clone, Default)]
pub(crate) struct Intake(Arc<AtomicUsize>);

/// The part of one connection.
pub(super) struct LinkIntake {
    link: LinkId,
    all: Intake,
    bytes: AtomicUsize,
    /// No later message may arrive after a dropped one, because ordered commands allow no gap.
    is_cut_off: AtomicBool,
}

/// A client's message, which counts until its ticket is dropped.
pub(crate) struct ClientMessage {
    pub(crate) link: LinkId,
    pub(crate) envelope: Envelope,
    _ticket: Ticket,
}

/// A message's part of the counts, which is returned when the ticket is dropped.
struct Ticket {
    intake: Arc<LinkIntake>,
    bytes: usize,
}

impl LinkIntake {
    pub(super) fn new(link: LinkId, all: Intake) -> Arc<Self> {
        Arc::new(Self { link, all, bytes: AtomicUsize::new(0), is_cut_off: AtomicBool::new(false) })
    }

    /// The driver's message for a signal of this connection; `None` if the signal is dropped.
    pub(super) fn admit(self: &Arc<Self>, signal: Signal) -> Option<Message> {
        let link = self.link;
        let envelope = match signal {
            Signal::Received(envelope) if self.is_from_client(&envelope) => envelope,
            signal => return Some(Message::Input(Input::Signal { link, signal })),
        };
        if self.is_cut_off.load(Relaxed) {
            return None;
        }
        let bytes = OVERHEAD + envelope.content_len();
        let own = self.bytes.fetch_add(bytes, Relaxed) + bytes;
        let total = self.all.0.fetch_add(bytes, Relaxed) + bytes;
        let ticket = Ticket { intake: Arc::clone(self), bytes };

        // A connection with little queued, or with only this message, may use the space above
        // `SHARED_BYTES`. So a flood cuts off its own sender first.
        let is_modest = own <= ALLOWANCE || own == bytes;
        let limit = if is_modest { TOTAL_BYTES } else { SHARED_BYTES };
        // A message that is alone passes, because the frame limit can be configured above ours.
        if total > limit && total > bytes {
            self.is_cut_off.store(true, Relaxed);
            return Some(Message::ClientTooFast(link));
        }
        Some(Message::FromClient(Box::new(ClientMessage { link, envelope, _ticket: ticket })))
    }

    /// Whether the limits apply to this envelope. They spare other nodes, which limit what they
    /// have in flight themselves, and which a flood of clients must not disconnect.
    fn is_from_client(&self, envelope: &Envelope) -> bool {
        let has_node_id = envelope.from.0 != 0;
        let is_own_request = matches!(&envelope.body, Body::Request(request) if request.hops == 0);
        matches!(self.link, LinkId::Accepted(_)) && (!has_node_id || is_own_request)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.intake.bytes.fetch_sub(self.bytes, Relaxed);
        self.intake.all.0.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skiff_replica::{
        core::NodeId,
        transport::{Ask, Request},
    };

    use super::*;

    fn request(from: u128, command: &Bytes) -> Signal {
        let ask = Ask::Command(command.clone());
        let hops = (from != 0).into();
        let body = Body::Request(Box::new(Request { id: 1, timeout_ms: 1, hops, ask }));
        Signal::Received(Envelope { group: 0, from: NodeId(from), to: NodeId(0), boot: 0, body })
    }

    #[test]
    fn a_flood_ends_only_its_own_connection_and_its_memory_returns() {
        let all = Intake::default();
        let link = |number| LinkIntake::new(LinkId::Accepted(number), all.clone());
        let large = Bytes::from(vec![0; 1 << 20]);
        let small = Bytes::from_static(b"small");

        let flood = link(1);
        let queued: Vec<_> = (0..300).filter_map(|_| flood.admit(request(0, &large))).collect();
        assert_eq!(queued.len(), 256);
        assert!(matches!(queued[255], Message::ClientTooFast(LinkId::Accepted(1))));
        assert!(flood.admit(request(0, &small)).is_none());

        assert!(matches!(link(2).admit(request(0, &small)), Some(Message::FromClient(_))));
        assert!(matches!(link(2).admit(request(0, &large)), Some(Message::FromClient(_))));
        assert!(matches!(link(3).admit(request(7, &large)), Some(Message::Input(_))));
        drop(queued);
        assert_eq!(all.0.load(Relaxed), 0);
    }

    #[test]
    fn the_allowances_of_many_connections_are_bounded_too() {
        let all = Intake::default();
        let command = Bytes::from(vec![0; ALLOWANCE / 2]);
        let link = |number| LinkIntake::new(LinkId::Accepted(number), all.clone());
        let queued: Vec<_> = (0..10_000).map(|it| link(it).admit(request(0, &command))).collect();
        assert!((SHARED_BYTES..=TOTAL_BYTES).contains(&all.0.load(Relaxed)));
        assert!(matches!(queued.last(), Some(Some(Message::ClientTooFast(_)))));
    }
}
