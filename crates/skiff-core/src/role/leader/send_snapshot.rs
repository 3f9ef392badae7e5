//! The leader's side of InstallSnapshot (dissertation chapter 5): when to send a snapshot, and
//! which entries to retain meanwhile. The driver transfers the data.

use super::Leader;
use crate::{
    inflights::Inflights,
    local::Local,
    output::{Event, Output},
    progress::{PeerState, Progress, Reached},
    types::{Index, NodeId, Position},
};

/// How long entries are retained for a silent or stalled peer, in multiples of
/// `max_election_timeout`.
const RETAIN_TIMEOUTS: u64 = 20;
/// Maximum bytes retained for a learner. A learner that lags further gets a snapshot.
const LEARNER_RETAINED_BYTES: usize = 64 << 20;
/// The retry delay starts at `max_election_timeout` and doubles at most this many times.
const DOUBLINGS_MAX: u32 = 5;

impl Leader {
    /// The last index that may be compacted. Peers that are catching up need the later entries.
    pub(crate) fn compaction_limit(&self, local: &Local) -> Index {
        let timeout = RETAIN_TIMEOUTS * local.config.max_election_timeout;
        let floor = local.log.window_start(u64::MAX, LEARNER_RETAINED_BYTES);
        let needed = |(id, peer): (&NodeId, &Progress)| match peer.snapshot.retain_after {
            // The peer needs every entry after the snapshot. Its match index is unreliable,
            // because it may have lost entries.
            Some(index) if peer.state != PeerState::Replicate || peer.reverted => Some(index),
            Some(index) => Some(index.max(peer.matched)),
            None if peer.state == PeerState::NeedsSnapshot => None,
            None => local.membership().learners.contains(id).then(|| peer.matched.max(floor)),
        };
        let is_recent =
            |peer: &(&NodeId, &Progress)| local.now.since(peer.1.last_contact) <= timeout;
        let limit = self.peers.iter().filter(is_recent).filter_map(needed).min();
        limit.map_or(Index(u64::MAX), |limit| limit.max(self.released))
    }

    /// Sends snapshots that are due, and stops retaining entries for peers that have caught up.
    pub(super) fn tick_snapshots(&mut self, local: &mut Local) {
        // The next compaction would overtake a peer that is behind this index.
        let window_start =
            local.log.window_start(local.config.keep_entries, local.config.keep_bytes);
        for (id, progress) in &mut self.peers {
            if progress.state == PeerState::NeedsSnapshot {
                progress.send_snapshot(local, *id);
            } else if progress.snapshot.retain_after.is_some()
                && progress.snapshot.sending.is_none()
                && (progress.matched >= window_start || progress.is_stalled(local))
            {
                progress.snapshot.retain_after = None;
            }
        }
        // Compact now: on a full disk no commands are accepted, so no further snapshot may come.
        if local.deferred_compaction > Index::ZERO
            && self.compaction_limit(local) >= local.deferred_compaction
        {
            local.compact(self.compaction_limit(local));
        }
    }
}

impl Progress {
    /// Whether the peer has made no progress for `RETAIN_TIMEOUTS`, as with a hung disk.
    fn is_stalled(&mut self, local: &Local) -> bool {
        if self.reverted || self.matched > self.snapshot.reached.index {
            self.snapshot.reached = Reached { index: self.matched, at: local.now };
        }
        local.now.since(self.snapshot.reached.at)
            > RETAIN_TIMEOUTS * local.config.max_election_timeout
    }

    /// Handles the end of a snapshot transfer: probes after success, backs off after failure.
    pub(crate) fn snapshot_sent(&mut self, local: &Local, position: Position, arrived: bool) {
        let snapshot = &mut self.snapshot;
        if snapshot.sending.take_if(|sending| *sending == position).is_none() {
            return;
        }
        if !arrived {
            let pause = local.config.max_election_timeout << snapshot.failures.min(DOUBLINGS_MAX);
            snapshot.failures = snapshot.failures.saturating_add(1);
            snapshot.retry_at = Some(local.now.after(pause));
            snapshot.retain_after = None;
        } else if self.state == PeerState::NeedsSnapshot {
            snapshot.failures = 0;
            snapshot.reached = Reached { index: self.matched, at: local.now };
            self.become_probe(position.index.next(), local);
        }
    }

    pub(super) fn need_snapshot(&mut self, local: &mut Local, node: NodeId) {
        if self.state != PeerState::NeedsSnapshot {
            self.state = PeerState::NeedsSnapshot;
            self.inflights = Inflights::default();
            local.outbox.event(Event::NeedsSnapshot { node, next: self.next });
        }
        self.send_snapshot(local, node);
    }

    fn send_snapshot(&mut self, local: &mut Local, to: NodeId) {
        let position = local.snapshot;
        let snapshot = &mut self.snapshot;
        let waits = snapshot.retry_at.is_some_and(|at| local.now < at);
        if waits || position == Position::ZERO || snapshot.sending.is_some() {
            return;
        }
        snapshot.retry_at = None;
        snapshot.sending = Some(position);
        snapshot.retain_after = Some(position.index);
        local.outbox.emit(Output::SendSnapshot { to, position });
    }
}
