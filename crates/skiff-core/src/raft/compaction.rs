//! Local snapshots and log compaction (dissertation 5.1). The core never sees snapshot data.

use alloc::vec::Vec;

use crate::{
    membership::Membership,
    raft::Raft,
    role::Role,
    types::{Index, Position, Term},
};

/// The metadata of a snapshot of all entries dispatched to the state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The last entry it covers.
    pub position: Position,
    /// The membership at that entry. A later membership might never be committed.
    pub membership: Membership,
    /// The first index of each known term up to that entry.
    pub terms: Vec<(Index, Term)>,
}

impl Raft {
    /// The position of the latest durable snapshot.
    #[must_use]
    pub const fn snapshot(&self) -> Position {
        self.local.snapshot
    }

    /// The metadata for a snapshot taken after all state machine outputs polled so far. It may
    /// equal that of the latest snapshot, whose file can then be replaced. `None` while a restore
    /// is pending or the state machine is behind the latest snapshot.
    #[must_use]
    pub fn snapshot_point(&self) -> Option<SnapshotPoint> {
        let (position, membership) = self.mark_point()?;
        if position.index < self.local.snapshot.index {
            return None;
        }
        Some(SnapshotPoint { position, membership, terms: self.local.log.terms_to(position.index) })
    }

    /// The position and membership for a checkpoint of a durable state machine, made after all
    /// state machine outputs polled so far. `None` while a restore is pending.
    #[doc(alias = "checkpoint")]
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

    /// Compacts the log up to the latest snapshot, without a trailing window.
    pub fn drop_trailing_window(&mut self) {
        if self.stopped.is_none() {
            let kept = core::mem::take(&mut self.local.config.keep_entries);
            self.compact();
            self.local.config.keep_entries = kept;
        }
    }

    /// The last index that the state machine's snapshot and checkpoint allow to compact.
    #[must_use]
    pub fn compactable(&self) -> Index {
        let local = &self.local;
        if local.is_compaction_paused {
            return local.log.base.index;
        }
        let applied = local.apply.applied.min(local.snapshot.index);
        let checkpoint = local.apply.checkpoint.unwrap_or(applied);
        applied.min(checkpoint).min(local.log.durable)
    }

    /// Keeps the entries after this index in every role, from the next compaction on.
    pub const fn hold_log(&mut self, after: Option<Index>) {
        self.local.hold = after;
    }

    /// The [hold](Self::hold_log) that limited the last compaction, if any.
    #[must_use]
    pub const fn blocking_hold(&self) -> Option<Index> {
        self.local.blocking_hold
    }

    /// Continues a compaction that a [hold](Self::hold_log) has limited, if the hold has changed.
    pub fn resume_compaction(&mut self) {
        let has_changed = |hold| self.local.hold != Some(hold);
        if self.stopped.is_none() && self.local.blocking_hold.is_some_and(has_changed) {
            self.compact();
        }
    }

    /// Ends the delay after failed snapshot transfers, because another attempt can now succeed.
    pub fn retry_snapshots(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            for peer in leader.peers.values_mut() {
                peer.snapshot.retry_at = None;
            }
        }
    }

    /// Commits the entries up to `index` without a leader. Call it only before the first input, and
    /// only for entries that this node applied in an earlier run.
    pub fn restore_commit_index(&mut self, index: Index) {
        self.local.log.commit(index);
    }

    /// Records a durable local snapshot and compacts the log.
    pub(crate) fn snapshot_taken(&mut self, position: Position) {
        let local = &mut self.local;
        // A snapshot that finishes late must not replace a newer one.
        let is_late = position.index <= local.snapshot.index;
        if is_late || position.index > local.apply.dispatched {
            return;
        }
        local.snapshot = position;
        self.compact();
    }

    /// Compacts the log, except for the entries that a leader retains for its peers.
    pub(crate) fn compact(&mut self) {
        let limit = match &self.role {
            Role::Leader(leader) => leader.compaction_limit(&self.local),
            _ => Index(u64::MAX),
        };
        self.local.compact(limit);
    }
}
