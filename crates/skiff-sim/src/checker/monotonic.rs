//! The term, commit index and applied index never decrease; for the term, this holds across
//! restarts. A node applies only entries that are committed and locally durable.

use skiff_replica::{Index, Term, core::Raft};

use crate::failure::{Verdict, must};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Monotonic {
    term: Term,
    committed: Index,
    applied: Index,
}

impl Monotonic {
    /// A new process has lost the commit and applied indexes, but not the durable term.
    pub(crate) fn new(term: Term) -> Self {
        Self { term, ..Self::default() }
    }

    pub(crate) fn observe(&mut self, raft: &Raft) -> Verdict {
        let term = raft.term();
        let committed = raft.committed();
        must(term >= self.term, || format!("the term decreased from {} to {term}", self.term))?;
        must(committed >= self.committed, || {
            format!("the commit index decreased from {} to {committed}", self.committed)
        })?;
        self.term = term;
        self.committed = committed;
        Ok(())
    }

    /// An entry is passed to a state machine.
    pub(crate) fn applies(&mut self, index: Index, raft: &Raft) -> Verdict {
        must(index > self.applied, || {
            format!("entry {index} was applied after entry {}", self.applied)
        })?;
        must(index <= raft.committed(), || {
            format!("entry {index} was applied, but the commit index is {}", raft.committed())
        })?;
        must(index <= raft.durable(), || {
            format!(
                "entry {index} was applied, but the local log is durable only up to {}",
                raft.durable()
            )
        })?;
        self.applied = index;
        Ok(())
    }
}
