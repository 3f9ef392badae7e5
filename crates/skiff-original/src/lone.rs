//! Tells apart clusters that began as lone nodes.
//!
//! A node without peers elects itself and commits alone. If several nodes do that before they join
//! each other, their logs hold different commands under the same index and term. Raft would take
//! those logs to match, and the 2014 protocol has no cluster ID that could show otherwise.
//!
//! So a node records each *lone term*: a term in which it has elected itself, and has appended
//! before any peers followed it. The term's first entry is saved with the node's ID, and every call
//! lists the lone terms of the caller's log. Followers adopt them with the entries. A cluster whose
//! nodes join in time has none, so neither its calls nor its saved entries change.
//!
//! For example, `a` and `b` have each committed entry 1 in term 1. A call of `a` lists term 1 with
//! the leader `a`. The log of `b` has that term from another leader, so `b` rejects the call.

use serde::{Deserialize, Serialize};
use skiff_core::{CommitStatus, Index, Position, Raft, Term};

/// Limits the size of the calls of a node that was often restarted alone.
const TERMS_MAX: usize = 32;

/// A term whose leader has committed entries without peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoneTerm {
    /// The term.
    pub term: u64,
    /// The index of the term's first entry.
    pub index: u64,
    /// The ID of the term's leader.
    pub leader: String,
}

impl LoneTerm {
    fn first_entry(&self) -> Position {
        Position::new(self.term, self.index)
    }
}

/// The first and the newest lone terms of a log, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoneTerms(Vec<LoneTerm>);

impl LoneTerms {
    /// Ignores a term that is already recorded.
    pub(crate) fn record(&mut self, lone: LoneTerm) {
        if let Err(place) = self.0.binary_search_by_key(&lone.term, |known| known.term) {
            self.0.insert(place, lone);
        }
        if self.0.len() > TERMS_MAX {
            self.0.remove(1);
        }
    }

    /// Records those of the leader's lone terms that this node's log has reached.
    pub(crate) fn adopt(&mut self, of_leader: Vec<LoneTerm>, raft: &Raft) {
        for lone in of_leader {
            if raft.term_at(Index(lone.index)) == Some(Term(lone.term)) {
                self.record(lone);
            }
        }
    }

    pub(crate) fn get(&self, term: Term) -> Option<&LoneTerm> {
        self.0.iter().find(|lone| lone.term == term.0)
    }

    pub(crate) fn to_vec(&self) -> Vec<LoneTerm> {
        self.0.clone()
    }

    /// An index that is committed, even if the node has lost its commit index in a restart.
    pub(crate) fn committed(&self) -> Index {
        self.0.last().map_or(Index::ZERO, |lone| Index(lone.index))
    }

    /// Whether the caller's log has an entry that was committed alone, and that this node's log can
    /// never have.
    pub(crate) fn contradict(&self, of_caller: &[LoneTerm], raft: &Raft) -> bool {
        of_caller.iter().any(|lone| match self.get(Term(lone.term)) {
            Some(own) => own != lone,
            None => raft.commit_status(lone.first_entry()) == CommitStatus::Never,
        })
    }
}
