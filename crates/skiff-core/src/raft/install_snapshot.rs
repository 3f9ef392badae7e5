//! The receiver's side of InstallSnapshot (dissertation 5.1).
//!
//! If the log contains the snapshot's last entry, the log is kept: by Log Matching it agrees with
//! the snapshot. Otherwise the snapshot replaces the whole log. No committed entry is lost, because
//! the snapshot is committed, so entries that follow a conflict with it cannot be.

use alloc::vec::Vec;

use crate::{
    error::Reject,
    membership_history::MembershipHistory,
    output::Event,
    raft::{Raft, compaction::SnapshotPoint},
    role::Role,
    types::{Index, LogTime, Position},
};

impl Raft {
    /// Handles a snapshot from another node, which is already durable and verified.
    pub(crate) fn snapshot_received(&mut self, point: SnapshotPoint, time: LogTime) {
        let position = point.position;
        let local = &self.local;
        let is_old = position.index <= local.snapshot.index.max(local.log.base.index);
        // A leader already has every committed entry. A snapshot from a future term is invalid.
        if is_old || self.is_leader() || position.term > local.hard.term {
            return;
        }
        if local.log.conflicts_with_committed(position) {
            let leader = self.leader().unwrap_or_default();
            return self.stop(local.committed_conflict(leader, position.index));
        }
        // By Log Matching, the same index and term imply the same prefix. Otherwise the log is
        // behind the snapshot or conflicts with it, and is discarded (5.1).
        if local.log.term_at(position.index) == Some(position.term) {
            // No restore is needed: the state machine catches up by applying the log.
            self.local.snapshot = position;
            self.local.log.commit(position.index);
            self.verify_to(position.index);
            return self.compact();
        }
        self.install(point, time);
    }

    /// Replaces the log with the snapshot, and schedules a restore of the state machine.
    fn install(&mut self, point: SnapshotPoint, time: LogTime) {
        let SnapshotPoint { position, membership, terms } = point;
        if matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_)) {
            // Its vote requests described the log that is being discarded.
            self.step_down();
        }
        let local = &mut self.local;
        for (index, token) in local.apply.take_proposals(Index::ZERO, local.log.last.index) {
            // These proposals are committed, but this node will never apply them itself.
            let position = local.log.position_at(index).unwrap_or_default();
            local.reject(token, Reject::ResponseLost { position });
        }
        local.snapshot = position;
        local.apply.begin_after(position);
        local.log.begin_after(position, time, &terms);
        local.members = MembershipHistory::new(position.index, membership, Vec::new());
        local.outbox.event(Event::SnapshotInstalled { position });
        self.verify_to(position.index);
    }

    /// Marks the log as matching the leader's up to `index`, which a snapshot proves committed.
    fn verify_to(&mut self, index: Index) {
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(index);
        }
    }

    pub(crate) fn snapshot_restored(&mut self, position: Position) {
        self.local.apply.restored(position);
        self.compact();
    }
}
