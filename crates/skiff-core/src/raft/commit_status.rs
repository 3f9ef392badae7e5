//! Resolves the commit status of an entry whose request ended with an unknown outcome.

use crate::{
    mutants::{Mutant, planted},
    raft::Raft,
    types::{Index, Position},
};

/// The commit status of an entry, as known to one node.
#[doc(alias = "commit status")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fate {
    /// The entry is committed. It has been applied or soon will be.
    Applied,
    /// The entry is not committed and never will be.
    Never,
    /// This node does not know yet.
    Undecided,
    /// The entry was compacted so long ago that its term is no longer known.
    Forgotten,
}

impl Raft {
    /// Returns the commit status of the entry at `position`. A committed entry of a later term at
    /// or before its index proves that no future leader has it (dissertation 3.5, 3.6.3). The
    /// status is therefore decided at the latest when the next leader commits its first entry.
    #[must_use]
    pub fn fate(&self, position: Position) -> Fate {
        let Position { term, index } = position;
        let log = &self.local.log;
        if index == Index::ZERO {
            return Fate::Never; // Index zero never holds an entry.
        }
        if index > log.committed {
            let by_term = planted(Mutant::NeverByTerm).then_some(self.local.hard.term);
            let newest = by_term.or_else(|| log.term_at(log.committed));
            return if newest > Some(term) { Fate::Never } else { Fate::Undecided };
        }
        match log.historic_term_at(index) {
            Some(found) if found == term || planted(Mutant::AppliedByIndex) => Fate::Applied,
            Some(_) => Fate::Never,
            None => Fate::Forgotten,
        }
    }
}
