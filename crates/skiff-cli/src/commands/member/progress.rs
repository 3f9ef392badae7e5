//! Shows what a slow membership change is waiting for, and decides when it has stalled.

use std::{collections::BTreeMap, time::Duration};

use indicatif::HumanBytes;
use skiff::{Client, MemberRole, PeerStatus, Status};
use skiff_kv::Kv;
use tokio::time::Instant;

use crate::{
    connect::{Nodes, connection_error},
    diagnosis::survey,
    output::{self, escaped},
};

/// Most changes complete within this time, and so print no progress.
const INTERVAL: Duration = Duration::from_secs(3);
/// Without `--timeout`, the wait ends after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Prints a line on stderr whenever the leader's view of the change differs from the last one.
/// Returns once the change has stalled, and never if the user has set a timeout.
pub(super) async fn show(client: Client<Kv>, nodes: &Nodes) {
    let mut shown = String::new();
    let mut new_members = BTreeMap::<String, CatchUp>::new();
    let mut progressed_at = Instant::now();
    while nodes.has_timeout || progressed_at.elapsed() < STALL_TIMEOUT {
        tokio::time::sleep(INTERVAL).await;
        let survey = survey(&client, &nodes.nodes).await;
        for peer in survey.leader().into_iter().flat_map(joining_peers) {
            if new_members.entry(peer.address.clone()).or_default().advances_to(peer) {
                progressed_at = Instant::now();
            }
        }
        let line = survey.leader().map_or_else(|| "no leader responds".to_owned(), describe);
        if line != shown {
            output::note(format_args!("waiting: {}", escaped(&line)));
            shown = line;
        }
    }
}

fn joining_peers(leader: &Status) -> impl Iterator<Item = &PeerStatus> {
    let is_joining = |address: &str| {
        let mut members = leader.members.iter().filter(|member| member.address == address);
        members.any(|member| member.role() == MemberRole::Joining || member.replaces.is_some())
    };
    // A voter that is being replaced may have the same address.
    leader.peers.iter().filter(move |peer| !peer.voter && is_joining(&peer.address))
}

/// How far a new member has come.
#[derive(Default)]
struct CatchUp {
    snapshot_bytes: u64,
    least_lag: Option<u64>,
}

impl CatchUp {
    /// Returns whether the member has received more of a snapshot, or lags less than ever since.
    /// New entries alone are no progress: they also reach a member whose promotion is blocked.
    fn advances_to(&mut self, peer: &PeerStatus) -> bool {
        if let Some(transfer) = peer.transfer {
            let has_advanced = transfer.kept != self.snapshot_bytes;
            *self = Self { snapshot_bytes: transfer.kept, least_lag: None };
            return has_advanced;
        }
        let Some(lag) = peer.trails_by else { return false };
        let has_advanced = self.least_lag.is_none_or(|least| lag < least);
        if has_advanced {
            self.least_lag = Some(lag);
        }
        has_advanced
    }
}

fn describe(leader: &Status) -> String {
    let mut reasons = leader.change_waits(|bytes| HumanBytes(bytes).to_string());
    // An invited node that does not respond is no member yet.
    for error in leader.connection_errors.iter().filter(|error| !error.incoming) {
        reasons.push(connection_error(&leader.id, error));
    }
    if reasons.is_empty() {
        return "the leader needs a response from the node concerned, or from a majority"
            .to_owned();
    }
    reasons.join("; ")
}

#[cfg(test)]
mod tests {
    use skiff::SnapshotTransfer;

    use super::*;

    #[test]
    fn only_more_of_a_snapshot_or_a_smaller_lag_is_progress() {
        let mut member = CatchUp::default();
        let mut advances = |kept: Option<u64>, lag| {
            let mut peer = PeerStatus::default();
            peer.trails_by = Some(lag);
            peer.transfer = kept.map(|kept| {
                let mut transfer = SnapshotTransfer::default();
                transfer.kept = kept;
                transfer
            });
            member.advances_to(&peer)
        };
        assert!(advances(Some(100), 50));
        assert!(advances(Some(200), 60));
        assert!(!advances(Some(200), 70));
        assert!(advances(None, 80));
        assert!(advances(None, 2));
        assert!(!advances(None, 5));
        assert!(!advances(None, 2));
    }
}
