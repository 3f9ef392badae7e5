//! The leader role (dissertation 3.5): proposals, heartbeats, check-quorum and stepping down.

mod commit;
mod disk_speed;
mod lease;
pub(crate) mod losses;
pub(crate) mod membership_change;
mod piggyback;
mod read_index;
mod replication;
mod send_snapshot;
mod transfer;
pub(crate) mod unawaited;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

pub(crate) use self::read_index::Reader;
use self::{
    disk_speed::DiskSpeed, lease::LeaseTracker, membership_change::Changes, read_index::Read,
};
use crate::{
    apply::remove_first,
    entry::{Entry, Payload},
    error::Reject,
    local::Local,
    membership::Membership,
    message::Message,
    progress::Progress,
    role::Transition,
    transfer::Transfer,
    types::{Index, Instant, LogTime, NodeId, Round, Token},
};

/// An exchange may take this many round trips. An election needs two, and the time for its writes.
const EXCHANGE_ROUND_TRIPS: u64 = 4;
/// A stalled disk delays all responses, so long election timeouts do not lengthen its limit beyond
/// this many nanoseconds. The holder of a lease of a few seconds then still gets its renewal.
const STALL_MAX: u64 = 2_000_000_000;
/// How long the local disk may lag another voter before it counts as dead, in multiples of
/// `max_election_timeout`. If all disks stall for ten seconds, one may be a whole stall behind.
pub(crate) const DEAD_DISK_TIMEOUTS: u64 = 40;

#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    pub(crate) peers: BTreeMap<NodeId, Progress>,
    /// The current heartbeat round.
    pub(crate) round: Round,
    /// The highest sequence number sent to a peer that has since been removed.
    pub(crate) seq_floor: u64,
    /// The index of this term's no-op (without one, the last index at election).
    pub(crate) term_start: Index,
    /// When the next heartbeat is due, unless entries replace it.
    heartbeat_at: Instant,
    quorum_check_at: Instant,
    /// A committed index that is not yet durable locally, and since when.
    pub(crate) behind_commit: Option<DiskLag>,
    /// An index that another voter holds but is not yet durable locally, and since when.
    pub(crate) behind_voter: Option<DiskLag>,
    pub(crate) disk_speed: DiskSpeed,
    pub(crate) reads: VecDeque<Read>,
    pub(crate) lease: LeaseTracker,
    pub(crate) transfer: Option<Transfer>,
    pub(crate) tried_disk_transfer: bool,
    /// See [`Raft::nominate`](crate::Raft::nominate).
    pub(crate) nominee: Option<NodeId>,
    pub(crate) changes: Changes,
    /// Entries up to this index are not retained for slow members.
    pub(crate) released: Index,
}

/// An index that the leader's own disk has yet to reach.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskLag {
    /// The lag ends once this index is durable locally.
    pub(crate) index: Index,
    /// When the leader noticed the lag.
    pub(crate) since: Instant,
}

impl Leader {
    pub(crate) fn new(local: &mut Local) -> Self {
        // If only a longer timeout let this election succeed, the first replies may need it too.
        let (_, first_check) = local.election_timeout_range();
        local.election_deadline = None;
        local.timeout_doublings = 0;
        let last = local.log.last.index;
        let mut leader = Self {
            round: Round(1),
            term_start: last,
            heartbeat_at: local.now.after(local.config.heartbeat_interval),
            quorum_check_at: local.now.after(first_check),
            changes: Changes::new(last, local.now),
            ..Self::default()
        };
        leader.lease.round_began(leader.round, local);
        leader.sync_peers(local);
        if local.config.options.noop {
            // The previous leader may have replicated the raise of the level, but not its secret.
            let first = local.secret_entry().unwrap_or(Payload::Noop);
            leader.term_start = local.append_own(first, local.log_time);
        }
        leader
    }

    /// Updates `peers` from the membership. A removed member stays until its removal is committed,
    /// and is then notified.
    pub(crate) fn sync_peers(&mut self, local: &mut Local) {
        let memberships = local.members.from(local.log.committed).flat_map(Membership::members);
        let others: BTreeSet<NodeId> = memberships.filter(|id| *id != local.id()).collect();
        self.peers.retain(|id, progress| {
            self.seq_floor = self.seq_floor.max(progress.seq);
            let stays = others.contains(id);
            if !stays && let Some(index) = local.removal_index(*id) {
                local.send(*id, Message::Removed { index });
            }
            stays
        });
        let floor = self.seq_floor;
        let next = local.log.last.index.next();
        for id in others {
            self.peers.entry(id).or_insert_with(|| Progress::new(next, local.now, floor));
        }
        self.update_lease(local);
    }

    pub(crate) fn step(&mut self, local: &mut Local, from: NodeId, message: Message) -> Transition {
        match message {
            Message::AppendReply(reply) => self.handle_append_reply(local, from, &reply),
            Message::ReadIndex { batch } => self.handle_read_index(local, from, batch),
            _ => {}
        }
        Transition::Stay
    }

    pub(crate) fn propose(
        &mut self,
        local: &mut Local,
        token: Token,
        payload: Payload,
        time: LogTime,
    ) {
        if self.changes.leaving.is_some() {
            return local.reject(token, Reject::NotLeader { leader: None });
        }
        if let Some(Transfer { to, .. }) = self.transfer {
            return local.reject(token, Reject::Transferring { to });
        }
        let size = payload.size();
        let limit = local.config.command_bytes;
        if size > limit {
            return local.reject(token, Reject::TooLarge { size, limit });
        }
        let bytes = local.backlog();
        // Always accept the term's first entry: without one, the leader cannot commit the backlog.
        let has_own = local.log.last.term == local.hard.term;
        if bytes > 0 && has_own && bytes + size + Entry::OVERHEAD > local.config.uncommitted_bytes {
            return local.reject(token, Reject::Busy { bytes });
        }
        let is_session = matches!(payload, Payload::Session(_));
        let index = local.append_own(payload, time);
        local.apply.track_proposal(index, token, size + Entry::OVERHEAD, is_session);
    }

    /// Appends all of `commands`, or none if [`propose`](Self::propose) might reject one.
    pub(crate) fn propose_run(
        &self,
        local: &mut Local,
        first: Token,
        commands: &mut [impl AsMut<Bytes>],
        time: LogTime,
    ) -> bool {
        let mut total = local.backlog() + commands.len() * Entry::OVERHEAD;
        let mut largest = 0;
        for size in commands.iter_mut().map(|command| command.as_mut().len()) {
            total = total.saturating_add(size);
            largest = largest.max(size);
        }
        let fits = largest <= local.config.command_bytes && total <= local.config.uncommitted_bytes;
        if !fits || self.changes.leaving.is_some() || self.transfer.is_some() {
            return false;
        }
        let term = local.hard.term;
        let next = local.log.last.index.next();
        let time = time.max(local.log.last_time);
        let entries = commands.iter_mut().enumerate().map(|(at, command)| {
            let payload = Payload::Command(core::mem::take(command.as_mut()));
            Entry { term, index: Index(next.0 + at as u64), time, payload }
        });
        let run = entries.collect();
        local.apply.track_run(&run, first);
        local.log.append_run(run);
        true
    }

    pub(crate) fn cancel(&mut self, token: Token) {
        let matches = |read: &Read| read.reader.token() == Some(token);
        remove_first(&mut self.reads, matches);
        self.transfer.iter_mut().for_each(|transfer| transfer.cancel(token));
        self.cancel_change(token);
    }

    pub(crate) fn persisted(&mut self, local: &mut Local) {
        self.advance_commit(local);
        self.confirm_reads(local);
        self.advance_changes(local);
    }

    pub(crate) fn unreachable(&mut self, local: &Local, node: NodeId) {
        if let Some(progress) = self.peers.get_mut(&node) {
            progress.lose_connection(local);
        }
    }

    pub(crate) fn restart_timers(&mut self, local: &Local) {
        self.heartbeat_at = local.now;
        for peer in self.peers.values_mut().filter(|peer| peer.has_replied && !peer.paused) {
            peer.last_contact = local.now;
        }
    }

    /// Runs the timers for heartbeats, transfer, membership changes, stepping down and snapshots.
    pub(crate) fn tick(&mut self, local: &mut Local) -> Transition {
        let heartbeat = local.now >= self.heartbeat_due_at(local);
        if heartbeat {
            self.heartbeat_at = local.now.after(local.config.heartbeat_interval);
            self.begin_round(local);
            for progress in self.peers.values_mut() {
                progress.load_failed = false;
                progress.heartbeat_due = true;
            }
            self.limit_batches();
        }
        self.tick_transfer(local, heartbeat);
        self.advance_catch_up(local);
        self.advance_changes(local);
        self.expire_waiting(local);
        let disk = self.has_failing_disk(local) && !self.transfer_for_disk(local);
        if !self.check_quorum(local) || disk || self.has_left(local) {
            return Transition::Follow { term: local.hard.term, leader: None };
        }
        self.tick_snapshots(local);
        Transition::Stay
    }

    /// Transfers leadership away from a failing disk, once. Returns whether a transfer is running.
    fn transfer_for_disk(&mut self, local: &mut Local) -> bool {
        if !core::mem::replace(&mut self.tried_disk_transfer, true) && self.transfer.is_none() {
            self.begin_transfer(local, Token::ZERO, None);
        }
        self.transfer.is_some()
    }

    /// Returns false if no quorum has replied within `max_election_timeout` (dissertation 6.2).
    fn check_quorum(&mut self, local: &Local) -> bool {
        if !local.config.options.check_quorum || local.now < self.quorum_check_at {
            return true;
        }
        let last_contact = self.reached(local, local.now, |peer| peer.last_contact);
        self.quorum_check_at =
            last_contact.unwrap_or(local.now).after(local.config.max_election_timeout);
        local.now < self.quorum_check_at
    }

    /// The largest value that a quorum has reached, given this node's value and each peer's.
    fn reached<T: Copy + Default + Ord>(
        &self,
        local: &Local,
        own: T,
        others: impl Fn(&Progress) -> T,
    ) -> Option<T> {
        let theirs = |id| self.peers.get(&id).map(&others).unwrap_or_default();
        local.membership().reached(|id| if id == local.id() { own } else { theirs(id) })
    }

    /// Whether the local disk has lagged the commit index, or another voter, for too long. The
    /// second test catches a dead disk that blocks all commits because a third node needs old
    /// entries from it. It applies only if the other voters can elect a leader among themselves.
    fn has_failing_disk(&self, local: &Local) -> bool {
        let timeout = local.config.max_election_timeout;
        let since = |behind: Option<DiskLag>| behind.map_or(local.now, |lag| lag.since);
        let is_active = |id| self.peers.get(&id).is_some_and(|progress| progress.is_active(local));
        let is_slow = local.now.since(since(self.behind_commit)) >= stall_limit(local);
        let is_dead = local.now.since(since(self.behind_voter)) >= DEAD_DISK_TIMEOUTS * timeout;
        is_slow || (is_dead && local.membership().has_quorum(is_active))
    }

    /// Whether the local disk will soon count as failing, so that a driver can choose a successor.
    pub(crate) fn has_lagging_disk(&self, local: &Local) -> bool {
        let lags = |behind: Option<DiskLag>, limit: u64| {
            behind.is_some_and(|lag| local.now.since(lag.since) >= limit)
        };
        let nearly_dead = (DEAD_DISK_TIMEOUTS - 1) * local.config.max_election_timeout;
        lags(self.behind_commit, stall_limit(local) / 2) || lags(self.behind_voter, nearly_dead)
    }

    /// The longest round trip to a peer that responds and is selected, in nanoseconds.
    pub(crate) fn round_trip(&self, local: &Local, is_selected: impl Fn(NodeId) -> bool) -> u64 {
        let peers =
            self.peers.iter().filter(|(id, peer)| is_selected(**id) && peer.is_active(local));
        peers.map(|(_, peer)| peer.round_trip.estimate()).max().unwrap_or(0)
    }

    /// The time for an exchange of several messages with the selected peers, such as a step of a
    /// transfer. It is `max_election_timeout`, unless one of them is too distant for that.
    pub(crate) fn exchange_timeout(
        &self,
        local: &Local,
        is_selected: impl Fn(NodeId) -> bool,
    ) -> u64 {
        let round_trips = self.round_trip(local, is_selected).saturating_mul(EXCHANGE_ROUND_TRIPS);
        round_trips.max(local.config.max_election_timeout)
    }

    pub(crate) fn deadline(&self, local: &Local) -> Option<Instant> {
        let quorum_check = local.config.options.check_quorum.then_some(self.quorum_check_at);
        let disk = self.behind_commit.map(|lag| lag.since.after(stall_limit(local)));
        // During a transfer, the transfer's deadline replaces the disk's.
        let ends = self.transfer.map(|transfer| transfer.deadline).or(disk);
        // A commit index that is due already goes out with the next poll.
        let commits = self.peers.values().filter_map(|peer| peer.commit_due(local));
        let commit = commits.filter(|at| *at > local.now).min();
        let heartbeat = self.heartbeat_due_at(local);
        [quorum_check, ends, commit].into_iter().flatten().chain([heartbeat]).min()
    }

    /// Builds the next Append or `TimeoutNow`. Starts a heartbeat round if reads need one.
    pub(crate) fn next_send(&mut self, local: &mut Local) -> Option<(NodeId, Message)> {
        self.disk_speed.observe(local);
        if self.needs_round() {
            self.begin_round(local);
        }
        if !local.is_term_durable() {
            return None;
        }
        self.next_append(local).or_else(|| self.timeout_now(local))
    }

    /// Ends leadership. Rejects unconfirmed reads, pending changes and uncommitted proposals.
    pub(crate) fn retire(mut self, local: &mut Local, leader: Option<NodeId>) {
        local.pending_transfer = self.transfer.or(local.pending_transfer);
        local.compact(Index(u64::MAX)); // Only a leader retains entries for its peers.
        for read in core::mem::take(&mut self.reads) {
            if let Some(token) = read.reader.token() {
                local.reject(token, Reject::NotLeader { leader });
            }
        }
        self.retire_changes(local, leader);
        // The next leader may commit or replace the uncommitted entries, so their outcome is
        // unknown.
        let committed = local.log.committed;
        let last = local.log.last.index;
        for (index, token) in local.apply.take_proposals(committed, last) {
            let position = local.log.position_at(index).unwrap_or_default();
            local.reject(token, Reject::LeadershipLost { position, leader });
        }
    }
}

/// How long the local disk may lag the commit index. One `max_election_timeout` is too short if a
/// write can take about that long: the local write may start a whole write after the others.
pub(crate) fn stall_limit(local: &Local) -> u64 {
    let timeout = local.config.max_election_timeout;
    STALL_MAX.clamp(timeout, timeout.saturating_mul(2))
}
