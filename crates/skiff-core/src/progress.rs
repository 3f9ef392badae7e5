//! The leader's replication state for one peer.
//!
//! ```text
//!                logs match                     needs compacted entries
//!   Probe ────────────────────────▶ Replicate        (any) ────▶ NeedsSnapshot
//!     ▲                                 │
//!     └─────────────────────────────────┘
//!      mismatch or closed connection
//! ```

use crate::{
    inflights::{Inflight, Inflights},
    local::Local,
    role::leader::losses::{Loss, Losses},
    round_trip::RoundTrip,
    run::Run,
    types::{Index, Instant, Position, Round},
};

/// The wait for a loss check doubles at most this many times.
pub(crate) const BACKOFF_MAX: u32 = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// `matchIndex`: the peer's log matches and is durable up to here. Never decreases.
    pub(crate) matched: Index,
    /// `nextIndex`: the next entry to send.
    pub(crate) next: Index,
    pub(crate) state: PeerState,
    /// Unacknowledged Appends with entries; while probing, the single probe.
    pub(crate) inflights: Inflights,
    /// The connection broke: send only heartbeats until the peer replies.
    pub(crate) paused: bool,
    /// The sequence number of the last Append sent.
    pub(crate) seq: u64,
    /// The value of `seq` when `matched` last increased.
    pub(crate) matched_seq: u64,
    /// The peer lost entries that it had acknowledged, and is receiving them again.
    pub(crate) reverted: bool,
    pub(crate) commit_sent: Index,
    /// When `commit_sent` last increased.
    pub(crate) commit_sent_at: Instant,
    /// When the last Append with entries, or the last probe, was sent.
    pub(crate) entries_sent_at: Instant,
    /// With piggybacking, a new commit index may wait for further entries until then.
    pub(crate) notice_at: Instant,
    /// A request at the peer waits for the commit index to reach this index.
    pub(crate) awaited: Index,
    pub(crate) round_sent: Round,
    pub(crate) round_acked: Round,
    pub(crate) round_trip: RoundTrip,
    /// See [`Raft::set_promise`](crate::Raft::set_promise).
    pub(crate) promise: u64,
    /// The peer supports no election before this instant of the leader's clock.
    pub(crate) promised_until: Instant,
    /// The time of the last reply; initially, when the leader started tracking the peer.
    pub(crate) last_contact: Instant,
    pub(crate) has_replied: bool,
    /// Entries read from the log store for this peer.
    pub(crate) loaded: Run,
    /// A load failed, and is not retried before the next heartbeat.
    pub(crate) load_failed: bool,
    /// The heartbeat interval elapsed, so even a paused peer gets a heartbeat.
    pub(crate) heartbeat_due: bool,
    pub(crate) loss_check: LossCheck,
    pub(crate) losses: Losses,
    pub(crate) snapshot: SnapshotProgress,
}

/// Finds out whether overdue entries are lost, or only slow.
///
/// A heartbeat can overtake entries, so its reply proves no loss. A *loss check* is an Append without
/// entries that follows them in their own lane, with their last one as its `prev`. The peer rejects it
/// exactly if there is a gap, and the leader then probes as after any mismatch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LossCheck {
    pub(crate) is_due: bool,
    /// The sequence number of the last check.
    pub(crate) seq: u64,
    /// When the last check became due.
    pub(crate) due_at: Instant,
    /// The checks since the match index last increased, up to `BACKOFF_MAX`.
    pub(crate) backoff: u32,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The last index it has acknowledged as durable.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// The time of its last reply in this term.
    pub heard: Option<Instant>,
    /// Its replication mode.
    pub state: PeerState,
}

/// The replication mode of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum PeerState {
    /// One Append at a time, until the leader finds where the logs match.
    #[default]
    Probe,
    /// Pipelined Appends, up to the flow-control window.
    Replicate,
    /// No entries, because the member needs a snapshot first.
    NeedsSnapshot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SnapshotProgress {
    pub(crate) sending: Option<Position>,
    pub(crate) retry_at: Option<Instant>,
    pub(crate) failures: u32,
    /// The log after this index is retained until the peer has caught up.
    pub(crate) retain_after: Option<Index>,
    /// The match index and when it last advanced, to detect a stalled peer.
    pub(crate) reached: Reached,
}

/// A peer's match index, as last recorded to detect a stall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Reached {
    /// The match index.
    pub(crate) index: Index,
    /// When it was recorded.
    pub(crate) at: Instant,
}

impl Progress {
    /// `seq` must be at least the last sequence number sent to any removed peer in this term, so
    /// that a peer that is added again does not mistake new Appends for old ones.
    pub(crate) fn new(next: Index, now: Instant, seq: u64) -> Self {
        Self {
            next,
            last_contact: now,
            seq,
            matched_seq: seq,
            heartbeat_due: true,
            ..Self::default()
        }
    }

    /// Starts probing at `next`, but not before the start of the log. If the peer needs compacted
    /// entries, it rejects that probe.
    pub(crate) fn become_probe(&mut self, next: Index, local: &Local) {
        let base = local.log.base.index;
        let floor = if self.reverted { base } else { self.matched.max(base) };
        self.state = PeerState::Probe;
        self.next = next.max(floor.next());
        self.inflights = Inflights::default();
        self.loaded = Run::default();
    }

    pub(crate) fn become_replicate(&mut self, next: Index, local: &Local) {
        self.state = PeerState::Replicate;
        self.next = next;
        let seq = self.inflights.queue.front().map_or(self.seq, |probe| probe.seq);
        self.inflights = Inflights::default();
        // The peer may still lose entries that are not durable, so they count as in flight.
        if next.prev() > self.matched {
            let last = next.prev();
            let sent_at = local.now;
            self.inflights.push(Inflight { seq, last, bytes: 0, sent_at });
        }
        self.loaded = Run::default();
    }

    /// Records a durable match up to `index`. Returns whether the match index increased.
    pub(crate) fn match_to(&mut self, index: Index) -> bool {
        let grew = index > self.matched;
        if grew {
            self.matched = index;
            self.matched_seq = self.seq;
            self.loss_check = LossCheck::default();
        }
        if index >= self.matched {
            self.reverted = false;
            self.next = self.next.max(index.next());
        }
        if self.state == PeerState::Replicate {
            self.inflights.acknowledge(index);
        }
        grew
    }

    pub(crate) fn record_contact(&mut self, now: Instant, round: Round) {
        self.last_contact = now;
        self.has_replied = true;
        self.paused = false;
        self.round_trip.reply_received(round, now);
        // A delayed reply confirms only the round that it echoes, not a later one.
        self.round_acked = self.round_acked.max(round.min(self.round_sent));
    }

    /// Whether the peer replied, or was added, within `max_election_timeout`.
    pub(crate) const fn is_active(&self, local: &Local) -> bool {
        local.now.since(self.last_contact) <= local.config.max_election_timeout
    }

    /// Falls back to probing, because the messages in flight may be lost.
    pub(crate) fn lose_connection(&mut self, local: &Local) {
        self.record_loss(Loss::Closure, local.now);
        if self.state != PeerState::NeedsSnapshot {
            // Without a known match, keep the current estimate.
            let unknown = self.reverted || self.matched == Index::ZERO;
            self.become_probe(if unknown { self.next } else { self.matched.next() }, local);
        }
        self.paused = true;
    }

    /// Makes a loss check due if the Append sent at `sent_at` is overdue. Each check doubles the wait
    /// for the next, until the match index advances.
    pub(crate) fn check_if_overdue(&mut self, sent_at: Instant, local: &Local) {
        let check = &mut self.loss_check;
        let timeout = local.config.min_election_timeout << check.backoff;
        let is_overdue = local.now.since(sent_at.max(check.due_at)) >= timeout;
        if is_overdue {
            check.is_due = true;
            check.due_at = local.now;
            check.backoff = (check.backoff + 1).min(BACKOFF_MAX);
        }
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            matched: self.matched,
            next: self.next,
            heard: self.has_replied.then_some(self.last_contact),
            state: self.state,
        }
    }
}
