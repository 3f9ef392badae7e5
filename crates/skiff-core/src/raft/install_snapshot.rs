//! Snapshots (dissertation chapter 5): which one is the newest here, how far the log is compacted
//! behind it, and what becomes of one that came from another node. Their bytes never come here.

use alloc::vec::Vec;

use crate::{
    error::Reject,
    membership_history::MembershipHistory,
    mutants::{Mutant, planted},
    output::Event,
    raft::{Raft, compaction::SnapshotPoint},
    role::Role,
    types::{Index, LogTime, Position},
};

impl Raft {
    /// A snapshot from another node is durable here, and verified.
    pub(crate) fn snapshot_received(&mut self, point: SnapshotPoint, time: LogTime) {
        let position = point.position;
        let local = &self.local;
        let is_old = position.index <= local.snapshot.index.max(local.log.base.index);
        // A leader has all that is committed; and nobody has heard of a term that is to come.
        let is_old = is_old && !planted(Mutant::InstallsOlderSnapshot);
        if is_old || self.is_leader() || position.term > local.hard.term {
            return;
        }
        if local.log.conflicts_with_committed(position) {
            let leader = self.leader().unwrap_or_default();
            return self.stop(local.committed_conflict(leader, position.index));
        }
        let known = local.log.term_at(position.index);
        let keeps = known.is_some() && planted(Mutant::KeepsConflictingLog);
        if known == Some(position.term) || keeps {
            // The log holds all that the snapshot stands for: the machine gets there by itself.
            self.local.snapshot = position;
            self.local.log.commit(position.index);
            self.verify_to(position.index);
            return self.compact();
        }
        self.install(point, time);
    }

    /// The log begins after a snapshot from now on: nothing of it is known to follow.
    fn install(&mut self, point: SnapshotPoint, time: LogTime) {
        let SnapshotPoint { position, membership, terms } = point;
        if matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_)) {
            // It asked for votes with another log.
            self.step_down();
        }
        let terms = if planted(Mutant::ForgetsTermsOfSnapshot) { Vec::new() } else { terms };
        let local = &mut self.local;
        for (index, token) in local.apply.take_proposals(Index::ZERO, local.log.last.index) {
            // They were known to be committed, and the machine goes past them.
            let position = local.log.position_at(index).unwrap_or_default();
            local.reject(token, Reject::ResponseLost { position });
        }
        local.snapshot = position;
        local.apply.begin_after(position);
        if planted(Mutant::InstallKeepsLog) {
            local.log.commit(position.index);
        } else {
            local.log.begin_after(position, time, &terms);
        }
        if !planted(Mutant::ForgetsMembersOfSnapshot) {
            local.members = MembershipHistory::new(position.index, membership, Vec::new());
        }
        local.outbox.event(Event::SnapshotInstalled { position });
        self.verify_to(position.index);
    }

    /// What a snapshot stands for is committed, so it equals every leader's log.
    fn verify_to(&mut self, index: Index) {
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(index);
        }
    }

    /// The machine's state is that of a snapshot.
    pub(crate) fn snapshot_restored(&mut self, position: Position) {
        self.local.apply.restored(position);
        self.compact();
    }
}
