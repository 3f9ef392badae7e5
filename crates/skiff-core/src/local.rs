//! What a node has whatever its role: its log and state, the lanes, its clock and its dice.

use alloc::sync::Arc;

use crate::{
    apply::ApplyQueue,
    config::{Config, Options},
    entry::{Entry, Payload},
    error::Fatal,
    loads::Loads,
    log::Log,
    membership::Membership,
    membership_history::MembershipHistory,
    mutants::{Mutant, planted},
    outbox::Outbox,
    output::Event,
    persist::Disk,
    rng::Rng,
    transfer::Transfer,
    types::{HardState, Index, Instant, LogTime, NodeId, Position},
};

/// After so many failed rounds the election timeout no longer doubles.
pub(crate) const DOUBLINGS_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) config: Config,
    pub(crate) now: Instant,
    pub(crate) hard: HardState,
    pub(crate) log: Log,
    pub(crate) members: MembershipHistory,
    /// The newest snapshot that is durable here.
    pub(crate) snapshot: Position,
    pub(crate) disk: Disk,
    pub(crate) apply: ApplyQueue,
    pub(crate) loads: Loads,
    pub(crate) outbox: Outbox,
    pub(crate) rng: Rng,
    /// When to campaign; `None` for a leader, and while a vote is on its way to the disk.
    pub(crate) election_deadline: Option<Instant>,
    /// Elections this node has lost in a row.
    pub(crate) failed_elections: u32,
    /// Leadership that was on its way to another when this node left its office.
    pub(crate) pending_transfer: Option<Transfer>,
    /// This node is a member no longer, and that is committed.
    pub(crate) removed: bool,
    /// The log would have been compacted up to here, but for what others need; zero if it was.
    pub(crate) deferred_compaction: Index,
}

impl Local {
    pub(crate) const fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) fn membership(&self) -> &Arc<Membership> {
        &self.members.latest().1
    }

    /// Starts the election timer anew, with fresh jitter. After lost elections the range is wider
    /// (up to eight times), so that slow disks and slow networks elect too. With
    /// [`Options::foreign`] the range is exactly the configured one, as the 2014 API promises.
    pub(crate) fn restart_election_timer(&mut self) {
        let (min, max) = self.election_timeout_range();
        self.election_deadline = Some(self.now.after(self.rng.between(min, max)));
    }

    fn election_timeout_range(&self) -> (u64, u64) {
        if self.config.options == Options::foreign() {
            return (self.config.min_election_timeout, self.config.max_election_timeout);
        }
        let doublings = if planted(Mutant::NoBackOff) { 0 } else { DOUBLINGS_MAX };
        let factor = 1 << self.failed_elections.min(doublings);
        let Config { min_election_timeout: min, heartbeat_interval, .. } = self.config;
        // Two nodes that always waited for the same time could split the votes for ever.
        let max = self.config.max_election_timeout.max(min.saturating_add(heartbeat_interval));
        (min.saturating_mul(factor), max.saturating_mul(factor))
    }

    /// Whether this node may try to become leader: it is a voter, or it is outside of a membership
    /// that is not committed yet (dissertation 4.2.2); its disk answers; and there is a term left.
    pub(crate) fn may_campaign(&self) -> bool {
        let (index, membership) = self.members.latest();
        // One that never was a member, as far as it knows, is one to be, or was one and missed it.
        let outside = !membership.contains(self.id())
            && !membership.voters.is_empty()
            && *index > self.log.committed
            && self.members.ever_contained(self.id());
        (membership.is_voter(self.id()) || outside)
            && !self.removed
            && self.hard.term.next() > self.hard.term
            && !self.is_disk_stuck()
    }

    /// Appends an entry of this node's own making, as leader.
    pub(crate) fn append_own(&mut self, payload: Payload, time: LogTime) -> Index {
        let (term, index) = (self.hard.term, self.log.last.index.next());
        self.append(Entry { term, index, time: time.max(self.log.last_time), payload });
        index
    }

    /// Appends an entry, and follows the membership in it from now on.
    pub(crate) fn append(&mut self, entry: Entry) {
        if let Payload::Membership(membership) = &entry.payload
            && !self.config.options.fixed_membership
        {
            self.members.append(entry.index, Membership::clone(membership));
        }
        self.log.append(entry);
    }

    /// Cuts the log from `from` on, and the memberships with it.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.log.truncate(from);
        if !planted(Mutant::CutKeepsMembers) {
            self.members.truncate(from);
        }
    }

    /// Where the membership stands that is without `node`, if that is committed.
    pub(crate) fn removal_index(&self, node: NodeId) -> Option<Index> {
        let (index, membership) = self.members.latest();
        let is_removed = *index <= self.log.committed && !membership.contains(node);
        (is_removed && !self.config.options.fixed_membership).then_some(*index)
    }

    /// `leader` wants something else at this index, where everything is committed.
    pub(crate) const fn committed_conflict(&self, leader: NodeId, index: Index) -> Fatal {
        let (term, committed) = (self.hard.term, self.log.committed);
        Fatal::CommittedConflict { leader, term, index, committed }
    }

    /// Compacts the log behind the newest snapshot, but for a trailing window, and never beyond
    /// `held`, nor beyond what the machine has applied, or has after a crash if it is durable by itself.
    pub(crate) fn compact(&mut self, limit: Index) {
        let window = self.log.window_start(self.config.keep_entries, self.config.keep_bytes);
        let applied = if planted(Mutant::CompactsUnapplied) {
            self.log.committed
        } else {
            self.apply.applied.min(self.snapshot.index)
        };
        let checkpoint = self.apply.checkpoint.filter(|_| !planted(Mutant::CompactsUnmarked));
        let applied = applied.min(checkpoint.unwrap_or(applied));
        let due = applied.min(self.log.durable).min(window);
        let to = due.min(limit);
        self.deferred_compaction = if to < due { due } else { Index::ZERO };
        if to <= self.log.base.index || planted(Mutant::KeepsTheLog) {
            return;
        }
        self.log.compact(to);
        self.members.compact(to);
        self.outbox.event(Event::LogCompacted { base: self.log.base });
    }
}
