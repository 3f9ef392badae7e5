//! The limited rate at which a machine sends.
//!
//! A socket's data waits in its send buffer, and a full buffer blocks the writer. The machine's
//! sockets take turns to send one packet each, as with fair queueing. For example, at 1 MB/s a
//! heartbeat on one socket waits 4 ms for a packet of another socket's large message, but it would
//! wait for that whole message on the same socket.

use std::collections::VecDeque;

use super::Payload;
use crate::types::{Nanos, SocketId};

/// Larger than a real packet, so that a large message takes fewer steps to simulate.
const PACKET_BYTES: usize = 4 << 10;
/// The most unsent bytes of a socket, as with `TCP_NOTSENT_LOWAT`.
const SEND_BUFFER_BYTES: usize = 128 << 10;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// What a socket has written, and its machine has not sent.
#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    packets: VecDeque<Payload>,
    bytes: usize,
}

impl SendBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) const fn free_bytes(&self) -> usize {
        SEND_BUFFER_BYTES - self.bytes
    }

    pub(super) fn push(&mut self, payload: Payload) {
        self.bytes += payload.len();
        match payload {
            Payload::Data(bytes) => {
                let packets = bytes.chunks(PACKET_BYTES).map(|it| Payload::Data(it.to_vec()));
                self.packets.extend(packets);
            }
            control => self.packets.push_back(control),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Payload> {
        let packet = self.packets.pop_front()?;
        self.bytes -= packet.len();
        Some(packet)
    }
}

/// The interface through which one machine sends to all others.
#[derive(Debug, Default)]
pub(super) struct Uplink {
    pub(super) bytes_per_second: u64,
    /// The time at which the last packet has left.
    free_at: Nanos,
    /// The sockets with unsent packets, in the order of their turns.
    turns: VecDeque<SocketId>,
}

impl Uplink {
    /// Queues a socket behind the others, unless it is waiting already.
    pub(super) fn enqueue(&mut self, now: Nanos, socket: SocketId) {
        // An idle link saves up no time for later packets.
        if self.turns.is_empty() {
            self.free_at = self.free_at.max(now);
        }
        if !self.turns.contains(&socket) {
            self.turns.push_back(socket);
        }
    }

    pub(super) fn next_turn(&self) -> Option<Nanos> {
        (!self.turns.is_empty()).then_some(self.free_at)
    }

    /// The socket that may send a packet now.
    pub(super) fn take_turn(&mut self, now: Nanos) -> Option<SocketId> {
        if self.free_at > now {
            return None;
        }
        self.turns.pop_front()
    }

    /// Occupies the link with a packet, and returns the time at which the packet has left.
    pub(super) fn occupy(&mut self, packet: &Payload) -> Nanos {
        self.free_at += packet.len() as u64 * NANOS_PER_SECOND / self.bytes_per_second;
        self.free_at
    }
}
