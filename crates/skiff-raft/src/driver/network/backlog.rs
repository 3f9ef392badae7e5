//! Requests and responses that found their connection's send queue full.
//!
//! Unlike Raft messages they are never retransmitted, so dropping one would leave its caller
//! waiting until the deadline. They are kept here until the queue has space.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use skiff_replica::{Instant, LinkId, transport::Envelope};

use crate::clock::nanos;

/// The limit for all backlogs together, in bytes.
const BYTES_MAX: usize = 64 << 20;
/// The memory of an envelope besides its content.
const OVERHEAD: usize = 64;
/// Interval between retries. In between, heartbeats can take the space that becomes free.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Backlog {
    /// The lanes that have a backlog. A lane is removed when a retry finds it empty.
    lanes: HashMap<Lane, Queue>,
    retried_at: Instant,
}

/// One send queue of a connection. Some transports queue bulk data separately.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Lane {
    /// The connection.
    pub(super) link: LinkId,
    /// Whether this is the queue for bulk data.
    pub(super) is_bulk: bool,
}

#[derive(Default)]
struct Queue {
    envelopes: VecDeque<Envelope>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn has(&self, lane: Lane) -> bool {
        self.lanes.contains_key(&lane)
    }

    /// Begins a retry round, and returns the lanes to retry.
    pub(super) fn begin_retry(&mut self, now: Instant) -> Vec<Lane> {
        self.retried_at = now;
        self.lanes.keys().copied().collect()
    }

    pub(super) fn push_back(&mut self, lane: Lane, envelope: Envelope) {
        let queue = self.lanes.entry(lane).or_default();
        queue.bytes += size_of(&envelope);
        queue.envelopes.push_back(envelope);
    }

    pub(super) fn push_front(&mut self, lane: Lane, envelope: Envelope) {
        let queue = self.lanes.entry(lane).or_default();
        queue.bytes += size_of(&envelope);
        queue.envelopes.push_front(envelope);
    }

    pub(super) fn pop_front(&mut self, lane: Lane) -> Option<Envelope> {
        let queue = self.lanes.get_mut(&lane)?;
        let Some(envelope) = queue.envelopes.pop_front() else {
            self.lanes.remove(&lane);
            return None;
        };
        queue.bytes -= size_of(&envelope);
        Some(envelope)
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        if !self.lanes.is_empty() {
            self.lanes.retain(|lane, _| lane.link != link);
        }
    }

    pub(super) fn bytes_of(&self, link: LinkId) -> usize {
        let lanes =
            [false, true].into_iter().filter_map(|is_bulk| self.lanes.get(&Lane { link, is_bulk }));
        lanes.map(|queue| queue.bytes).sum()
    }

    /// The time of the next retry round.
    pub(super) fn due(&self) -> Instant {
        if self.lanes.is_empty() {
            Instant(u64::MAX)
        } else {
            self.retried_at.after(nanos(RETRY_INTERVAL))
        }
    }

    /// If the limit is exceeded, returns the accepted connection with the largest backlog.
    pub(super) fn over_limit(&self) -> Option<LinkId> {
        let bytes: usize = self.lanes.values().map(|queue| queue.bytes).sum();
        let accepted =
            self.lanes.iter().filter(|(lane, _)| matches!(lane.link, LinkId::Accepted(_)));
        let largest = accepted.max_by_key(|(_, queue)| queue.bytes);
        largest.map(|(lane, _)| lane.link).filter(|_| bytes > BYTES_MAX)
    }
}

pub(super) fn size_of(envelope: &Envelope) -> usize {
    OVERHEAD + envelope.content_len()
}
