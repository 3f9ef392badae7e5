//! State shared by all roles: hard state, log, membership, output queues, clock and RNG.

use alloc::{collections::BTreeSet, sync::Arc};

use crate::{
    apply::ApplyQueue,
    config::{Config, Options},
    entry::{Entry, Payload, Secret},
    error::Fatal,
    lease::Leasing,
    loads::Loads,
    log::Log,
    membership::Membership,
    membership_history::MembershipHistory,
    outbox::Outbox,
    output::Event,
    persist::Disk,
    rng::Rng,
    transfer::Transfer,
    types::{HardState, Index, Instant, LogTime, NodeId, Position},
};

/// The election timeout stops doubling after this many failed elections.
pub(crate) const DOUBLINGS_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) config: Config,
    pub(crate) now: Instant,
    pub(crate) hard: HardState,
    pub(crate) log: Log,
    pub(crate) members: MembershipHistory,
    /// The latest durable snapshot.
    pub(crate) snapshot: Position,
    pub(crate) disk: Disk,
    pub(crate) apply: ApplyQueue,
    pub(crate) loads: Loads,
    pub(crate) outbox: Outbox,
    pub(crate) rng: Rng,
    /// `None` on a leader, and while a granted vote is being persisted.
    pub(crate) election_deadline: Option<Instant>,
    /// The backoff of the election timeout. Each failed election adds one, and a leader resets it.
    pub(crate) timeout_doublings: u32,
    /// A transfer that was still in progress when this node stepped down.
    pub(crate) pending_transfer: Option<Transfer>,
    /// Whether this node's removal is known to be committed.
    pub(crate) removed: bool,
    /// See [`Raft::pause_compaction`](crate::Raft::pause_compaction).
    pub(crate) is_compaction_paused: bool,
    /// See [`Raft::compact_corrupt`](crate::Raft::compact_corrupt); zero if no entry is corrupt.
    pub(crate) corrupt_through: Index,
    /// The compaction index that retention for other members is blocking; zero if none.
    pub(crate) deferred_compaction: Index,
    /// See [`Raft::hold_log`](crate::Raft::hold_log).
    pub(crate) hold: Option<Index>,
    /// The hold that limited the last compaction, if it did.
    pub(crate) blocking_hold: Option<Index>,
    /// See [`Raft::set_commit_interval`](crate::Raft::set_commit_interval).
    pub(crate) commit_interval: u64,
    /// See [`Raft::set_piggybacking`](crate::Raft::set_piggybacking).
    pub(crate) piggybacks: bool,
    /// See [`Raft::set_failover_rank`](crate::Raft::set_failover_rank).
    pub(crate) failover_rank: Option<u64>,
    /// See [`Raft::set_log_time`](crate::Raft::set_log_time).
    pub(crate) log_time: LogTime,
    /// Present if leases are enabled.
    pub(crate) leasing: Option<Leasing>,
    /// See [`Raft::enable_nominations`](crate::Raft::enable_nominations).
    pub(crate) awaits_nominee: bool,
    /// The only learners that a leader may promote; `None` for any.
    pub(crate) promotable: Option<BTreeSet<NodeId>>,
    /// See [`Raft::restrict_replacements`](crate::Raft::restrict_replacements).
    pub(crate) may_replace: Option<BTreeSet<NodeId>>,
    /// See [`Raft::defer_own_replacement`](crate::Raft::defer_own_replacement).
    pub(crate) defers_own_replacement: bool,
    /// See [`Raft::set_secret`](crate::Raft::set_secret).
    pub(crate) secret: Option<OwnSecret>,
}

/// This node's secret, and the feature level from which the log may contain it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnSecret {
    pub(crate) secret: Secret,
    pub(crate) level: u32,
}

impl Local {
    pub(crate) const fn id(&self) -> NodeId {
        self.config.id
    }

    /// The entry with this node's secret, if the feature level in use permits it.
    pub(crate) fn secret_entry(&self) -> Option<Payload> {
        let own = self.secret.filter(|own| self.membership().level >= own.level)?;
        Some(Payload::Secret(own.secret))
    }

    pub(crate) fn membership(&self) -> &Arc<Membership> {
        &self.members.latest().1
    }

    /// Draws a new random election deadline. Failed elections widen the range up to eight times, so
    /// that elections succeed on slow disks and networks. With [`Options::foreign`] the range is
    /// exactly the configured one, as the 2014 API promises.
    pub(crate) fn restart_election_timer(&mut self) {
        let (min, max) = self.election_timeout_range();
        self.election_deadline = Some(self.now.after(self.rng.between(min, max)));
    }

    /// Backs off until an election can span a long round trip. The target of a transfer has only one
    /// attempt. If that fails, the other voters campaign after their usual timeouts.
    pub(crate) fn allow_for_distance(&mut self) {
        const ROUND_TRIP_MAX: u64 = 500_000_000;
        while self.timeout_doublings < DOUBLINGS_MAX
            && self.election_timeout_range().0 < ROUND_TRIP_MAX
        {
            self.timeout_doublings += 1;
        }
    }

    pub(crate) fn election_timeout_range(&self) -> (u64, u64) {
        if self.config.options == Options::foreign() {
            return (self.config.min_election_timeout, self.config.max_election_timeout);
        }
        let factor = 1 << self.timeout_doublings.min(DOUBLINGS_MAX);
        let Config { min_election_timeout: min, heartbeat_interval, .. } = self.config;
        // Without jitter, two nodes could split the vote forever.
        let max = self.config.max_election_timeout.max(min.saturating_add(heartbeat_interval));
        (min.saturating_mul(factor), max.saturating_mul(factor))
    }

    /// Whether this node may start an election: it is a voter or its removal or demotion is still
    /// uncommitted (dissertation 4.2.2), its disk is working, and its term can be incremented.
    pub(crate) fn may_campaign(&self) -> bool {
        let (index, membership) = self.members.latest();
        // A node that no known membership includes is joining, or missed its time as a member.
        let outside = !membership.contains(self.id())
            && !membership.voters.is_empty()
            && *index > self.log.committed
            && self.members.ever_contained(self.id());
        let demoted = membership.learners.contains(&self.id())
            && *index > self.log.committed
            && self.members.at(index.prev()).1.is_voter(self.id());
        (membership.is_voter(self.id()) || outside || demoted)
            && !self.removed
            && self.hard.term.next() > self.hard.term
            && !self.is_disk_stuck()
    }

    /// The bytes that count against new proposals. A slow state machine causes backpressure just as
    /// slow replication does.
    pub(crate) fn backlog(&self) -> usize {
        self.log.uncommitted_bytes.max(self.apply.proposal_bytes)
    }

    /// Appends a new entry as leader.
    pub(crate) fn append_own(&mut self, payload: Payload, time: LogTime) -> Index {
        let term = self.hard.term;
        let index = self.log.last.index.next();
        self.append(Entry { term, index, time: time.max(self.log.last_time), payload });
        index
    }

    /// Appends an entry. A membership takes effect at once, before it is committed (4.1).
    pub(crate) fn append(&mut self, entry: Entry) {
        if let Payload::Membership(membership) = &entry.payload
            && !self.config.options.fixed_membership
        {
            self.members.append(entry.index, Membership::clone(membership));
        }
        self.log.append(entry);
    }

    /// Truncates the log from `from` on, and rolls back the memberships in those entries.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.log.truncate(from);
        self.members.truncate(from);
    }

    /// Returns the index of the latest membership if it is committed and excludes `node`.
    pub(crate) fn removal_index(&self, node: NodeId) -> Option<Index> {
        let (index, membership) = self.members.latest();
        let is_removed = *index <= self.log.committed && !membership.contains(node);
        (is_removed && !self.config.options.fixed_membership).then_some(*index)
    }

    pub(crate) const fn committed_conflict(&self, leader: NodeId, index: Index) -> Fatal {
        let term = self.hard.term;
        let committed = self.log.committed;
        Fatal::CommittedConflict { leader, term, index, committed }
    }

    /// The last entry that a restart does not need.
    pub(crate) fn covered(&self) -> Index {
        let applied = self.apply.applied.min(self.snapshot.index);
        let applied = applied.min(self.apply.checkpoint.unwrap_or(applied));
        applied.min(self.log.durable)
    }

    /// Compacts the log up to the latest snapshot, except for a trailing window. Never passes
    /// `limit`, the applied index, or the checkpoint of a durable state machine.
    pub(crate) fn compact(&mut self, limit: Index) {
        let window = self.log.window_start(self.config.keep_entries, self.config.keep_bytes);
        let covered = self.covered();
        let due = covered.min(window);
        // Also during a pause, or a hold that has since moved would still be reported as blocking.
        self.blocking_hold = self.hold.filter(|hold| *hold < due);
        if self.is_compaction_paused {
            return;
        }
        let due = self.blocking_hold.unwrap_or(due);
        // No window or peer has any use for a log that ends at an unreadable entry. A hold has.
        let corrupt = self.corrupt_through.min(covered);
        let corrupt = self.hold.map_or(corrupt, |hold| hold.min(corrupt));
        let to = due.min(limit).max(corrupt);
        self.deferred_compaction = if to < due { due } else { Index::ZERO };
        if to <= self.log.base.index {
            return;
        }
        self.log.compact(to);
        self.members.compact(to);
        self.outbox.event(Event::LogCompacted { base: self.log.base });
    }
}
