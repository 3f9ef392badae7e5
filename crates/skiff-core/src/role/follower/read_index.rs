//! Linearizable reads on a follower, which gets its read index from the leader (dissertation 6.4).

use alloc::{collections::VecDeque, vec::Vec};

use crate::{
    apply::remove_first,
    error::Reject,
    local::Local,
    types::{Index, Instant, NodeId, Token},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct ForwardedReads {
    pub(crate) waiting: VecDeque<Token>,
    pub(crate) in_flight: Vec<Batch>,
}

#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) id: u64,
    sent_at: Instant,
    pub(crate) tokens: VecDeque<Token>,
}

impl ForwardedReads {
    pub(crate) fn wait(&mut self, token: Token) {
        self.waiting.push_back(token);
    }

    /// Closes a batch and returns its unique ID. A later read must not use this batch's index.
    pub(crate) fn next_batch(&mut self, local: &mut Local) -> Option<u64> {
        if self.waiting.is_empty() {
            return None;
        }
        let id = local.rng.next();
        let tokens = core::mem::take(&mut self.waiting);
        self.in_flight.push(Batch { id, sent_at: local.now, tokens });
        Some(id)
    }

    /// Queues the batch until `index` is applied, or rejects it if the peer is no longer leader.
    pub(crate) fn handle_reply(&mut self, local: &mut Local, id: u64, index: Option<Index>) {
        let Some(at) = self.in_flight.iter().position(|batch| batch.id == id) else { return };
        for token in self.in_flight.swap_remove(at).tokens {
            match index {
                Some(index) => local.apply.read_at(index, token),
                None => local.reject(token, Reject::NotLeader { leader: None }),
            }
        }
    }

    /// Requeues batches that got no reply within two heartbeat intervals. They get a new ID.
    pub(crate) fn retry_expired(&mut self, now: Instant, heartbeat: u64) {
        for batch in self
            .in_flight
            .extract_if(.., |batch| now.since(batch.sent_at) > heartbeat.saturating_mul(2))
        {
            self.waiting.extend(batch.tokens);
        }
    }

    pub(crate) fn cancel(&mut self, token: Token) {
        let in_flight = self.in_flight.iter_mut().map(|batch| &mut batch.tokens);
        let mut all = in_flight.chain([&mut self.waiting]);
        all.any(|tokens| remove_first(tokens, |one| *one == token).is_some());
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
