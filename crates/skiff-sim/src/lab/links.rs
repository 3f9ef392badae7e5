//! Links with a distance and a rate, between the nodes of a [`Lab`](super::network::Lab).
//!
//! As with TCP, a link has two *lanes*, and loses nothing. Entries and other bulk data wait for the
//! sender's earlier bulk data. All other messages are small, and overtake them.

use bytes::BytesMut;
use skiff_replica::transport::{Body, Envelope, wire};

use crate::plan::SECOND;

/// The simulated state is tiny, so each byte of a snapshot takes the time of this many.
const SNAPSHOT_SCALE: usize = 16 << 10;

#[derive(Clone, Debug)]
pub(super) struct SlowLinks {
    /// The one-way delay of each node to a common hub. Distances are therefore unequal.
    distances: Vec<u64>,
    /// The bytes per second that each node can send to all others together.
    rate: u64,
    /// When each node will have sent its bulk data.
    busy_until: Vec<u64>,
}

impl SlowLinks {
    pub(super) fn new(distances: Vec<u64>, rate: u64) -> Self {
        let busy_until = vec![0; distances.len()];
        Self { distances, rate, busy_until }
    }

    pub(super) fn delay(&self, from: usize, to: usize) -> u64 {
        self.distances[from] + self.distances[to]
    }

    /// Queues an envelope in the bulk lane, and returns the time of its arrival.
    pub(super) fn send_bulk(
        &mut self,
        from: usize,
        to: usize,
        envelope: &Envelope,
        now: u64,
    ) -> u64 {
        let mut bytes = BytesMut::new();
        wire::encode(envelope, &mut bytes);
        let state_bytes =
            if let Body::Piece(chunk) = &envelope.body { chunk.bytes.len() } else { 0 };
        let size = bytes.len() + state_bytes * SNAPSHOT_SCALE;
        let began = self.busy_until[from].max(now);
        self.busy_until[from] = began + size as u64 * SECOND / self.rate;
        self.busy_until[from] + self.delay(from, to)
    }
}
