//! What a replica needs from the core to save its state when its stored data is corrupt.

use crate::{
    membership::Membership,
    raft::{Raft, compaction::SnapshotPoint},
    types::Index,
};

impl Raft {
    /// Stops all compaction, or catches up on it. A snapshot from the leader still replaces the log.
    pub fn pause_compaction(&mut self, is_paused: bool) {
        let resumes = self.local.is_compaction_paused && !is_paused;
        self.local.is_compaction_paused = is_paused;
        if resumes && self.stopped.is_none() {
            self.compact();
        }
    }

    /// Whether compaction is [paused](Self::pause_compaction).
    #[must_use]
    pub const fn is_compaction_paused(&self) -> bool {
        self.local.is_compaction_paused
    }

    /// Compacts the log up to this unreadable entry as soon as a snapshot covers it, whatever the
    /// trailing window or a peer would retain. A [hold](Self::hold_log) still limits the compaction.
    pub fn compact_corrupt(&mut self, through: Option<Index>) {
        self.local.corrupt_through = through.unwrap_or(Index::ZERO);
        if through.is_some() && self.stopped.is_none() {
            self.compact();
        }
    }

    /// The index to which the log would be [compacted](Self::compact_corrupt) now, if a hold did not
    /// keep its first entry.
    #[must_use]
    pub fn held_corruption(&self) -> Option<Index> {
        let local = &self.local;
        let base = local.log.base.index;
        let through = local.corrupt_through.min(local.covered());
        let is_held = local.hold.is_some_and(|hold| hold <= base);
        let may_compact = !local.is_compaction_paused && self.stopped.is_none();
        (through > base && is_held && may_compact).then_some(through)
    }

    /// Moves the hold to `index`, and compacts the log at once.
    pub fn release_log(&mut self, index: Index) {
        self.hold_log(Some(index));
        if self.stopped.is_none() {
            self.compact();
        }
    }

    /// Like [`snapshot_point`](Self::snapshot_point), for a state machine that was given the
    /// entries up to `index`, and will get no more.
    #[must_use]
    pub fn snapshot_point_at(&self, index: Index) -> Option<SnapshotPoint> {
        let local = &self.local;
        if index < local.snapshot.index || local.apply.restore.is_some() {
            return None;
        }
        Some(SnapshotPoint {
            position: local.log.position_at(index)?,
            membership: Membership::clone(&local.members.at(index).1),
            terms: local.log.terms_to(index),
        })
    }
}
