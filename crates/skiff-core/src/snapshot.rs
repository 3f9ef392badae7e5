//! Snapshots (dissertation chapter 5): which one is the newest here, how far the log is compacted
//! behind it, and what becomes of one that came from another node. Their bytes never come here.

use alloc::vec::Vec;

use crate::{
    error::Reject,
    local::Local,
    membership::Membership,
    membership_history::MembershipHistory,
    mutants::{Mutant, planted},
    output::Event,
    raft::Raft,
    role::Role,
    types::{Index, LogTime, Position, Term},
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
        let position = local.log.position_at(local.machine.handed)?;
        let membership = Membership::clone(&local.members.at(position.index).1);
        local.machine.restore.is_none().then_some((position, membership))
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
        if is_late || position.index > local.machine.handed {
            return;
        }
        local.snapshot = position;
        self.compact();
    }

    /// Gives up as much of the log as the newest snapshot stands for, but for what others will want.
    pub(crate) fn compact(&mut self) {
        let held = match &self.role {
            Role::Leader(leader) => leader.holds(&self.local),
            _ => Index(u64::MAX),
        };
        self.local.compact(held);
    }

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
        for (index, token) in local.machine.take_proposals(Index::ZERO, local.log.last.index) {
            // They were known to be committed, and the machine goes past them.
            let position = local.log.position_at(index).unwrap_or_default();
            local.reject(token, Reject::ResponseLost { position });
        }
        local.snapshot = position;
        local.machine.begin_after(position);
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
        self.local.machine.restored(position);
        self.compact();
    }
}

impl Local {
    /// Compacts the log behind the newest snapshot, but for a trailing window, and never beyond
    /// `held`, nor beyond what the machine has applied, or has after a crash if it is durable by itself.
    pub(crate) fn compact(&mut self, held: Index) {
        let window = self.log.window_start(self.config.keep_entries, self.config.keep_bytes);
        let applied = if planted(Mutant::CompactsUnapplied) {
            self.log.committed
        } else {
            self.machine.applied.min(self.snapshot.index)
        };
        let marked = self.machine.marked.filter(|_| !planted(Mutant::CompactsUnmarked));
        let applied = applied.min(marked.unwrap_or(applied));
        let due = applied.min(self.log.durable).min(window);
        let to = due.min(held);
        self.withheld = if to < due { due } else { Index::ZERO };
        if to <= self.log.base.index || planted(Mutant::KeepsTheLog) {
            return;
        }
        self.log.compact(to);
        self.members.compact(to);
        self.outbox.event(Event::LogCompacted { base: self.log.base });
    }
}
