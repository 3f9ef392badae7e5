//! Resolves the commit status of an entry whose request ended with an unknown outcome.

use crate::{
    raft::Raft,
    types::{Index, Position},
};

/// The commit status of an entry, as known to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommitStatus {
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
    pub fn commit_status(&self, position: Position) -> CommitStatus {
        let Position { term, index } = position;
        let log = &self.local.log;
        if index == Index::ZERO {
            return CommitStatus::Never; // Index zero never holds an entry.
        }
        if index > log.committed {
            // Terms never decrease along a log, so a committed entry of a later term rules this one
            // out. A later current term does not: its leader may still commit the entry.
            let newest = log.term_at(log.committed);
            return if newest > Some(term) { CommitStatus::Never } else { CommitStatus::Undecided };
        }
        match log.historic_term_at(index) {
            Some(found) if found == term => CommitStatus::Applied,
            Some(_) => CommitStatus::Never,
            None => CommitStatus::Forgotten,
        }
    }
}
