//! One end of an in-memory connection: its link to the peer and its undelivered signals.

use std::sync::{Arc, Mutex};

use super::losses::Losses;
use crate::{
    envelope::Envelope,
    pending::{self, HasPending, Leftover, Pending},
    transport::{Inbox, NotSent, Signal},
};

/// One end of a connection. It persists across reconnections, each of which creates a new wire.
#[derive(Default)]
pub(super) struct Endpoint {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pending: Pending,
    wire: Option<Wire>,
}

impl HasPending for State {
    fn pending(&mut self) -> &mut Pending {
        &mut self.pending
    }
}

/// The link to the other end, while the connection is up.
#[derive(Clone)]
pub(super) struct Wire {
    /// Unique within the network, so an envelope sent on an old wire never arrives on a new one.
    pub(super) id: u64,
    pub(super) other: Arc<Endpoint>,
    /// The loss rule for outgoing envelopes.
    pub(super) losses: Arc<Losses>,
}

/// The remaining state of a closed end. Drop it with no lock held.
#[must_use]
pub(super) struct Closed {
    pub(super) wire: Option<u64>,
    _leftover: Leftover,
}

impl Endpoint {
    /// Sends `envelope` to the other end, which queues at most `limit` signals.
    pub(super) fn send(&self, envelope: Envelope, limit: usize) -> Result<(), NotSent> {
        let wire = pending::lock(&self.state).wire.clone().ok_or(NotSent::Down)?;
        if wire.losses.drops(&envelope) {
            return Ok(());
        }
        wire.other.receive(wire.id, envelope, limit)
    }

    fn receive(&self, wire: u64, envelope: Envelope, limit: usize) -> Result<(), NotSent> {
        let mut state = pending::lock(&self.state);
        if state.wire_id() != Some(wire) {
            return Err(NotSent::Down);
        }
        if state.pending.len() >= limit {
            return Err(NotSent::Full);
        }
        state.pending.put(Signal::Received(envelope));
        pending::deliver(&self.state, state);
        Ok(())
    }

    pub(super) fn listen(&self, to: Inbox) {
        let mut state = pending::lock(&self.state);
        state.pending.listen(to);
        pending::deliver(&self.state, state);
    }

    /// Attaches `wire` and queues `Up`. The caller must [deliver](Self::deliver) it.
    pub(super) fn connect(&self, wire: Wire) {
        let mut state = pending::lock(&self.state);
        state.wire = Some(wire);
        state.pending.put(Signal::Up);
    }

    /// Detaches `wire`, if still current, and queues `Down`. The caller must
    /// [deliver](Self::deliver) it.
    pub(super) fn disconnect(&self, wire: u64, reason: &str) {
        let mut state = pending::lock(&self.state);
        if state.wire_id() == Some(wire) {
            state.wire = None;
            state.pending.put(Signal::Down(reason.to_owned()));
        }
    }

    /// Closes this end permanently. The caller must disconnect the other end of the returned wire.
    pub(super) fn close(&self) -> Closed {
        let mut state = pending::lock(&self.state);
        let wire = state.wire.take().map(|wire| wire.id);
        Closed { wire, _leftover: state.pending.close() }
    }

    pub(super) fn is_free(&self) -> bool {
        let state = pending::lock(&self.state);
        !state.pending.is_closed() && state.wire.is_none()
    }

    /// Delivers the queued signals. Call with no lock held.
    pub(super) fn deliver(&self) {
        pending::deliver(&self.state, pending::lock(&self.state));
    }
}

impl State {
    fn wire_id(&self) -> Option<u64> {
        self.wire.as_ref().map(|wire| wire.id)
    }
}
