//! The data that a member finds in its store at start-up.

use skiff_core::{Index, NodeId, Position, Raft, Term};
use skiff_storage::{Recovered, SnapshotInfo};
use skiff_transport::Genesis;

use crate::machine::Opened;

#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) log: Recovered,
    /// The newest intact snapshot.
    pub(crate) snapshot: SnapshotInfo,
    pub(crate) genesis: Genesis,
    pub(crate) machine: Opened,
}

impl Stored {
    /// Whether the snapshot is a stub, and the state machine lacks the state that it stands for.
    pub(crate) fn lacks_state(&self, node: NodeId) -> bool {
        // An intact log brings an older checkpoint up to date.
        let is_intact = self.log.holes.is_empty() && self.log_follows_snapshot();
        let needed = if is_intact { self.log.base } else { self.snapshot.meta.position };
        let has_state = matches!(&self.machine, Opened::At { mark, .. }
            if mark.node == node && mark.position.index >= needed.index);
        self.snapshot.meta.is_stub() && !has_state
    }

    /// Whether the log contains the snapshot's last entry or starts after it. Before a gap this is
    /// unknown until the repair, since the lost entries may have replaced earlier ones; but no
    /// entry there has a later term than the last lost one.
    pub(crate) fn log_follows_snapshot(&self) -> bool {
        let Position { index, term } = self.snapshot.meta.position;
        match self.log.holes.last() {
            Some(gap) if index < gap.last.index => term <= gap.last.term,
            _ => self.log.term_at(index) == Some(term),
        }
    }
}

/// The progress that a node reports in its hello. Peers use it to detect a restart with less
/// data, so it includes only durable state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Durable {
    pub(crate) term: Term,
    pub(crate) last: Index,
    pub(crate) committed: Index,
}

impl Durable {
    pub(crate) fn of(raft: &Raft) -> Self {
        let term = raft.durable_hard_state().term;
        let last = raft.durable();
        Self { term, last, committed: raft.committed().min(last) }
    }
}
