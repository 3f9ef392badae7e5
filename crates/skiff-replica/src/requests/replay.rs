//! Defers local reads and snapshots until a node has replayed its log, or caught up after joining.
//!
//! The commit index is not stored, so a restarted node applies its log only once a leader confirms
//! it. Until then its state machine may lack data that the node itself acknowledged. A node that
//! starts without data cannot know whether its cluster has any, until it hears from a leader.
//!
//! A graceful stop records the applied index. The next start applies the log up to there by itself.
//! The state is then as new as any that the node has served, so local reads need not wait for the rest.

use std::mem;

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
    /// The applied index at the graceful stop before this start.
    stopped_at: Option<Index>,
    /// Whether the node has applied that index again.
    is_readable: bool,
    /// Whether that record has advanced the commit index.
    has_committed_alone: bool,
    waiting: Vec<Token>,
}

impl Replay {
    /// `None` for a node without a transport and a store, which can never have data to wait for.
    pub(crate) fn at_start(log_end: Position, local: &Local) -> Option<Self> {
        let is_restart = local.identity.standing == Standing::Member;
        let replay = Self {
            end: is_restart.then_some(log_end),
            is_restart,
            stopped_at: None,
            is_readable: false,
            has_committed_alone: false,
            waiting: Vec::new(),
        };
        (!local.settings.lone).then_some(replay)
    }

    pub(crate) fn end(&self) -> Option<Index> {
        self.end.map(|end| end.index)
    }

    /// Lets the core apply the entries that the node had applied at a graceful stop.
    pub(crate) fn start(&mut self, raft: &mut Raft, local: &Local) {
        let committed = raft.committed();
        if let Some(position) = local.settings.stopped_at.filter(|_| self.is_restart)
            && raft.commit_applied(local.now, position)
        {
            self.stopped_at = Some(position.index);
            self.has_committed_alone = position.index > committed;
        }
    }

    /// Whether local reads may be served already.
    pub(crate) const fn is_readable(&self) -> bool {
        self.is_readable
    }

    /// Returns the deferred requests at the moment when local reads become possible. The caller
    /// defers the others again.
    pub(crate) fn release_reads(&mut self, applied: Index) -> Vec<Token> {
        if self.stopped_at.take_if(|index| *index <= applied).is_none() {
            return Vec::new();
        }
        self.is_readable = true;
        mem::take(&mut self.waiting)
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
        // The record of a stop serves only reads. The other users of a replay rely on a leader's word.
        if self.has_committed_alone && raft.leader().is_none() {
            return false;
        }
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
