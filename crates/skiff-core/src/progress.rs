//! What a leader knows of one other member, and how entries are sent to it.
//!
//! ```text
//!             answered: it fits                 needs what is cut off
//!   Probe ────────────────────────▶ Replicate        (any) ────▶ NeedsSnapshot
//!     ▲                                 │
//!     └─────────────────────────────────┘
//!        a refusal, a lost message, a closed connection
//! ```

use alloc::vec::Vec;

use crate::{
    entry::Entry,
    inflights::{Inflight, Inflights},
    local::Local,
    mutants::{Mutant, planted},
    types::{Index, Instant, Position, Round},
};

/// A resend waits at most this many times the shortest election timeout.
pub(crate) const BACKOFF_MAX: u32 = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The member's log equals the leader's up to here, durably. Never goes back.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    pub(crate) state: PeerState,
    /// Appends with entries that are on their way; while probing, the one probe.
    pub(crate) inflights: Inflights,
    /// The connection broke: send signs of life only, until one is answered.
    pub(crate) paused: bool,
    /// The number of the last Append sent.
    pub(crate) seq: u64,
    /// The number of the last Append that had been sent when `matched` last grew.
    pub(crate) matched_seq: u64,
    /// The member was seen to have lost what it had acknowledged, and gets it again.
    pub(crate) reverted: bool,
    /// The newest commit index it was told.
    pub(crate) commit_sent: Index,
    /// The newest round it was sent, and the newest it answered.
    pub(crate) round_sent: Round,
    pub(crate) round_acked: Round,
    /// When it was last heard; at first, when the term of office began.
    pub(crate) last_contact: Instant,
    pub(crate) has_replied: bool,
    /// Old entries that were loaded for it.
    pub(crate) loaded: Vec<Entry>,
    /// A load failed: no other before the next sign of life.
    pub(crate) load_failed: bool,
    /// A heartbeat is due: that is all a member gets whose connection is broken.
    pub(crate) heartbeat_due: bool,
    pub(crate) backoff: u32,
    /// The snapshot it is being sent, or will be.
    pub(crate) snapshot: SnapshotProgress,
}

/// How a leader sees another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// What it has acknowledged as durable.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// When it was last heard in this term.
    pub heard: Option<Instant>,
    /// How entries are sent to it.
    pub state: PeerState,
}

/// How entries are sent to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum PeerState {
    /// One at a time, until it is known where the logs agree.
    #[default]
    Probe,
    /// As fast as the window allows.
    Replicate,
    /// Not at all: it needs a snapshot.
    NeedsSnapshot,
}

/// A snapshot on its way to a member, or to come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SnapshotProgress {
    /// The one that is being sent.
    pub(crate) sending: Option<Position>,
    /// The next is not sent before.
    pub(crate) retry_at: Option<Instant>,
    pub(crate) failures: u32,
    /// The log after this index is kept for it, until it has caught up.
    pub(crate) retain_after: Option<Index>,
    /// How far it was, and since when.
    pub(crate) reached: (Index, Instant),
}

impl Progress {
    /// A member of which nothing is known. `seq` is the highest number that was used for any member
    /// in this term: one that was removed and comes back must not take new Appends for old ones.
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

    /// From now on probes from `next` on, and from no entry that the leader's log no longer has: whether
    /// the member's log reaches so far, the refusal of that probe tells.
    pub(crate) fn become_probe(&mut self, next: Index, local: &Local) {
        let base = local.log.base.index;
        let floor = if self.reverted { base } else { self.matched.max(base) };
        self.state = PeerState::Probe;
        self.next = next.max(floor.next());
        self.inflights = Inflights::default();
        self.loaded.clear();
    }

    /// From now on sends as fast as the window allows, from `next` on.
    pub(crate) fn become_replicate(&mut self, next: Index, local: &Local) {
        self.state = PeerState::Replicate;
        self.next = next;
        let seq = self.inflights.queue.front().map_or(self.seq, |probe| probe.seq);
        self.inflights = Inflights::default();
        // Verified is not durable: the member may still lose it, so it counts as on its way.
        if next.prev() > self.matched {
            let (last, sent_at) = (next.prev(), local.now);
            self.inflights.push(Inflight { seq, last, bytes: 0, sent_at });
        }
        self.loaded.clear();
    }

    /// The member's log is known to equal the leader's up to `index`, durably. Whether that is news.
    pub(crate) fn match_to(&mut self, index: Index) -> bool {
        let grew = index > self.matched;
        if grew {
            (self.matched, self.matched_seq, self.backoff) = (index, self.seq, 0);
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

    /// The member was heard.
    pub(crate) fn record_contact(&mut self, now: Instant, round: Round) {
        self.last_contact = now;
        self.has_replied = true;
        self.paused = false;
        let round = if planted(Mutant::AnyAnswerProves) { self.round_sent } else { round };
        self.round_acked = self.round_acked.max(round.min(self.round_sent));
    }

    /// Whether it was heard within the longest election timeout. One that is new counts so long too.
    pub(crate) const fn is_active(&self, local: &Local) -> bool {
        local.now.since(self.last_contact) <= local.config.max_election_timeout
    }

    /// The connection to the member broke: what was on its way may be lost.
    pub(crate) fn lose_connection(&mut self, local: &Local) {
        if self.state != PeerState::NeedsSnapshot {
            // Before the first answer nothing is known but where the logs were thought to agree.
            let unknown = self.reverted || self.matched == Index::ZERO;
            self.become_probe(if unknown { self.next } else { self.matched.next() }, local);
        }
        self.paused = true;
    }

    /// Whether something sent so long ago must be taken for lost if the member's log does not yet
    /// hold it. The patience doubles with each loss until something arrives.
    pub(crate) fn is_overdue(&mut self, sent_at: Instant, local: &Local) -> bool {
        let timeout = local.config.min_election_timeout << self.backoff;
        let overdue = local.now.since(sent_at) >= timeout && !planted(Mutant::LostIsNotResent);
        if overdue {
            self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        }
        overdue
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
