//! Distinguishes a snapshot transfer that makes progress from one that has stalled.
//!
//! A new member lags for as long as it receives its snapshot, which is no fault. A status has only
//! the bytes received so far, so progress shows only between surveys. For example, a learner with
//! 1 MiB in one survey and 2 MiB in the next is catching up. If it stays at 2 MiB, it lags.
//!
//! Voters are not followed. Until a voter has caught up, the cluster tolerates fewer failures, and an
//! operator must know that before stopping the next node.

use std::{collections::BTreeMap, time::Duration};

use skiff::SnapshotTransfer;
use tokio::time::Instant;

use super::{cluster::Cluster, survey::Survey};

/// At the lowest `--snapshot-rate`, a chunk is sent every four seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The transfers to learners, by node ID.
#[derive(Default)]
pub(crate) struct Transfers(BTreeMap<String, Observed>);

struct Observed {
    latest: SnapshotTransfer,
    /// When the transfer last advanced, or else when it was first seen.
    since: Instant,
    has_advanced: bool,
}

impl Transfers {
    /// Compares a survey with the earlier ones, and sets its `catching_up`. Returns whether some
    /// transfer has neither advanced nor stalled yet, so that a verdict needs another survey.
    pub(crate) fn observe(&mut self, survey: &mut Survey, now: Instant) -> bool {
        let Some(cluster) = Cluster::new(survey) else { return false };
        let Some(leader) = survey.leader() else { return false };
        let mut catching_up = Vec::new();
        let mut is_undecided = false;
        for member in cluster.members.iter().filter(|one| one.is_running && !one.is_voter()) {
            let Some(peer) = member.seen_by(leader) else { continue };
            let node = &member.entry.node;
            let Some(transfer) = peer.transfer else {
                // A failed transfer is remembered, or each restart would get a new timeout.
                if self.0.get(node).is_some_and(|seen| peer.matched >= Some(seen.latest.index)) {
                    self.0.remove(node);
                }
                continue;
            };
            let first = Observed { latest: transfer, since: now, has_advanced: false };
            let seen = self.0.entry(node.clone()).or_insert(first);
            if transfer.index != seen.latest.index {
                // Starting over with another snapshot is not progress.
                seen.latest = transfer;
            } else if transfer.kept > seen.latest.kept {
                *seen = Observed { latest: transfer, since: now, has_advanced: true };
            }
            if now.duration_since(seen.since) < STALL_TIMEOUT {
                catching_up.push(member.name.clone());
                is_undecided |= !seen.has_advanced;
            }
        }
        survey.catching_up = catching_up;
        is_undecided
    }
}
