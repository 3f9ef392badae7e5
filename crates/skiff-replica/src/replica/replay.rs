//! Holds local reads and snapshots until a restarted node has replayed its log.
//!
//! The commit index is not stored, so a restarted node applies its log only once a leader confirms
//! it. Until then its state machine may lack data that the node itself acknowledged.

use std::mem;

use skiff_core::{Position, Term, Token};
use skiff_storage::{Identity, Standing};
use skiff_transport::Consistency;

use super::{Phase, Replica};
use crate::{
    calls::{Stage, Wanted},
    error::Refused,
    policy::Policy,
};

#[derive(Debug)]
pub(super) struct Replay {
    /// The end of the log at start-up. For a node without its data: the leader's commit index, once
    /// that is known.
    end: Option<Position>,
    waiting: Vec<Token>,
}

impl Replay {
    /// `None` for a node that may be part of a new cluster: it has no data to wait for.
    pub(super) fn at_start(
        identity: &Identity,
        policy: &Policy,
        log_end: Position,
    ) -> Option<Self> {
        let has_cluster = identity.standing != Standing::Fresh
            || identity.instance.is_some()
            || policy.forbid_bootstrap;
        let end = (identity.standing == Standing::Member).then_some(log_end);
        has_cluster.then_some(Self { end, waiting: Vec::new() })
    }
}

impl Replica {
    /// Whether the state machine may lack committed entries that the log held at start-up.
    #[must_use]
    pub const fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Whether a request would be answered from a state that is not replayed yet.
    pub(super) fn needs_replay(&self, wanted: &Wanted) -> bool {
        self.replay.is_some()
            && !self.is_mending()
            && self.lost.is_none()
            && match wanted {
                Wanted::Read(consistency) | Wanted::Query { consistency, .. } => {
                    *consistency == Consistency::Local
                }
                Wanted::Snapshot => !matches!(self.phase, Phase::Fresh),
                Wanted::Backup(copy) => copy.is_local(),
                _ => false,
            }
    }

    pub(super) fn await_replay(&mut self, token: Token, wanted: Wanted) {
        let Some(Replay { waiting, .. }) = &mut self.replay else { return };
        if matches!(self.phase, Phase::Out(..)) {
            return self.refuse(token, Refused::NotReplayed);
        }
        if waiting.len() > 2 * self.calls.len() {
            waiting.retain(|token| self.calls.stage(*token).is_some());
        }
        waiting.push(token);
        self.calls.advance(token, Stage::Held(wanted));
    }

    /// Ends the replay if it is complete, and resumes the requests that waited for it.
    pub(super) fn check_replay(&mut self) {
        let (Some(replay), Phase::Member(member)) = (&mut self.replay, &self.phase) else { return };
        if replay.end.is_none() {
            let leader = member.raft.leader().and_then(|id| self.links.peer(self.links.path(id)?));
            let index = leader.map(|leader| leader.hello.committed);
            let index = index.or_else(|| member.raft.is_leader().then(|| member.raft.last().index));
            replay.end = index.map(|index| Position { term: Term(u64::MAX), index });
        }
        let Some(end) = replay.end else { return };
        // An applied entry of a later term proves that the rest of the old log was not committed.
        let is_complete = member.applied.max(member.marks.stored()) >= end.index
            || member.raft.term_at(member.applied).is_some_and(|term| term > end.term);
        if !is_complete {
            return;
        }
        let waiting = mem::take(&mut replay.waiting);
        self.replay = None;
        for token in waiting {
            if let Some(Stage::Held(wanted)) = self.calls.stage(token) {
                self.dispatch(token, wanted.clone());
            }
        }
    }
}
