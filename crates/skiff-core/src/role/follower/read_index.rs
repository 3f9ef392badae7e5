//! Linearizable reads on a follower, which gets its read index from the leader (dissertation 6.4).
//!
//! The waiting reads form a *batch*, which closes when its request is sent. The reply is valid for
//! every read that arrived before that request, so it serves the earlier batches too. A lost request
//! therefore matters only if it was the last one, and only that one is repeated. No batch expires:
//! over a long distance every reply is late.

use alloc::collections::VecDeque;

use crate::{
    apply::remove_first,
    error::Reject,
    local::Local,
    types::{Index, Instant, NodeId, Token},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct ForwardedReads {
    pub(crate) waiting: VecDeque<Token>,
    /// Oldest first.
    pub(crate) in_flight: VecDeque<Batch>,
    /// When the last request was sent.
    sent_at: Instant,
    /// Whether the request of the newest batch must be sent again.
    pub(crate) is_retry_due: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) id: u64,
    pub(crate) tokens: VecDeque<Token>,
}

impl ForwardedReads {
    pub(crate) fn wait(&mut self, token: Token) {
        self.waiting.push_back(token);
    }

    /// The ID to send to the leader, if a request is due. Waiting reads get a batch with a new ID,
    /// because the reply to an earlier request may be older than they are.
    pub(crate) fn next_batch(&mut self, local: &mut Local) -> Option<u64> {
        if !self.waiting.is_empty() {
            let id = local.rng.next();
            let tokens = core::mem::take(&mut self.waiting);
            self.in_flight.push_back(Batch { id, tokens });
        } else if !self.is_retry_due {
            return None;
        }
        self.is_retry_due = false;
        self.sent_at = local.now;
        self.in_flight.back().map(|batch| batch.id)
    }

    /// Queues the batch and all earlier ones until `index` is applied, or rejects them if the peer is
    /// no longer leader.
    pub(crate) fn handle_reply(&mut self, local: &mut Local, id: u64, index: Option<Index>) {
        let Some(at) = self.in_flight.iter().position(|batch| batch.id == id) else { return };
        for token in self.in_flight.drain(..=at).flat_map(|batch| batch.tokens) {
            match index {
                Some(index) => local.apply.read_at(index, token),
                None => local.reject(token, Reject::NotLeader { leader: None }),
            }
        }
    }

    /// Repeats the last request if that has had no reply for two heartbeat intervals.
    pub(crate) fn retry_if_overdue(&mut self, now: Instant, heartbeat: u64) {
        // A request for reads that are all cancelled is not repeated.
        while self.in_flight.front().is_some_and(|batch| batch.tokens.is_empty()) {
            self.in_flight.pop_front();
        }
        let is_overdue = now.since(self.sent_at) > heartbeat.saturating_mul(2);
        self.is_retry_due = is_overdue && !self.in_flight.is_empty();
    }

    pub(crate) fn cancel(&mut self, token: Token) {
        let in_flight = self.in_flight.iter_mut().map(|batch| &mut batch.tokens);
        let is_removed = |tokens| remove_first(tokens, |one| *one == token).is_some();
        in_flight.chain([&mut self.waiting]).any(is_removed);
        // Without a reply, empty batches would accumulate. The newest has the ID for a retry.
        let newest = self.in_flight.back().map(|batch| batch.id);
        self.in_flight.retain(|batch| !batch.tokens.is_empty() || Some(batch.id) == newest);
    }

    pub(crate) fn reject(&mut self, local: &mut Local, leader: Option<NodeId>) {
        let in_flight =
            core::mem::take(&mut self.in_flight).into_iter().flat_map(|batch| batch.tokens);
        let waiting = core::mem::take(&mut self.waiting);
        in_flight
            .chain(waiting)
            .for_each(|token| local.reject(token, Reject::NotLeader { leader }));
    }
}
