//! Each member votes once per term, across restarts, as seen in its messages (dissertation 3.4). A
//! leader has the votes of a quorum, and of both configurations during joint consensus (4.3).

use std::collections::BTreeMap;

use skiff_replica::{
    Term,
    core::{NodeId, Raft},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct OneVote {
    votes: BTreeMap<(NodeId, Term), NodeId>,
}

impl OneVote {
    /// `voter` sends a vote for `candidate`.
    pub(crate) fn votes(&mut self, voter: NodeId, term: Term, candidate: NodeId) -> Verdict {
        let given = *self.votes.entry((voter, term)).or_insert(candidate);
        must(given == candidate, || {
            format!("{voter} voted for both {given} and {candidate} in term {term}")
        })
    }

    /// Checks that a new leader has the votes of a quorum.
    pub(crate) fn elected(&self, raft: &Raft) -> Verdict {
        let me = raft.id();
        let term = raft.term();
        let members = raft.membership();
        // A sole voter sends no vote request, so the leader's own vote may never have been seen.
        let is_for_it = |id| id == me || self.votes.get(&(id, term)) == Some(&me);
        must(members.has_quorum(is_for_it), || {
            let halves = [&members.voters, &members.outgoing];
            let votes = halves.map(|half| half.iter().filter(|id| is_for_it(**id)).count());
            format!(
                "{me} leads term {term} without a quorum: {votes:?} votes of {:?} (incoming, \
                 outgoing)",
                halves.map(|it| it.len())
            )
        })
    }
}
