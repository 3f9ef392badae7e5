//! Waits for a new member for as long as it makes progress.
//!
//! An addition, a replacement or a promotion ends once the member has caught up, which takes any
//! time. The leader completes the change without the client, so no fixed timeout suits it.
//!
//! The first request has the usual timeout, so that a cluster without a leader is reported soon. If
//! that request has begun the change, a second one waits without a timeout, and the command gives up
//! once the leader's status shows no progress. Repeating short requests instead would undo another
//! operator's cancellation.

use std::{collections::BTreeMap, time::Duration};

use skiff::{ChangeError, Client, MemberRole, PeerStatus, Status};
use skiff_kv::Kv;
use tokio::time::{Instant, sleep};

use super::completion::{self, STATUS_TIMEOUT, UNFINISHED};
use crate::{
    connect::Nodes,
    diagnosis::survey,
    error::Failure,
    output::{self, escaped},
};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The wait ends after this long without progress. It allows for the steps that show none: writing
/// a snapshot, installing it, and applying the log.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// `request` sends the idempotent change with the client that it is given.
pub(super) async fn complete(
    client: &Client<Kv>,
    nodes: &Nodes,
    request: impl AsyncFn(&Client<Kv>) -> Result<(), ChangeError>,
) -> Result<(), Failure> {
    let change = async {
        let first = request(client).await;
        if nodes.has_timeout || !matches!(first, Err(UNFINISHED)) {
            return first;
        }
        tokio::select! {
            result = continue_waiting(client, &request) => result,
            () = await_stall(client, nodes) => Err(UNFINISHED),
        }
    };
    completion::complete(client, nodes, change).await
}

async fn continue_waiting(
    client: &Client<Kv>,
    request: impl AsyncFn(&Client<Kv>) -> Result<(), ChangeError>,
) -> Result<(), ChangeError> {
    let patient = client.clone().with_timeout(Duration::MAX);
    loop {
        match request(&patient).await {
            Ok(()) => return Ok(()),
            // A leader ends every request after an hour.
            Err(ChangeError::Timeout { .. }) => sleep(POLL_INTERVAL).await,
            // The first request has begun the change, whatever became of this one.
            Err(error) => {
                output::note(escaped(&error.to_string()));
                return Err(UNFINISHED);
            }
        }
    }
}

async fn await_stall(client: &Client<Kv>, nodes: &Nodes) {
    let client = client.clone().with_timeout(STATUS_TIMEOUT);
    let mut new_members = BTreeMap::<String, Progress>::new();
    let mut progressed_at = Instant::now();
    while progressed_at.elapsed() < STALL_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        let survey = survey(&client, &nodes.nodes).await;
        for peer in survey.leader().into_iter().flat_map(joining_peers) {
            if new_members.entry(peer.address.clone()).or_default().advances_to(peer) {
                progressed_at = Instant::now();
            }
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
struct Progress {
    most_snapshot_bytes: u64,
    least_lag: Option<u64>,
}

impl Progress {
    /// Returns whether the member has come further than before. A transfer that restarts again and
    /// again does not count. Nor do new entries alone, which also reach a member whose promotion is
    /// blocked.
    fn advances_to(&mut self, peer: &PeerStatus) -> bool {
        match (peer.transfer, peer.trails_by) {
            (Some(transfer), _) if transfer.kept > self.most_snapshot_bytes => {
                self.most_snapshot_bytes = transfer.kept;
                // The lag has grown during the transfer.
                self.least_lag = None;
                true
            }
            (None, Some(lag)) if self.least_lag.is_none_or(|least| lag < least) => {
                self.least_lag = Some(lag);
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff::SnapshotTransfer;

    use super::*;

    #[test]
    fn only_more_of_a_snapshot_or_a_smaller_lag_is_progress() {
        let mut progress = Progress::default();
        let mut advances = |kept: Option<u64>, lag| {
            let mut peer = PeerStatus::default();
            peer.trails_by = Some(lag);
            peer.transfer = kept.map(|kept| {
                let mut transfer = SnapshotTransfer::default();
                transfer.kept = kept;
                transfer
            });
            progress.advances_to(&peer)
        };
        assert!(advances(Some(100), 50));
        assert!(advances(Some(200), 60));
        assert!(!advances(Some(200), 70));
        assert!(!advances(Some(100), 70), "the transfer has restarted");
        assert!(advances(None, 80));
        assert!(advances(None, 2));
        assert!(!advances(None, 5));
        assert!(!advances(None, 2));
    }
}
