//! The entry committed or applied at an index is the same on every node and never changes. Nodes
//! apply entries in order, without gaps, and return the same responses (dissertation 3.2).

use skiff_replica::{Index, Position, Term};

use crate::failure::{Verdict, must};

/// The entry that is committed at an index.
#[derive(Clone, Copy, Debug)]
struct Decided {
    term: Term,
    /// The entry's hash, once it was seen in a log.
    entry: u64,
    /// The hash of the response of the first node that applied it.
    response: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct StateMachineSafety {
    /// By index.
    decided: Vec<Option<Decided>>,
    newest: Position,
    /// The next index that each node's current process must apply.
    next: Vec<Index>,
}

impl StateMachineSafety {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { next: vec![Index::ZERO; nodes], ..Self::default() }
    }

    /// The newest entry known to be committed.
    pub(crate) const fn newest(&self) -> Position {
        self.newest
    }

    /// Whether this entry is known to be committed.
    pub(crate) fn is_committed(&self, at: Position) -> bool {
        let offset = usize::try_from(at.index.0).unwrap_or(usize::MAX);
        let decided = self.decided.get(offset).and_then(Option::as_ref);
        decided.is_some_and(|decided| decided.term == at.term)
    }

    /// Whether no node has applied this entry so far.
    pub(crate) fn is_first(&self, index: Index) -> bool {
        let offset = usize::try_from(index.0).unwrap_or(usize::MAX);
        let decided = self.decided.get(offset).and_then(Option::as_ref);
        decided.is_some_and(|decided| decided.response.is_none())
    }

    /// A node considers this entry committed. Returns `true` if it is the first to do so.
    pub(crate) fn committed(&mut self, at: Position, entry: u64) -> Result<bool, String> {
        let offset = usize::try_from(at.index.0).unwrap_or(usize::MAX);
        if self.decided.len() <= offset {
            self.decided.resize(offset + 1, None);
        }
        match &self.decided[offset] {
            Some(decided) => {
                must(decided.term == at.term && decided.entry == entry, || {
                    format!(
                        "two different entries are committed at index {}: one of term {}, and {at}",
                        at.index, decided.term
                    )
                })?;
                Ok(false)
            }
            None => {
                self.decided[offset] = Some(Decided { term: at.term, entry, response: None });
                if at.index > self.newest.index {
                    self.newest = at;
                }
                Ok(true)
            }
        }
    }

    /// A state machine starts from its state at `index`.
    pub(crate) fn restored(&mut self, node: usize, index: Index) {
        self.next[node] = index.next();
    }

    /// A running state machine installs a snapshot that ends at `index`.
    pub(crate) fn installed(&mut self, node: usize, index: Index) -> Verdict {
        let next = self.next[node];
        must(index >= next.prev(), || {
            format!("a snapshot moved the state machine back to {index} when entry {next} was next")
        })?;
        self.restored(node, index);
        Ok(())
    }

    /// A state machine has applied this entry and returned `response`.
    pub(crate) fn applied(
        &mut self,
        node: usize,
        at: Position,
        entry: u64,
        response: Option<u64>,
    ) -> Verdict {
        let next = &mut self.next[node];
        must(at.index == *next, || {
            format!("entry {} was applied when entry {next} was next", at.index)
        })?;
        *next = next.next();
        let offset = usize::try_from(at.index.0).unwrap_or(usize::MAX);
        let Some(Some(decided)) = self.decided.get_mut(offset) else {
            return Err(format!("{at} was applied before it was committed"));
        };
        must(decided.term == at.term && decided.entry == entry, || {
            format!(
                "{at} was applied, but a different entry is committed at index {} (term {})",
                at.index, decided.term
            )
        })?;
        // An entry without a response records zero, so that `is_first` knows that it was applied.
        let first = *decided.response.get_or_insert_with(|| response.unwrap_or_default());
        must(first == response.unwrap_or_default(), || {
            format!("the command at index {} returned different responses on two nodes", at.index)
        })
    }
}
