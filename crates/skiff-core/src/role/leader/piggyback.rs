//! Lets the entries of a busy leader replace its heartbeats and commit notices.
//!
//! # The problem
//!
//! A host may lead hundreds of groups that each get a few commands per second. Such commands form
//! no batches. With three voters, each command needs two Appends and two replies. Heartbeats and
//! *commit notices*, the empty Appends that only bring a new commit index, would add half as many
//! messages again.
//!
//! # The design
//!
//! Every Append has the commit index and restarts the follower's election timer. So a commit notice
//! waits briefly for the next entries, and a heartbeat is postponed while all peers are sent
//! entries and acknowledge them. Both rules only delay messages. Reads and leases rely on rounds
//! alone, so a fault here can cost latency or an election, but not safety.
//!
//! # An example
//!
//! The heartbeat interval is 300 ms, and a client sends one command at a time.
//!
//! 1. The leader sends entry 7 at 0 ms, and commits it at 80 ms. The notice is due at 160 ms.
//! 2. Entry 8 goes out at 90 ms with the commit index 7, so that notice is never sent.
//! 3. The leader commits entry 8 at 170 ms, and no command follows. The leader sends the notice at
//!    250 ms, and the next heartbeat at 390 ms.

use super::Leader;
use crate::{local::Local, progress::Progress, types::Instant};

/// A heartbeat is postponed by at most this many times `max_election_timeout`, because its timer
/// also drives the leader's checks of its own disk and of the log that it retains.
const POSTPONEMENT_TIMEOUTS: u64 = 4;
/// If entries are lost, a follower may receive nothing for two heartbeat intervals. So heartbeats
/// are postponed only if `min_election_timeout` has this many intervals.
const INTERVALS_PER_TIMEOUT: u64 = 3;

impl Leader {
    /// Lets the next commit index wait for further entries, for as long as the last ones took to
    /// commit. Called just before the commit index advances.
    pub(super) fn delay_commit_notices(&mut self, local: &Local) {
        if !local.piggybacks {
            return;
        }
        let committed = local.log.committed;
        let is_steady = self.is_steady(local);
        let longest = local.config.heartbeat_interval / 2;
        for peer in self.peers.values_mut() {
            if !is_steady {
                peer.notice_at = local.now;
            } else if peer.commit_sent == committed {
                // Otherwise a notice is waiting already, and keeps its deadline.
                let latency = local.now.since(peer.entries_sent_at);
                peer.notice_at = local.now.after(latency.min(longest));
            }
        }
    }

    /// When the next heartbeat round must begin.
    pub(super) fn heartbeat_due_at(&self, local: &Local) -> Instant {
        if !local.piggybacks || !self.may_postpone_heartbeat(local) {
            return self.heartbeat_at;
        }
        // Entries may be lost, or wait for a slow disk. A follower answers a round in both cases,
        // so the oldest unacknowledged entries count.
        let sent_at = |peer: &Progress| {
            let unacknowledged = peer.inflights.queue.front();
            unacknowledged.map_or(peer.entries_sent_at, |append| append.sent_at)
        };
        let Some(oldest) = self.peers.values().map(sent_at).min() else { return self.heartbeat_at };
        let longest = local.config.max_election_timeout.saturating_mul(POSTPONEMENT_TIMEOUTS);
        let latest = self.heartbeat_at.after(longest);
        oldest.after(local.config.heartbeat_interval).clamp(self.heartbeat_at, latest)
    }

    /// Only a round renews a lease, repeats the lost round of a read, or reaches a peer that is
    /// sent no entries. A leader with a lagging disk needs the timer to find a successor.
    fn may_postpone_heartbeat(&self, local: &Local) -> bool {
        let config = &local.config;
        config.heartbeat_interval <= config.min_election_timeout / INTERVALS_PER_TIMEOUT
            && local.leasing.is_none()
            && self.reads.is_empty()
            && self.is_steady(local)
            && !self.has_lagging_disk(local)
            && self.peers.values().all(|peer| peer.can_replicate(local))
    }

    /// Whether no change of leader or of membership is in progress. Those must not be slowed down.
    pub(super) fn is_steady(&self, local: &Local) -> bool {
        local.log.committed >= self.term_start
            && local.log.committed >= local.members.latest().0
            && local.membership().wishes.is_empty()
            && self.changes.waiting.is_none()
            && self.changes.leaving.is_none()
            && self.transfer.is_none()
    }
}
