//! Finds out whether the leader's entries reach no quorum, although its heartbeats do.
//!
//! # The problem
//!
//! A tunnel with a wrong MTU drops large packets and delivers small ones. The followers then answer
//! every heartbeat, so check-quorum is satisfied, but nothing is committed. Time alone cannot tell
//! that from a slow link, on which one large entry may take a minute.
//!
//! # The design
//!
//! The leader counts the proven *losses* of entries on their way to each peer: the connection closed
//! while they were in flight, or the peer rejected a [loss check](crate::progress::LossCheck). A slow
//! link causes neither. Any entry that the peer receives clears the count, even before it is
//! durable, so a stalled disk does not count either.
//!
//! For example, the TCP transport closes a connection whose lane for entries is silent for 2 s. The
//! leader sends the entries again, and the second closure makes the peer *cut off*.

use super::Leader;
use crate::{
    local::Local,
    progress::Progress,
    types::{Index, Instant},
};

/// One loss is an ordinary broken connection.
const LOSSES_MIN: u32 = 2;
/// The losses must go on for this many times `max_election_timeout`, and for this many nanoseconds.
const LOSS_TIMEOUTS: u64 = 2;
const LOSS_TIME_MIN: u64 = 2_000_000_000;

/// The losses since a peer last received a new entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Losses {
    /// The last entry that the peer has received, durably or not.
    received: Index,
    closures: u32,
    gaps: u32,
    /// When the first lost entries were sent.
    since: Option<Instant>,
    /// The nanoseconds from then until the last loss.
    span: u64,
}

/// The proof of a loss.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss {
    Closure,
    Gap,
}

impl Progress {
    pub(crate) fn record_received(&mut self, index: Index) {
        if index > self.losses.received {
            self.losses = Losses { received: index, ..Losses::default() };
        }
    }

    /// Records that the entries in flight are lost, unless the peer has them all.
    pub(crate) fn record_loss(&mut self, loss: Loss, now: Instant) {
        let losses = &mut self.losses;
        let mut in_flight = self.inflights.queue.iter();
        let Some(lost) = in_flight.find(|one| one.bytes > 0 && one.last > losses.received) else {
            return;
        };
        losses.span = now.since(*losses.since.get_or_insert(lost.sent_at));
        match loss {
            Loss::Closure => losses.closures = losses.closures.saturating_add(1),
            Loss::Gap => losses.gaps = losses.gaps.saturating_add(1),
        }
    }

    fn is_cut_off(&self, local: &Local, counts_gaps: bool) -> bool {
        let Losses { closures, gaps, span, .. } = self.losses;
        let count = if counts_gaps { closures.saturating_add(gaps) } else { closures };
        let timeouts = local.config.max_election_timeout.saturating_mul(LOSS_TIMEOUTS);
        let has_lasted = span >= timeouts.max(LOSS_TIME_MIN);
        count >= LOSSES_MIN && has_lasted
    }
}

impl Leader {
    /// See [`Raft::cannot_replicate`](crate::Raft::cannot_replicate).
    pub(crate) fn cannot_replicate(&self, local: &Local, counts_gaps: bool) -> bool {
        if local.log.committed == local.log.last.index {
            return false;
        }
        let members = local.membership();
        let is_active = |id| self.peers.get(&id).is_some_and(|peer| peer.is_active(local));
        let is_cut_off =
            |id| self.peers.get(&id).is_some_and(|peer| peer.is_cut_off(local, counts_gaps));
        let receives_entries = |id| id == local.id() || (is_active(id) && !is_cut_off(id));
        // This leader has the longest log, and so votes for no other. If the others cannot elect
        // one of themselves, it stays, and at least serves reads.
        !members.has_quorum(receives_entries) && members.has_quorum(is_active)
    }
}
