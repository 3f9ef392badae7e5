//! Hashes the state that determines a node's future behaviour, so that a model checker can
//! recognise states it has visited.
//!
//! Times are hashed relative to now, and capped where a larger value makes no difference. Omitted
//! are write and load IDs, the configuration, leases, measured round trips, the RNG (see
//! [`Raft::seed_rng`]), payloads (implied by Log Matching) and the next heartbeat time, so the
//! checker must always advance by a full heartbeat interval. A collision can hide states, but cannot
//! produce an unreachable one.

use core::hash::{Hash, Hasher};

use crate::{
    entry::Entry,
    inflights::Inflight,
    local::{DOUBLINGS_MAX, Local},
    log::Log,
    outbox::Outbox,
    persist::Disk,
    progress::{BACKOFF_MAX, Progress},
    raft::Raft,
    rng::Rng,
    role::{
        Role,
        candidate::Candidate,
        follower::Follower,
        leader::{
            DEAD_DISK_TIMEOUTS, Leader,
            membership_change::{CHANGE_TIMEOUTS, CatchUp, Changes, Leaving},
            stall_limit,
        },
        pre_candidate::PreCandidate,
    },
    transfer::Transfer,
    types::{Instant, NodeId},
};

impl Raft {
    /// Hashes the node's state into `to`. Call it only when `poll` returns `None`. Peers are
    /// visited in the order of `members`. Only node IDs use `write_u128`, so a hasher can permute
    /// them. The result is not stable across builds.
    pub fn fingerprint(&self, members: &[NodeId], to: &mut impl Hasher) {
        let local = &self.local;
        let due = local.election_deadline.map(|at| at.since(local.now));
        (self.stopped.is_some(), local.removed).hash(to);
        (local.hard, due, local.timeout_doublings.min(DOUBLINGS_MAX)).hash(to);
        log(&local.log, to);
        disk(&local.disk, local, to);
        let apply = &local.apply;
        (apply.applied, apply.dispatched, apply.checkpoint, &apply.batches).hash(to);
        (&apply.proposals, &apply.reads, &apply.restore, local.snapshot).hash(to);
        list(local.loads.in_flight.values(), to);
        local.members.later.hash(to);
        transfer(local.pending_transfer, local, to);
        messages(&local.outbox, members, to);
        core::mem::discriminant(&self.role).hash(to);
        match &self.role {
            Role::PreCandidate(PreCandidate { granted })
            | Role::Candidate(Candidate { granted }) => {
                list(members.iter().map(|id| granted.contains(id)), to);
            }
            Role::Follower(role) => follower(role, local, to),
            Role::Leader(role) => leader(role, local, members, to),
        }
    }

    /// Reseeds the RNG, so that nodes with equal fingerprints behave identically.
    pub const fn seed_rng(&mut self, seed: u64) {
        self.local.rng = Rng::new(seed);
    }
}

/// Hashes a list with a length prefix, so that adjacent lists are unambiguous.
fn list<T: Hash>(items: impl ExactSizeIterator<Item = T>, to: &mut impl Hasher) {
    items.len().hash(to);
    items.for_each(|item| item.hash(to));
}

/// Hashes the queued messages. Their order matters only per recipient.
fn messages(outbox: &Outbox, members: &[NodeId], to: &mut impl Hasher) {
    for id in members {
        let theirs = outbox.messages.iter().filter(|one| one.to == *id);
        theirs.for_each(|message| message.hash(to));
        to.write_u8(u8::MAX);
    }
}

fn log(log: &Log, to: &mut impl Hasher) {
    (log.base, log.last, log.last_time, log.cached_from(), log.uncommitted_bytes).hash(to);
    (log.durable, log.committed, log.stored, log.trims, log.outstanding).hash(to);
    let first = log.terms.runs.partition_point(|(first, _)| *first <= log.base.index);
    log.terms.runs[first..].hash(to);
}

fn disk(disk: &Disk, local: &Local, to: &mut impl Hasher) {
    let timeout = local.config.max_election_timeout;
    (disk.durable, disk.retry_at.map(|at| at.since(local.now)), disk.refusals).hash(to);
    disk.outstanding.map(|write| (write.hard_state, age(write.since, local, timeout + 1))).hash(to);
    // Whether `SlowDisk` is still to be emitted.
    local.disk_deadline().is_some().hash(to);
}

fn age(at: Instant, local: &Local, matters: u64) -> u64 {
    local.now.since(at).min(matters)
}

fn follower(role: &Follower, local: &Local, to: &mut impl Hasher) {
    (role.leader, role.has_recent_leader(local), role.verified, role.seq, role.round).hash(to);
    (role.acked_round, role.acked_index, role.reply_due, &role.mismatch).hash(to);
    role.commit.max(role.verified).hash(to);
    (&role.reads.waiting, role.reads.is_retry_due).hash(to);
    list(role.reads.in_flight.iter().map(|batch| (batch.id, &batch.tokens)), to);
}

fn leader(role: &Leader, local: &Local, members: &[NodeId], to: &mut impl Hasher) {
    (role.round, role.seq_floor, role.term_start).hash(to);
    let timeout = stall_limit(local);
    role.behind_commit.map(|lag| (lag.index, age(lag.since, local, timeout))).hash(to);
    let dead = DEAD_DISK_TIMEOUTS * local.config.max_election_timeout;
    role.behind_voter.map(|lag| (lag.index, age(lag.since, local, dead))).hash(to);
    role.reads.hash(to);
    transfer(role.transfer, local, to);
    (role.tried_disk_transfer, role.released).hash(to);
    changes(&role.changes, local, to);
    members.iter().filter_map(|id| role.peers.get(id)).for_each(|peer| progress(peer, local, to));
}

fn transfer(transfer: Option<Transfer>, local: &Local, to: &mut impl Hasher) {
    let left = |one: Transfer| {
        let time = one.deadline.since(local.now);
        (one.token, one.to, time, one.has_caught_up, one.timeout_now_sent)
    };
    transfer.map(left).hash(to);
}

/// The catch-up target matters only while a change or promotion is pending.
fn changes(changes: &Changes, local: &Local, to: &mut impl Hasher) {
    let timeout = CHANGE_TIMEOUTS * local.config.max_election_timeout;
    let waiting = changes.waiting.as_ref();
    waiting.map(|one| (one.token, &one.change, age(one.since, local, timeout))).hash(to);
    (&changes.started, &changes.active).hash(to);
    let left = |one: &Leaving| (age(one.since, local, timeout), one.round, one.timeout_now_sent);
    changes.leaving.as_ref().map(left).hash(to);
    let CatchUp { target, next, at } = changes.catch_up;
    let matters = waiting.is_some() || !local.membership().wishes.is_empty();
    matters.then(|| (target, next, at.since(local.now))).hash(to);
}

fn progress(peer: &Progress, local: &Local, to: &mut impl Hasher) {
    let config = &local.config;
    let longest = config.min_election_timeout << BACKOFF_MAX;
    let sent = |one: &Inflight| (one.seq, one.last, one.bytes, age(one.sent_at, local, longest));
    (peer.matched, peer.next, peer.state, peer.paused, peer.seq, peer.matched_seq).hash(to);
    (peer.reverted, peer.commit_sent, peer.round_sent, peer.round_acked).hash(to);
    let check = peer.loss_check;
    (check.is_due, check.backoff).hash(to);
    (check.backoff > 0).then(|| age(check.due_at, local, longest)).hash(to);
    (peer.load_failed, peer.heartbeat_due).hash(to);
    age(peer.commit_sent_at, local, local.commit_interval).hash(to);
    if local.piggybacks {
        age(peer.entries_sent_at, local, config.heartbeat_interval).hash(to);
        (peer.notice_at.since(local.now), peer.awaited).hash(to);
    }
    let retry = peer.snapshot.retry_at.map(|at| at.since(local.now));
    (peer.snapshot.sending, retry, peer.snapshot.failures, peer.snapshot.retain_after).hash(to);
    list(peer.loaded.iter().map(Entry::position), to);
    list(peer.inflights.queue.iter().map(sent), to);
    age(peer.last_contact, local, config.max_election_timeout).hash(to);
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::hash::DefaultHasher;

    use super::*;
    use crate::{
        config::{Config, Recovered},
        input::Input,
        membership::Membership,
        message::Message,
        output::Output,
        types::{Instant, Position, Term},
    };

    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn node() -> Raft {
        started_at(Instant(0))
    }

    fn started_at(now: Instant) -> Raft {
        let membership = Membership::of(MEMBERS);
        let recovered = Recovered { membership, ..Recovered::default() };
        Raft::new(now, Config::new(NodeId(1)), recovered).unwrap()
    }

    fn print(raft: &Raft) -> u64 {
        let mut hasher = DefaultHasher::new();
        raft.fingerprint(&MEMBERS, &mut hasher);
        hasher.finish()
    }

    fn vote(from: u128) -> Input {
        let message = Message::Vote { last: Position::ZERO, transfer: false };
        Input::Message { from: NodeId(from), term: Term(1), message }
    }

    #[test]
    fn fingerprint_depends_on_elapsed_time_not_absolute_time() {
        let mut later = started_at(Instant(7));
        assert_eq!(print(&later), print(&node()));
        later.step(Instant(8), Input::Timeout);
        assert_ne!(print(&later), print(&node()));
    }

    #[test]
    fn fingerprint_orders_deferred_replies_only_within_a_peer() {
        let asked = |order: [(u128, Message); 2]| {
            let mut node = node();
            node.step(Instant(0), refusal(1));
            for (from, message) in order {
                let from = NodeId(from);
                let term = Term(0);
                node.step(Instant(0), Input::Message { from, term, message });
            }
            print(&node)
        };
        let pre_vote = || Message::PreVote { campaign: Term(1), last: Position::ZERO };
        let vote = || Message::Vote { last: Position::ZERO, transfer: false };
        assert_eq!(asked([(2, vote()), (3, pre_vote())]), asked([(3, pre_vote()), (2, vote())]));
        assert_ne!(asked([(2, vote()), (2, pre_vote())]), asked([(2, pre_vote()), (2, vote())]));
    }

    #[test]
    fn fingerprint_depends_on_vote_and_candidate() {
        let mut one = node();
        let mut other = node();
        one.step(Instant(0), vote(2));
        other.step(Instant(0), vote(3));
        assert_ne!(print(&one), print(&node()));
        assert_ne!(print(&one), print(&other));
    }

    #[test]
    fn fingerprint_ignores_write_ids() {
        let mut one = node();
        let mut other = node();
        one.step(Instant(0), refusal(2));
        other.step(Instant(0), refusal(1));
        written(&mut other);
        other.step(Instant(0), refusal(2));
        [&mut one, &mut other].into_iter().for_each(written);
        assert_eq!(print(&one), print(&other));
    }

    fn refusal(term: u64) -> Input {
        let message = Message::VoteReply { granted: false };
        Input::Message { from: NodeId(2), term: Term(term), message }
    }

    /// Polls all outputs and completes any write among them.
    fn written(node: &mut Raft) {
        while let Some(output) = node.poll() {
            if let Output::Persist(write) = output {
                node.step(Instant(0), Input::Persisted { write: write.id });
            }
        }
    }
}
