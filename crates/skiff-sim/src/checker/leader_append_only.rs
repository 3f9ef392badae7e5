//! A leader only appends to its own log (dissertation 3.2).

use skiff_replica::{Position, Term, core::Raft};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct LeaderAppendOnly {
    /// For each node that is a leader: its term and its last observed log position.
    leading: Vec<Option<(Term, Position)>>,
}

impl LeaderAppendOnly {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { leading: vec![None; nodes] }
    }

    pub(crate) fn observe(&mut self, node: usize, raft: &Raft) -> Verdict {
        let now = raft.is_leader().then(|| (raft.term(), raft.last()));
        let before = std::mem::replace(&mut self.leading[node], now);
        match (before, now) {
            (Some((term, last)), Some((same, _))) if term == same => {
                must(raft.term_at(last.index) == Some(last.term), || {
                    format!("the leader of term {term} removed entry {last} from its own log")
                })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn ended(&mut self, node: usize) {
        self.leading[node] = None;
    }
}
