//! Members that need what the log no longer has get a snapshot (dissertation chapter 5,
//! InstallSnapshot). The core says to whom and when; the bytes travel elsewhere.

use super::Leader;
use crate::{
    inflights::Inflights,
    local::Local,
    mutants::{Mutant, planted},
    output::{Event, Output},
    progress::{PeerState, Progress},
    types::{Index, NodeId, Position},
};

/// The log is kept for a member that is on its way back as long as it was heard within so many longest
/// election timeouts.
const PATIENCE: u64 = 20;
/// Behind a member that follows the log is kept up to so many bytes: if it lacks more it gets a snapshot.
const HELD_BYTES: usize = 64 << 20;
/// After a failure the next try waits for a longest election timeout, and for twice as long each time up
/// to so many doublings.
const DOUBLINGS_MAX: u32 = 5;

impl Leader {
    /// No entry after this one may be given up: members that are being brought back need them next.
    pub(crate) fn holds(&self, local: &Local) -> Index {
        let patience = PATIENCE * local.config.max_election_timeout;
        let least = local.log.window_start(u64::MAX, HELD_BYTES);
        let hold = |(id, peer): (&NodeId, &Progress)| match peer.supply.hold {
            // All that comes while a snapshot travels is needed next. The receiver may have lost
            // entries that it once had.
            Some(hold) if peer.state != PeerState::Replicate || peer.reverted => Some(hold),
            Some(hold) => Some(hold.max(peer.matched)),
            None if peer.state == PeerState::NeedsSnapshot => None,
            None => local.membership().learners.contains(id).then(|| peer.matched.max(least)),
        };
        let heard = |peer: &(&NodeId, &Progress)| local.now.since(peer.1.heard) <= patience;
        let held = self.peers.iter().filter(heard).filter_map(hold).min();
        let held = held.map(|held| held.max(self.released));
        held.filter(|_| !planted(Mutant::CompactsUnderTransfer)).unwrap_or(Index(u64::MAX))
    }

    /// Sends snapshots to whoever needs one and gets none, and lets go of the log that was kept for those
    /// who have caught up.
    pub(super) fn tend_snapshots(&mut self, local: &mut Local) {
        // Who is behind this would be passed by the next compaction.
        let near = local.log.window_start(local.config.keep_entries, local.config.keep_bytes);
        for (id, progress) in &mut self.peers {
            if progress.state == PeerState::NeedsSnapshot {
                progress.send_snapshot(local, *id);
            } else if progress.supply.hold.is_some()
                && progress.supply.sending.is_none()
                && (progress.matched >= near || progress.stands_still(local))
            {
                progress.supply.hold = None;
            }
        }
        // No snapshot may follow that would do it: a full disk takes no commands.
        if local.withheld > Index::ZERO && self.holds(local) >= local.withheld {
            local.compact(self.holds(local));
        }
    }
}

impl Progress {
    /// Whether a member that has a snapshot has got no further since for long, as if its disk hung.
    fn stands_still(&mut self, local: &Local) -> bool {
        if self.reverted || self.matched > self.supply.reached.0 {
            self.supply.reached = (self.matched, local.now);
        }
        local.now.since(self.supply.reached.1) > PATIENCE * local.config.max_election_timeout
    }

    /// A snapshot has arrived at the member and is durable there, or it has not and will not.
    pub(crate) fn snapshot_sent(&mut self, local: &Local, position: Position, arrived: bool) {
        let supply = &mut self.supply;
        if supply.sending.take_if(|sending| *sending == position).is_none() {
            return;
        }
        if !arrived {
            let pause = local.config.max_election_timeout << supply.failures.min(DOUBLINGS_MAX);
            supply.failures = supply.failures.saturating_add(1);
            (supply.again_at, supply.hold) = (Some(local.now.after(pause)), None);
        } else if self.state == PeerState::NeedsSnapshot {
            (supply.failures, supply.reached) = (0, (self.matched, local.now));
            self.become_probe(position.index.next(), local);
        }
    }

    /// The member needs what the log no longer has.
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
        let supply = &mut self.supply;
        let waits = supply.again_at.is_some_and(|at| local.now < at);
        if waits || position == Position::ZERO || supply.sending.is_some() {
            return;
        }
        (supply.again_at, supply.sending) = (None, Some(position));
        supply.hold = Some(position.index);
        local.outbox.tell(Output::SendSnapshot { to, position });
    }
}
