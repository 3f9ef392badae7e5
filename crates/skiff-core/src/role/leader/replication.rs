//! The leader's side of AppendEntries. Appends are built when polled, which batches new entries.

use alloc::vec::Vec;

use super::{Leader, losses::Loss};
use crate::{
    entry::Entry,
    error::LoadError,
    inflights::Inflight,
    loads::Purpose,
    local::Local,
    message::{Append, AppendOutcome, AppendReply, Message},
    output::Event,
    progress::{PeerState, Progress},
    run::Run,
    types::{Index, Instant, NodeId, Position, Round},
};

/// Entries up to this size ride on a heartbeat. Larger batches follow it, so as not to delay it.
const PIGGYBACK_BYTES: usize = 16 << 10;

impl Leader {
    pub(super) fn next_append(&mut self, local: &mut Local) -> Option<(NodeId, Message)> {
        let round = self.round;
        self.peers.iter_mut().find_map(|(id, progress)| {
            let append = progress.next_append(*id, round, local)?;
            Some((*id, Message::Append(append)))
        })
    }

    pub(super) fn handle_append_reply(
        &mut self,
        local: &mut Local,
        from: NodeId,
        reply: &AppendReply,
    ) {
        self.update_progress(local, from, reply);
        self.advance_changes(local);
    }

    fn update_progress(&mut self, local: &mut Local, from: NodeId, reply: &AppendReply) {
        let Some(progress) = self.peers.get_mut(&from) else { return };
        if reply.seq > progress.seq {
            return; // No such Append was sent.
        }
        progress.record_contact(local.now, reply.round);
        match reply.outcome {
            AppendOutcome::Matched(matched) if matched.max(reply.last) > local.log.last.index => {
                return; // The peer claims entries that the leader does not have.
            }
            // The reply predates the peer's data loss.
            AppendOutcome::Matched(_) if progress.reverted && reply.seq <= progress.matched_seq => {
            }
            AppendOutcome::Matched(matched) => {
                progress.record_received(reply.last);
                let grew = progress.match_to(matched);
                progress.handle_match(local, reply);
                if grew {
                    self.advance_commit(local);
                }
            }
            AppendOutcome::Mismatch { prev, hint } => {
                progress.handle_mismatch(local, from, reply, prev, hint);
            }
        }
        self.extend_lease(local, from, reply.round);
        self.confirm_reads(local);
    }

    pub(crate) fn loaded(
        &mut self,
        local: &mut Local,
        node: NodeId,
        from: Index,
        result: Result<Vec<Entry>, LoadError>,
    ) {
        let Some(progress) = self.peers.get_mut(&node) else { return };
        match result {
            Ok(entries) => progress.loaded = entries.into(),
            Err(LoadError::Compacted) => progress.need_snapshot(local, node),
            Err(LoadError::Truncated | LoadError::Failed) => {
                progress.load_failed = true;
                local.outbox.event(Event::LoadFailed { from });
            }
        }
    }
}

impl Progress {
    fn next_append(&mut self, id: NodeId, round: Round, local: &mut Local) -> Option<Append> {
        if self.next.prev() < local.log.base.index && self.state != PeerState::NeedsSnapshot {
            // The next entry was compacted. A probe shows whether the peer needs a snapshot.
            self.become_probe(self.next, local);
        }
        let heartbeat = self.round_sent < round && (self.heartbeat_due || !self.paused);
        let probes = self.may_probe();
        let can_replicate = self.can_replicate(local);
        if self.next <= local.log.last.index && (probes || can_replicate) {
            let entries = self.take_entries(id, local);
            // On a slow link, the entries in flight would delay the heartbeat past the peer's timeout.
            // A round that only a read has begun may wait, because the next heartbeat confirms it too.
            let ahead = if self.heartbeat_due { self.inflights.bytes() } else { 0 };
            if heartbeat && ahead + entries.size() > PIGGYBACK_BYTES {
                self.loaded = entries;
                return Some(self.empty_append(round, local));
            } else if !entries.is_empty() {
                return Some(self.append_entries(round, local, &entries));
            }
        }
        let commit_advanced = self.commit_due(local).is_some_and(|at| at <= local.now);
        if !heartbeat && !commit_advanced {
            return self.next_loss_check(local);
        }
        Some(if probes {
            self.append_entries(round, local, &Run::default())
        } else {
            self.empty_append(round, local)
        })
    }

    /// Builds a [loss check](crate::progress::LossCheck), if one is due.
    fn next_loss_check(&mut self, local: &Local) -> Option<Append> {
        if !core::mem::take(&mut self.loss_check.is_due) {
            return None;
        }
        let prev = local.log.position_at(self.inflights.queue.back()?.last)?;
        self.seq += 1;
        self.loss_check.seq = self.seq;
        // It may wait long behind the entries, so it brings no new round or commit index.
        let round = self.round_sent;
        Some(Append { seq: self.seq, round, prev, entries: Vec::new(), commit: self.commit_sent })
    }

    /// When to send the commit index without entries, if the peer lacks it. A delay affects only
    /// when the peer applies the entries: they are committed already.
    pub(super) fn commit_due(&self, local: &Local) -> Option<Instant> {
        let is_behind = self.commit_sent < local.log.committed && self.can_replicate(local);
        if !is_behind {
            return None;
        }
        let due = self.commit_sent_at.after(local.commit_interval);
        let may_wait = local.piggybacks && self.awaited <= self.commit_sent;
        Some(if may_wait { due.max(self.notice_at) } else { due })
    }

    fn may_probe(&self) -> bool {
        !self.paused && self.state == PeerState::Probe && self.inflights.queue.is_empty()
    }

    /// Whether more entries may be pipelined. With a full window the peer gets only heartbeats.
    pub(super) fn can_replicate(&self, local: &Local) -> bool {
        let messages = local.config.window_messages;
        let bytes = local.config.window_bytes;
        !self.paused
            && self.state == PeerState::Replicate
            && !self.inflights.is_full(messages, bytes)
    }

    /// Returns one batch of entries from `next` on, or none if they must be loaded first.
    fn take_entries(&mut self, id: NodeId, local: &mut Local) -> Run {
        let next = self.next;
        let log = &mut local.log;
        let bytes_max = local.config.append_bytes;
        let loaded = core::mem::take(&mut self.loaded);
        // The log may have been truncated during the load.
        let fits = |last: &Entry| log.term_at(last.index) == Some(last.term);
        if loaded.first().is_some_and(|first| first.index == next)
            && loaded.last().is_some_and(fits)
        {
            return loaded;
        }
        let cached = log.cached_from();
        let end = log.last.index.next();
        if next >= cached {
            return log.cached(next, end, bytes_max);
        }
        let purpose = Purpose::Replicate(id, local.hard.term);
        if !self.load_failed
            && let Some(load) = local.loads.begin(purpose, next, cached.min(end), bytes_max)
        {
            local.outbox.emit(load);
        }
        Run::default()
    }

    /// Builds an Append and tracks it as in flight. Without entries, it is a probe.
    fn append_entries(&mut self, round: Round, local: &Local, entries: &Run) -> Append {
        let prev = self.next.prev();
        let last = entries.last().map_or(prev, |entry| entry.index);
        let bytes = entries.size();
        self.entries_sent_at = local.now;
        let append = self.append(round, local, prev, entries.to_vec());
        self.inflights.push(Inflight { seq: append.seq, last, bytes, sent_at: local.now });
        if self.state == PeerState::Replicate {
            self.next = last.next();
        }
        append
    }

    /// Builds a heartbeat. Its `prev` is the match index, so it is accepted even if it overtakes
    /// Appends with entries.
    fn empty_append(&mut self, round: Round, local: &Local) -> Append {
        let known = if self.reverted { Index::ZERO } else { self.matched };
        self.append(round, local, known, Vec::new())
    }

    fn append(&mut self, round: Round, local: &Local, prev: Index, entries: Vec<Entry>) -> Append {
        let commit = local.log.committed;
        let prev = local.log.position_at(prev).unwrap_or(Position::ZERO);
        self.seq += 1;
        if self.commit_sent < commit {
            self.commit_sent_at = local.now;
        }
        if self.heartbeat_due && self.round_sent < round {
            self.round_trip.heartbeat_sent(round, local.now);
        }
        self.round_sent = round;
        self.heartbeat_due = false;
        self.commit_sent = commit;
        Append { seq: self.seq, round, prev, entries, commit }
    }

    /// Updates the replication state from a reply that matches up to `reply.last`.
    fn handle_match(&mut self, local: &Local, reply: &AppendReply) {
        let verified = if self.reverted { reply.last } else { reply.last.max(self.matched) };
        let oldest = self.inflights.queue.front().copied();
        match (self.state, oldest) {
            // A later Append has arrived before the oldest, which is either lost or overtaken.
            (PeerState::Probe | PeerState::Replicate, Some(oldest)) if reply.last < oldest.last => {
                if reply.seq > oldest.seq {
                    self.check_if_overdue(oldest.sent_at, local);
                }
            }
            // The reply may only reflect the peer's commit index, so keep the better estimate.
            (PeerState::Probe, None) if verified.next() < self.next => {}
            (PeerState::NeedsSnapshot, _) if reply.last < local.log.base.index => {}
            (PeerState::Replicate, _) => {}
            _ => self.become_replicate(verified.next(), local),
        }
    }

    /// Handles a failed consistency check by probing further back or sending a snapshot.
    fn handle_mismatch(
        &mut self,
        local: &mut Local,
        node: NodeId,
        reply: &AppendReply,
        prev: Index,
        hint: Position,
    ) {
        if prev <= self.matched && !self.reverted {
            // The rejection proves data loss only if its Append was sent after the match was
            // acknowledged. Otherwise it is stale.
            if reply.seq <= self.matched_seq {
                return;
            }
            local.outbox.event(Event::Reverted { node, matched: self.matched, last: reply.last });
            self.reverted = true;
            self.matched_seq = self.seq;
            if local.config.options.fixed_membership {
                // A 2014 peer is identified only by name, so this may be a new node.
                self.matched = Index::ZERO;
                self.reverted = false;
            }
        } else if self.inflights.queue.front().is_none_or(|oldest| reply.seq < oldest.seq) {
            // A later probe has superseded the rejected Append or loss check.
            return;
        }
        if reply.seq == self.loss_check.seq {
            self.record_loss(Loss::Gap, local.now);
        }
        let base = local.log.base.index;
        // The peer may have received more entries since the rejection.
        let has = if self.reverted { hint.index } else { hint.index.max(self.matched) };
        if has < base || prev <= base {
            return self.need_snapshot(local, node);
        }
        self.become_probe(local.log.last_possible_match(hint).index.next(), local);
    }
}
