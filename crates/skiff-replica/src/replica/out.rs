//! A node that takes no part any more. Its core is gone, but others still hear it until it has written down why.

use skiff_core::{Index, Raft, Term};

use super::{Phase, Replica};
use crate::error::ReplicaError;

#[derive(Debug)]
pub(super) enum Out {
    /// It is a member no longer.
    Removed,
    /// Its data is an old copy: it ends with this once that is written down.
    OldCopy(ReplicaError),
    /// Its machine holds something else than the others: it ends with this once they can have heard what.
    Differs(ReplicaError),
}

/// How far a node's data reaches, as its hello says. Only what is durable: it is held against a later run that
/// knows less.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reach {
    pub(super) term: Term,
    pub(super) durable: Index,
    pub(super) committed: Index,
}

impl Reach {
    fn of(raft: &Raft) -> Self {
        let (term, durable) = (raft.durable_hard_state().term, raft.durable());
        Self { term, durable, committed: raft.committed().min(durable) }
    }
}

impl Replica {
    /// Takes no part from now on. It goes on saying how far it was: who says less is taken for an old copy.
    pub(super) fn go_out(&mut self, why: Out) {
        self.phase = Phase::Out(why, self.reach());
    }

    /// What this node is about to end with by itself. To be told to stop meanwhile must not hide it.
    pub(super) const fn ends_with(&self) -> Option<&ReplicaError> {
        match &self.phase {
            Phase::Out(Out::OldCopy(error) | Out::Differs(error), _) => Some(error),
            _ => None,
        }
    }

    pub(super) fn reach(&self) -> Reach {
        match &self.phase {
            Phase::Fresh => Reach::default(),
            Phase::Entering(entering) => entering.raft().map(Reach::of).unwrap_or_default(),
            Phase::Mending(mending) => mending.reach(),
            Phase::Member(member) => Reach::of(&member.raft),
            Phase::Out(_, reach) => *reach,
        }
    }
}
