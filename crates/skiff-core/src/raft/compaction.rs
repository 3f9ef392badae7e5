//! Local snapshots and log compaction (dissertation 5.1). The core never sees snapshot data.

use alloc::vec::Vec;

use crate::{
    membership::Membership,
    mutants::{Mutant, planted},
    raft::Raft,
    role::Role,
    types::{Index, Position, Term},
};

/// What a snapshot that is taken now stands for: all that the machine was handed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The last entry it covers.
    pub position: Position,
    /// The members in force at that entry. Those of a later entry may never be committed.
    pub membership: Membership,
    /// The terms of the log up to that entry with the index of their first entry, as far as they
    /// are remembered.
    pub terms: Vec<(Index, Term)>,
}

impl Raft {
    /// The newest snapshot that is durable here.
    #[must_use]
    pub const fn snapshot(&self) -> Position {
        self.local.snapshot
    }

    /// What a snapshot would stand for that is taken after all work that was polled for the state
    /// machine so far: perhaps no more than the newest does, whose file it can replace. `None` while the machine is
    /// about to be given another state.
    #[must_use]
    pub fn snapshot_point(&self) -> Option<SnapshotPoint> {
        let (position, mut membership) = self.mark_point()?;
        if position.index < self.local.snapshot.index {
            return None;
        }
        if planted(Mutant::SnapshotHoldsNewestMembers) {
            membership = Membership::clone(self.membership());
        }
        Some(SnapshotPoint { position, membership, terms: self.local.log.terms_to(position.index) })
    }

    /// Where a state machine stands that is durable by itself, after all work that was polled for it so
    /// far, with the members in force there. `None` while it is about to be given another state.
    #[must_use]
    pub fn mark_point(&self) -> Option<(Position, Membership)> {
        let local = &self.local;
        let position = local.log.position_at(local.apply.dispatched)?;
        let membership = Membership::clone(&local.members.at(position.index).1);
        local.apply.restore.is_none().then_some((position, membership))
    }

    /// Stops retaining all but the last `bytes` of the log for slow members, which then need a
    /// newer snapshot. Returns the last index that is not retained.
    pub fn limit_retained_log(&mut self, bytes: usize) -> Index {
        let released = self.local.log.window_start(u64::MAX, bytes);
        if let Role::Leader(leader) = &mut self.role {
            leader.released = released;
        }
        released
    }

    /// Changes [`Config::keep_entries`](crate::Config::keep_entries), from the next compaction on.
    pub const fn set_keep_entries(&mut self, entries: u64) {
        self.local.config.keep_entries = entries;
    }

    /// A snapshot of the machine here is durable.
    pub(crate) fn snapshot_taken(&mut self, position: Position) {
        let local = &mut self.local;
        // One that comes late never replaces a newer one.
        let is_late =
            position.index <= local.snapshot.index && !planted(Mutant::LateSnapshotCounts);
        if is_late || position.index > local.apply.dispatched {
            return;
        }
        local.snapshot = position;
        self.compact();
    }

    /// Gives up as much of the log as the newest snapshot stands for, but for what others will want.
    pub(crate) fn compact(&mut self) {
        let limit = match &self.role {
            Role::Leader(leader) => leader.compaction_limit(&self.local),
            _ => Index(u64::MAX),
        };
        self.local.compact(limit);
    }
}
