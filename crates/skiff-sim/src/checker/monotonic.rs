//! The term, commit index and applied index never decrease; for the term, this holds across
//! restarts. A node applies only entries that are committed and locally durable.

use skiff_replica::{Index, Term, core::Raft};

use crate::failure::{Verdict, must};

#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    term: Term,
    committed: Index,
    applied: Index,
}

#[derive(Debug, Default)]
pub(crate) struct Monotonic {
    observed: Vec<Observed>,
}

impl Monotonic {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { observed: vec![Observed::default(); nodes] }
    }

    pub(crate) fn observe(&mut self, node: usize, raft: &Raft) -> Verdict {
        let observed = &mut self.observed[node];
        let (term, committed) = (raft.term(), raft.committed());
        must(term >= observed.term, || {
            format!("the term decreased from {} to {term}", observed.term)
        })?;
        must(committed >= observed.committed, || {
            format!("the commit index decreased from {} to {committed}", observed.committed)
        })?;
        (observed.term, observed.committed) = (term, committed);
        Ok(())
    }

    /// An entry is passed to a state machine.
    pub(crate) fn applies(&mut self, node: usize, index: Index, raft: &Raft) -> Verdict {
        let observed = &mut self.observed[node];
        must(index > observed.applied, || {
            format!("entry {index} was applied after entry {}", observed.applied)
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
        observed.applied = index;
        Ok(())
    }

    /// A process has exited. Its commit and applied indexes are lost, but its durable term remains.
    pub(crate) fn ended(&mut self, node: usize, durable_term: Term) {
        self.observed[node] = Observed { term: durable_term, ..Observed::default() };
    }
}
