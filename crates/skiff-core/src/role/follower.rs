//! The follower role: the receiver's side of AppendEntries (dissertation 3.5).
//!
//! Appends are pipelined, and a heartbeat can overtake entries. The follower does not answer each
//! Append: it records what it has received, and `next_send` builds one cumulative reply. A
//! rejection is a separate reply.
//!
//! An Append carries two numbers that the reply echoes. Its *seq* numbers the leader's Appends to
//! this follower, so that the leader can recognize an outdated reply. Its *round* numbers the
//! leader's heartbeats: an echo proves that the follower still accepted the leader after that round
//! began, which linearizable reads rely on (6.4).
//!
//! With leases, each Append also renews the follower's *promise* to help elect no other leader for
//! `min_election_timeout`, except in a leadership transfer.

pub(crate) mod read_index;

use self::read_index::ForwardedReads;
use crate::{
    entry::Entry,
    error::{Fatal, Reject},
    local::Local,
    message::{Append, AppendOutcome, AppendReply, Message},
    output::Event,
    role::Transition,
    run::Run,
    types::{Index, Instant, NodeId, Position, Round, Token},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// When the leader's last Append arrived; `None` once its connection has closed.
    pub(crate) last_contact: Option<Instant>,
    /// The log is known to match the current leader's up to this index.
    pub(crate) verified: Index,
    /// The highest sequence number and round received in this term.
    pub(crate) seq: u64,
    pub(crate) round: Round,
    /// The highest commit index received in this term. It may have overtaken its entries.
    pub(crate) commit: Index,
    /// The round and match index last reported to the leader.
    pub(crate) acked_round: Round,
    pub(crate) acked_index: Index,
    /// The leader needs a reply although neither value has changed.
    pub(crate) reply_due: bool,
    /// An unsent rejection.
    pub(crate) mismatch: Option<AppendReply>,
    /// Linearizable reads that wait for a read index from the leader.
    pub(crate) reads: ForwardedReads,
}

impl Follower {
    /// Keeps a running election timer unless there is a leader. Otherwise a candidate that cannot
    /// win could keep a better one from campaigning by raising the term repeatedly.
    pub(crate) fn new(local: &mut Local, leader: Option<NodeId>) -> Self {
        if leader.is_some() || local.election_deadline.is_none() {
            local.restart_election_timer();
        }
        Self { leader, verified: local.log.committed, ..Self::default() }
    }

    pub(crate) fn has_recent_leader(&self, local: &Local) -> bool {
        let timeout = local.config.min_election_timeout;
        self.leader.is_some()
            && self.last_contact.is_some_and(|heard| local.now.since(heard) < timeout)
    }

    pub(crate) fn lose_leader(&mut self, local: &mut Local) {
        if self.leader.take().is_some() {
            local.outbox.event(Event::Leader { leader: None, term: local.hard.term });
        }
        self.reads.reject(local, None);
    }

    /// Starts a pre-vote early if the connection to the leader closed. If the leader is still
    /// healthy, the pre-vote fails without disrupting it. A lease promise is kept first.
    pub(crate) fn unreachable(&mut self, local: &mut Local, node: NodeId) {
        if self.leader != Some(node) || !local.config.options.pre_vote {
            return;
        }
        self.last_contact = None;
        if let Some(at) = local.election_deadline {
            let released = local.now.after(local.promise_left());
            let interval = local.config.heartbeat_interval;
            let soon = released.after(match local.failover_rank {
                // Followers of different ranks campaign in turn, to avoid a split vote. Rank 0
                // waits briefly too, so that the others have noticed the closed connection.
                Some(rank) => interval.saturating_mul(rank).saturating_add(interval / 16),
                None => local.rng.between(0, interval),
            });
            local.election_deadline = Some(at.min(soon));
        }
    }

    pub(crate) fn step(&mut self, local: &mut Local, from: NodeId, message: Message) -> Transition {
        match message {
            Message::Append(append) => match self.append_entries(local, from, append) {
                Ok(()) => Transition::Stay,
                Err(fatal) => Transition::Stop(fatal),
            },
            Message::TimeoutNow if self.leader == Some(from) && local.may_campaign() => {
                Transition::Campaign { transfer: true }
            }
            Message::ReadIndexReply { batch, index } if self.leader == Some(from) => {
                self.reads.handle_reply(local, batch, index);
                Transition::Stay
            }
            _ => Transition::Stay,
        }
    }

    /// Handles AppendEntries (dissertation figure 3.1).
    ///
    /// The caller has checked that the Append is of the current term. The reply is left to
    /// `next_send`, because it may acknowledge only durable entries. Fails, which stops the node,
    /// if the leader contradicts a committed entry.
    fn append_entries(
        &mut self,
        local: &mut Local,
        from: NodeId,
        append: Append,
    ) -> Result<(), Fatal> {
        let Append { seq, round, prev, entries, commit } = append;
        // A `Run` is a shared slice of entries. It is *uniform* if its entries are consecutive, of
        // one term, and only commands or session operations.
        let entries = Run::from(entries);
        // No correct leader sends an Append that fails these checks, so it gets no reply.
        if !self.accept_leader(local, from) || !is_well_formed(prev, &entries, local) {
            return Ok(());
        }
        self.seq = self.seq.max(seq);
        if round > self.round || local.piggybacks {
            self.round = self.round.max(round);
            // A request for a read index may be lost. The leader's rounds, or the entries that
            // replace them, drive the retries, so they need no timer.
            self.reads.retry_if_overdue(local.now, local.config.heartbeat_interval);
        }
        // Every leader has all committed entries, so such a conflict means that safety is already
        // lost. It is checked first, because `contains` accepts any committed index.
        if local.log.conflicts_with_committed(prev) {
            return Err(local.committed_conflict(from, prev.index));
        }
        // Reject the entries unless the log contains `prev` (3.5). By induction, logs that share an
        // index and term are then identical up to that entry (Log Matching).
        if !local.log.contains(prev) {
            self.mismatch = Some(AppendReply {
                seq,
                round: self.round,
                last: local.log.last.index,
                outcome: AppendOutcome::Mismatch {
                    prev: prev.index,
                    hint: conflict_hint(local, prev),
                },
            });
            return Ok(());
        }
        let end = entries.last().map_or(prev.index, |entry| entry.index);
        // A reply is normally sent when a write raises the acknowledged index. Entries that are
        // already verified and durable do not raise it, but the leader that resent them needs a
        // reply.
        self.reply_due |= !entries.is_empty() && local.log.durable.min(self.verified) >= end;
        // Entries that continue the log's end cannot conflict with it. A uniform run also holds no
        // membership that would have to take effect, so it is appended whole.
        if entries.is_uniform() && prev == local.log.last {
            local.log.append_run(entries);
        } else {
            for entry in entries.iter().cloned() {
                // `known` is false only if the log has another term at this index. A conflict with
                // a committed entry is left to `append_or_truncate`, which fails.
                let known = local.log.term_at(entry.index).is_none_or(|term| term == entry.term);
                // A verified entry may have been acknowledged, so it must not be replaced. Unlike a
                // conflict with a committed entry, this does not prove that safety is lost, so the
                // node only ignores the rest of the Append.
                if !known && entry.index <= self.verified && entry.index > local.log.committed {
                    return Ok(()); // A correct leader never contradicts its earlier Appends.
                }
                append_or_truncate(local, from, entry)?;
            }
        }
        self.verified = self.verified.max(end);
        // A heartbeat can bring a commit index before its entries, so the index is kept until they
        // arrive.
        let commit = commit.max(self.commit);
        self.commit = commit;
        // Entries after `verified` may come from an earlier leader, so they must not be committed.
        local.log.commit(commit.min(self.verified));
        Ok(())
    }

    /// Returns whether `from` is this term's leader. If so, restarts the election timer, even if
    /// the Append is then rejected.
    fn accept_leader(&mut self, local: &mut Local, from: NodeId) -> bool {
        match self.leader {
            None => {
                self.leader = Some(from);
                local.outbox.event(Event::Leader { leader: Some(from), term: local.hard.term });
            }
            // A term has only one leader, so ignore a second node that claims to lead it.
            Some(leader) if leader != from => return false,
            Some(_) => {}
        }
        self.last_contact = Some(local.now);
        local.promise();
        local.timeout_doublings = 0;
        local.restart_election_timer();
        true
    }

    /// The index to acknowledge. Entries must be durable first (3.8), because the leader counts
    /// them towards a commit.
    fn matched(&self, local: &Local) -> Index {
        self.verified.min(local.log.durable)
    }

    /// Builds the next message for the leader. A heartbeat reply waits only for a durable term.
    pub(crate) fn next_send(&mut self, local: &mut Local) -> Option<(NodeId, Message)> {
        let leader = self.leader?;
        if !local.is_term_durable() {
            return None;
        }
        if let Some(reply) = self.mismatch.take() {
            self.acked_round = self.acked_round.max(reply.round);
            return Some((leader, Message::AppendReply(reply)));
        }
        let matched = self.matched(local);
        if self.reply_due || self.round > self.acked_round || matched > self.acked_index {
            self.reply_due = false;
            self.acked_round = self.round;
            self.acked_index = matched;
            let reply = AppendReply {
                seq: self.seq,
                round: self.round,
                last: self.verified,
                outcome: AppendOutcome::Matched(matched),
            };
            return Some((leader, Message::AppendReply(reply)));
        }
        self.reads.next_batch(local).map(|batch| (leader, Message::ReadIndex { batch }))
    }

    pub(crate) fn read(&mut self, local: &mut Local, token: Token) {
        match self.leader {
            Some(_) => self.reads.wait(token),
            None => local.reject(token, Reject::NotLeader { leader: None }),
        }
    }
}

/// Whether the entries follow `prev` without a gap, in non-decreasing terms up to the current one.
fn is_well_formed(prev: Position, entries: &Run, local: &Local) -> bool {
    // In a uniform run, the other entries follow the first in the same term.
    let count = if entries.is_uniform() { 1 } else { entries.len() };
    let positions = entries.iter().take(count).map(Entry::position);
    let before = [prev].into_iter().chain(positions.clone());
    before.zip(positions).all(|(before, entry)| {
        before.index.0.checked_add(1) == Some(entry.index.0)
            && (before.term..=local.hard.term).contains(&entry.term)
    })
}

/// The position at which the leader should probe next. Committed entries match every leader's log.
fn conflict_hint(local: &Local, prev: Position) -> Position {
    let committed = local.log.position_at(local.log.committed).unwrap_or_default();
    let hint = local.log.last_possible_match(prev);
    if hint.index >= committed.index { hint } else { committed }
}

/// Appends one entry. An existing entry with the same index but a different term is deleted with
/// all that follow it (3.5). This is safe because the leader has every committed entry. A matching
/// entry is kept, so a delayed Append cannot remove entries that were already acknowledged.
fn append_or_truncate(local: &mut Local, leader: NodeId, entry: Entry) -> Result<(), Fatal> {
    let index = entry.index;
    match local.log.term_at(index) {
        Some(term) if term == entry.term => return Ok(()),
        // The entry is already compacted.
        None if index <= local.log.committed => return Ok(()),
        Some(_) if index <= local.log.committed => {
            return Err(local.committed_conflict(leader, index));
        }
        Some(_) => local.truncate(index),
        None => {}
    }
    local.append(entry);
    Ok(())
}
