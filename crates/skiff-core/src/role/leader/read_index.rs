//! ReadIndex: linearizable reads without a log entry (dissertation 6.4).
//!
//! The leader records its commit index, waits for a quorum to acknowledge a heartbeat round that
//! started after the read arrived, and serves the read once that index is applied. The quorum
//! proves that no newer leader had committed anything when the read arrived. A follower's request
//! can take the place of the round.
//!
//! A membership change that is already in effect is a read too: its success reports the leader's
//! membership, and appends no entry whose commit would prove that membership current.

use alloc::collections::BTreeMap;

use super::Leader;
use crate::{
    local::Local,
    message::Message,
    types::{Index, Instant, NodeId, Round, Token},
};

/// A follower's read batches that are kept across a heartbeat, besides its newest.
const BATCHES_MAX: usize = 128;

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum Reader {
    Local(Token),
    Follower {
        from: NodeId,
        batch: u64,
    },
    /// Needs only the confirmation, as a membership change that is already in effect does.
    Leadership(Token),
}

impl Reader {
    /// The token of a request that was made on this node.
    pub(super) const fn token(self) -> Option<Token> {
        match self {
            Self::Local(token) | Self::Leadership(token) => Some(token),
            Self::Follower { .. } => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Read {
    pub(crate) reader: Reader,
    /// The heartbeat round that a quorum must acknowledge.
    round: Round,
    index: Index,
}

impl Leader {
    /// Queues a read. A new leader's commit index may be stale, so `term_start` is a lower bound.
    pub(crate) fn read(&mut self, local: &Local, reader: Reader) {
        let index = local.log.committed.max(self.term_start);
        // Only a round that starts after the read arrived proves that no newer leader had been
        // elected by then (6.4).
        let round = self.round.next();
        self.reads.push_back(Read { reader, round, index });
    }

    /// Handles a follower's batch. The request proves that the follower was in this term after its
    /// reads arrived, as its reply to a round would. So if the two are a quorum, no round is needed.
    pub(super) fn handle_read_index(&mut self, local: &mut Local, from: NodeId, batch: u64) {
        let is_quorum = local.membership().has_quorum(|id| id == local.id() || id == from);
        if !is_quorum || local.log.committed < self.term_start {
            return self.read(local, Reader::Follower { from, batch });
        }
        let index = local.log.committed;
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.commit_sent < index) {
            // The reads wait for the commit index, so nothing must delay it.
            peer.commit_sent_at = Instant(0);
            peer.awaited = peer.awaited.max(index);
        }
        local.send(from, Message::ReadIndexReply { batch, index: Some(index) });
    }

    pub(super) fn needs_round(&self) -> bool {
        self.reads.back().is_some_and(|read| read.round > self.round)
    }

    pub(super) fn begin_round(&mut self, local: &mut Local) {
        self.round = self.round.next();
        self.lease.round_began(self.round, local);
        // A sole voter confirms its own round.
        self.confirm_reads(local);
    }

    /// Releases the reads whose round a quorum has acknowledged. Waits until `term_start` is
    /// committed, because until then the entry at the read index could still be truncated.
    pub(super) fn confirm_reads(&mut self, local: &mut Local) {
        if self.reads.is_empty() || local.log.committed < self.term_start {
            return;
        }
        let answered = self.reached(local, self.round, |peer| peer.round_acked).unwrap_or_default();
        let confirmed = self.reads.partition_point(|read| read.round <= answered);
        for Read { reader, index, .. } in self.reads.drain(..confirmed) {
            match reader {
                Reader::Local(token) => local.apply.read_at(index, token),
                Reader::Leadership(token) => local.respond(token, Ok(())),
                Reader::Follower { from, batch } => {
                    let reply = Message::ReadIndexReply { batch, index: Some(index) };
                    local.send(from, reply);
                }
            }
        }
    }

    /// Bounds the batches of each follower. The oldest ones stay, because they are confirmed next, and
    /// so does the newest, because the reply to it serves the dropped ones too.
    pub(super) fn limit_batches(&mut self) {
        let mut totals = BTreeMap::new();
        for read in &self.reads {
            if let Reader::Follower { from, .. } = read.reader {
                *totals.entry(from).or_insert(0) += 1;
            }
        }
        let mut counts = BTreeMap::new();
        self.reads.retain(|read| {
            let Reader::Follower { from, .. } = read.reader else { return true };
            let count = counts.entry(from).or_insert(0);
            *count += 1;
            *count <= BATCHES_MAX || totals.get(&from) == Some(count)
        });
    }
}
