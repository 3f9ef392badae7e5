//! The leader (dissertation 3.5): replicates its log, decides what is committed, and makes sure
//! that it is still followed.

mod commit;
pub(crate) mod membership_change;
mod read_index;
mod replication;
mod send_snapshot;
mod transfer;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) use self::read_index::Reader;
use self::{membership_change::Changes, read_index::Read};
use crate::{
    apply::remove_first,
    entry::{Entry, Payload},
    error::Reject,
    local::Local,
    membership::Membership,
    message::Message,
    mutants::{Mutant, planted},
    progress::Progress,
    role::Transition,
    transfer::Transfer,
    types::{Index, Instant, LogTime, NodeId, Round, Token},
};

/// So many longest election timeouts what the others have committed may take to be durable here. One
/// would not do where all disks are equally slow: the own write may have begun a whole write later.
pub(crate) const SLOW_DISK_TIMEOUTS: u64 = 2;
/// A disk that has been behind another for so many longest election timeouts, twelve seconds by default,
/// is taken for dead. Where all disks stall for ten seconds one may be a whole stall behind.
pub(crate) const DEAD_DISK_TIMEOUTS: u64 = 40;

#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// Everybody else.
    pub(crate) peers: BTreeMap<NodeId, Progress>,
    /// The newest round of signs of life.
    pub(crate) round: Round,
    /// The highest number of an Append to a member that is gone.
    pub(crate) seq_floor: u64,
    /// An index that is committed once anything of this term is: no read may be served below it.
    pub(crate) term_start: Index,
    heartbeat_at: Instant,
    quorum_check_at: Instant,
    /// What was committed by the others alone, and since when.
    pub(crate) behind_commit: Option<(Index, Instant)>,
    /// What another voter had, and since when.
    pub(crate) behind_voter: Option<(Index, Instant)>,
    /// In the order they came.
    pub(crate) reads: VecDeque<Read>,
    /// Leadership on its way to another.
    pub(crate) transfer: Option<Transfer>,
    /// It was tried already to hand over because of the own disk.
    pub(crate) tried_disk_transfer: bool,
    pub(crate) changes: Changes,
    /// Entries up to this index are not retained for slow members.
    pub(crate) released: Index,
}

impl Leader {
    pub(crate) fn new(local: &mut Local) -> Self {
        local.election_deadline = None;
        local.failed_elections = 0;
        let last = local.log.last.index;
        let mut leader = Self {
            round: Round(1),
            term_start: last,
            heartbeat_at: local.now.after(local.config.heartbeat_interval),
            quorum_check_at: local.now.after(local.config.max_election_timeout),
            changes: Changes::new(last, local.now),
            ..Self::default()
        };
        leader.sync_peers(local);
        if local.config.options.noop {
            leader.term_start = local.append_own(Payload::Noop, LogTime::ZERO);
        }
        leader
    }

    /// Brings the list of peers in line with the membership. Whoever is removed stays on it until that is
    /// committed, and is told then.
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
        let (floor, next) = (self.seq_floor, local.log.last.index.next());
        for id in others {
            self.peers.entry(id).or_insert_with(|| Progress::new(next, local.now, floor));
        }
    }

    pub(crate) fn step(&mut self, local: &mut Local, from: NodeId, message: Message) -> Transition {
        match message {
            Message::AppendReply(reply) => self.handle_append_reply(local, from, &reply),
            Message::ReadIndex { batch } => self.read(local, Reader::Follower { from, batch }),
            _ => {}
        }
        Transition::Stay
    }

    /// A caller wants a command replicated.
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
            if !self.holds_proposals() {
                local.append_own(payload, time);
            }
            return local.reject(token, Reject::Transferring { to });
        }
        let (size, limit) = (payload.size(), local.config.command_bytes);
        if size > limit {
            return local.reject(token, Reject::TooLarge { size, limit });
        }
        // What a slow machine has not taken counts like what is not committed.
        let bytes = local.log.uncommitted_bytes.max(local.apply.proposal_bytes);
        // Without an entry of its own term a leader commits nothing: the first is always taken.
        let has_own = local.log.last.term == local.hard.term;
        if bytes > 0 && has_own && bytes + size + Entry::OVERHEAD > local.config.uncommitted_bytes {
            return local.reject(token, Reject::Busy { bytes });
        }
        let index = local.append_own(payload, time);
        local.apply.track_proposal(index, token, size + Entry::OVERHEAD);
    }

    pub(crate) fn cancel(&mut self, token: Token) {
        let matches = |read: &Read| matches!(read.reader, Reader::Local(one) if one == token);
        remove_first(&mut self.reads, matches);
        self.transfer.iter_mut().for_each(|transfer| transfer.cancel(token));
        self.cancel_change(token);
    }

    /// Something became durable here.
    pub(crate) fn persisted(&mut self, local: &mut Local) {
        if !planted(Mutant::OwnWriteCommitsNothing) {
            self.advance_commit(local);
        }
        self.confirm_reads(local);
        self.advance_changes(local);
    }

    /// The connection to a member broke.
    pub(crate) fn unreachable(&mut self, local: &Local, node: NodeId) {
        if let Some(progress) = self.peers.get_mut(&node) {
            progress.lose_connection(local);
        }
    }

    /// Time passes: signs of life, check-quorum (dissertation 6.2), and a look at the own disk.
    /// And snapshots.
    pub(crate) fn tick(&mut self, local: &mut Local) -> Transition {
        let heartbeat = local.now >= self.heartbeat_at;
        if heartbeat {
            self.heartbeat_at = local.now.after(local.config.heartbeat_interval);
            self.begin_round(local);
            for progress in self.peers.values_mut() {
                (progress.load_failed, progress.heartbeat_due) = (false, true);
            }
            self.forget_old_batches();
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

    /// Lets another lead whose disk is better, once. Whether it is under way.
    fn transfer_for_disk(&mut self, local: &mut Local) -> bool {
        if !core::mem::replace(&mut self.tried_disk_transfer, true) && self.transfer.is_none() {
            self.begin_transfer(local, Token::ZERO, None);
        }
        self.transfer.is_some()
    }

    /// Whether a quorum was heard within the longest election timeout.
    fn check_quorum(&mut self, local: &Local) -> bool {
        if !local.config.options.check_quorum || local.now < self.quorum_check_at {
            return true;
        }
        let last_contact = self.reached(local, local.now, |peer| peer.last_contact);
        let last_contact = last_contact.filter(|_| !planted(Mutant::UnfollowedKeepsOffice));
        self.quorum_check_at =
            last_contact.unwrap_or(local.now).after(local.config.max_election_timeout);
        local.now < self.quorum_check_at
    }

    /// What a quorum has reached, if this node has reached `own` and each other what `others` tells.
    fn reached<T: Copy + Default + Ord>(
        &self,
        local: &Local,
        own: T,
        others: impl Fn(&Progress) -> T,
    ) -> Option<T> {
        let theirs = |id| self.peers.get(&id).map(&others).unwrap_or_default();
        local.membership().reached(|id| if id == local.id() { own } else { theirs(id) })
    }

    /// Whether another would do better, for the own disk. Either it hides a fault: something that the
    /// others committed has long not been durable here. Or it must be dead: another voter has had what is
    /// not durable here for much longer. It may be that nothing is committed meanwhile, because a third
    /// one needs old entries from this disk. That counts only if the others are enough to elect one of
    /// them.
    fn has_failing_disk(&self, local: &Local) -> bool {
        let timeout = local.config.max_election_timeout;
        let since = |behind: Option<(Index, Instant)>| behind.map_or(local.now, |(_, since)| since);
        let is_active = |id| self.peers.get(&id).is_some_and(|progress| progress.is_active(local));
        let is_slow = local.now.since(since(self.behind_commit)) >= SLOW_DISK_TIMEOUTS * timeout;
        let is_dead = local.now.since(since(self.behind_voter)) >= DEAD_DISK_TIMEOUTS * timeout;
        (is_slow || (is_dead && local.membership().has_quorum(is_active)))
            && !planted(Mutant::StalledDiskKeepsOffice)
    }

    pub(crate) fn deadline(&self, local: &Local) -> Option<Instant> {
        let timeout = local.config.max_election_timeout;
        let quorum_check = local.config.options.check_quorum.then_some(self.quorum_check_at);
        let disk = self.behind_commit.map(|(_, since)| since.after(SLOW_DISK_TIMEOUTS * timeout));
        // Whoever is handing over has nothing else to do about its disk.
        let ends = self.transfer.map(|transfer| transfer.deadline).or(disk);
        [Some(self.heartbeat_at), quorum_check, ends].into_iter().flatten().min()
    }

    /// What may leave next: to followers whose reads were confirmed, then to each peer what it
    /// lacks.
    pub(crate) fn next_send(&mut self, local: &mut Local) -> Option<(NodeId, Message)> {
        if self.needs_round() {
            self.begin_round(local);
        }
        if !local.is_term_durable() {
            return None;
        }
        self.next_append(local).or_else(|| self.timeout_now(local))
    }

    /// Answers everything that is pending: this node does not lead any more.
    pub(crate) fn retire(mut self, local: &mut Local, leader: Option<NodeId>) {
        local.pending_transfer = self.transfer.or(local.pending_transfer);
        local.compact(Index(u64::MAX)); // Only a leader keeps the log for others.
        for read in core::mem::take(&mut self.reads) {
            if let Reader::Local(token) = read.reader {
                local.reject(token, Reject::NotLeader { leader });
            }
        }
        self.retire_changes(local, leader);
        let (known, last) = (local.log.committed, local.log.last.index);
        let kept = if planted(Mutant::LostOfficeUntold) { last } else { known };
        for (index, token) in local.apply.take_proposals(kept, last) {
            let position = local.log.position_at(index).unwrap_or_default();
            local.reject(token, Reject::LeadershipLost { position, leader });
        }
    }
}
