//! A voter does not campaign while its vote for another node is being written, which would discard
//! its reply. Only contact with the term's leader restarts its election timer that early.

use skiff_replica::{
    Term,
    core::{HardState, Raft, StateName},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct ElectionTimer {
    /// The last term in which the node knew a leader.
    led_in: Term,
}

impl ElectionTimer {
    /// Checks a node after an event. The state `Candidate` includes a pre-candidate, which still
    /// has the term in which it voted.
    pub(crate) fn observe(&mut self, raft: &Raft) -> Verdict {
        let id = raft.id();
        let term = raft.term();
        if raft.leader().is_some() {
            self.led_in = term;
        }
        if raft.state() != StateName::Candidate || self.led_in == term {
            return Ok(());
        }
        let vote = raft.status().vote.filter(|vote| *vote != id);
        must(vote.is_none() || raft.durable_hard_state() == HardState { term, vote }, || {
            format!("{id} campaigns while its vote in term {term} is being written")
        })
    }
}
