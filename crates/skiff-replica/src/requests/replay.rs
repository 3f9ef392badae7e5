//! Defers local reads and snapshots until a node has replayed its log, or caught up after joining.
//!
//! The commit index is not stored, so a restarted node applies its log only once a leader confirms
//! it. Until then its state machine may lack data that the node itself acknowledged. A node that
//! starts without data cannot know whether its cluster has any, until it hears from a leader.

use skiff_core::{Index, Position, Raft, Token};
use skiff_storage::Standing;

use super::{
    Requests,
    stage::{Operation, Stage},
};
use crate::{local::Local, peers::Links};

#[derive(Debug)]
pub(crate) struct Replay {
    /// The end of the log at start-up. For a node without its data: the term and the commit index
    /// of its first leader, once those are known.
    end: Option<Position>,
    /// Whether the node started with its data.
    is_restart: bool,
    waiting: Vec<Token>,
}

impl Replay {
    /// `None` for a node without a transport and a store, which can never have data to wait for.
    pub(crate) fn at_start(log_end: Position, local: &Local) -> Option<Self> {
        let is_restart = local.identity.standing == Standing::Member;
        let replay = Self { end: is_restart.then_some(log_end), is_restart, waiting: Vec::new() };
        (!local.settings.lone).then_some(replay)
    }

    pub(crate) fn end(&self) -> Option<Index> {
        self.end.map(|end| end.index)
    }

    /// Defers a request until the replay is complete.
    pub(crate) fn defer(&mut self, token: Token, operation: Operation, requests: &mut Requests) {
        // Expired requests would otherwise pile up during a long replay.
        if self.waiting.len() > 2 * requests.len() {
            self.waiting.retain(|token| requests.stage(*token).is_some());
        }
        self.waiting.push(token);
        requests.advance(token, Stage::Deferred(operation));
    }

    /// Whether the replay is complete. `stored` is the index that a durable state machine had at
    /// start-up.
    pub(crate) fn is_complete(
        &mut self,
        raft: &Raft,
        applied: Index,
        stored: Index,
        links: &Links,
    ) -> bool {
        if self.end.is_none() {
            let index =
                raft.leader().and_then(|id| links.hello_of(id)).map(|hello| hello.committed);
            let index = index.or_else(|| raft.is_leader().then(|| raft.last().index));
            self.end = index.map(|index| Position { term: raft.term(), index });
        }
        let Some(end) = self.end else { return false };
        let term = raft.term_at(applied);
        // An applied entry of a later term proves that no further entry of `end.term` is committed.
        if term > Some(end.term) {
            return true;
        }
        // A new leader's commit index can be far behind, until it commits an entry of its own term.
        applied.max(stored) >= end.index && (self.is_restart || term == Some(end.term))
    }

    pub(crate) fn into_waiting(self) -> Vec<Token> {
        self.waiting
    }
}
