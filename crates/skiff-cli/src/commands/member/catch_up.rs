//! Waits for a new member for as long as it makes progress.
//!
//! An addition, a replacement or a promotion ends once the member has caught up, which takes any
//! time. The leader completes the change without the client, so no fixed timeout suits it.
//!
//! The first request has the usual timeout, so that a cluster without a leader is reported soon.
//! Meanwhile and afterwards, the command follows the member in the cluster's status. It repeats the
//! idempotent request only while the member is not seen joining, because a repetition would undo
//! another operator's cancellation.

use std::{cell::Cell, future::pending, time::Duration};

use skiff::{ChangeError, Client, MemberRole, MemberStatus, PeerStatus, Status};
use skiff_kv::Kv;
use tokio::time::{Instant, sleep};

use super::completion::{self, STATUS_TIMEOUT, UNFINISHED};
use crate::{connect::Nodes, diagnosis::survey, error::Failure};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The wait ends after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a member that needs a snapshot, whose writing and installation show no progress.
const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The member that a change waits for.
pub(super) enum Newcomer<'a> {
    At(String),
    Named(&'a str),
}

enum Ended {
    Completed,
    Cancelled,
}

pub(super) async fn complete<F: Future<Output = Result<(), ChangeError>>>(
    client: &Client<Kv>,
    nodes: &Nodes,
    newcomer: Newcomer<'_>,
    request: impl Fn() -> F,
) -> Result<(), Failure> {
    if nodes.has_timeout {
        return completion::complete(client, nodes, request()).await;
    }
    let has_begun = Cell::new(false);
    let first = async {
        match request().await {
            Err(UNFINISHED) => has_begun.set(true),
            result => return result.map(|()| Ended::Completed),
        }
        pending().await
    };
    let repeat = async || has_begun.get() && request().await.is_ok();
    let observer = client.clone().with_timeout(STATUS_TIMEOUT);
    let change = async {
        tokio::select! {
            result = first => result,
            result = follow(observer, nodes, newcomer, repeat) => result,
        }
    };
    match completion::complete(client, nodes, change).await? {
        Ended::Completed => Ok(()),
        Ended::Cancelled => Err(Failure::failed(format!(
            "another request has cancelled the change; see `skiff member list {}`",
            nodes.flags()
        ))),
    }
}

/// `repeat` returns whether a repetition of the request has found the change complete.
async fn follow(
    client: Client<Kv>,
    nodes: &Nodes,
    mut newcomer: Newcomer<'_>,
    repeat: impl AsyncFn() -> bool,
) -> Result<Ended, ChangeError> {
    // The membership has the address that the node advertises, which may differ from the given one.
    if let Newcomer::At(address) = &mut newcomer
        && let Ok(status) = client.status(address).await
    {
        *address = status.address;
    }
    let mut last_seen: Option<MemberStatus> = None;
    let mut progress = Progress::default();
    let mut progressed_at = Instant::now();
    while progressed_at.elapsed() < progress.stall_timeout() {
        sleep(POLL_INTERVAL).await;
        let survey = survey(&client, &nodes.nodes).await;
        // A follower's view serves if the leader is out of reach, and only if it has a leader.
        let follower = || survey.statuses().find(|status| status.leader.is_some());
        let Some(status) = survey.leader().or_else(follower) else { continue };
        if let Some(member) = newcomer.joining_in(status) {
            // A voter that is being replaced may have the same address.
            let is_member = |peer: &&PeerStatus| peer.address == member.address && !peer.voter;
            if status.peers.iter().find(is_member).is_some_and(|peer| progress.advances_to(peer)) {
                progressed_at = Instant::now();
            }
            last_seen = Some(member.clone());
        } else if last_seen.as_ref().is_some_and(|member| is_cancelled(member, status)) {
            return Ok(Ended::Cancelled);
        } else if repeat().await {
            return Ok(Ended::Completed);
        }
    }
    // The first request has begun the change, whatever became of the later ones.
    Err(UNFINISHED)
}

impl Newcomer<'_> {
    fn joining_in<'s>(&self, status: &'s Status) -> Option<&'s MemberStatus> {
        let is_meant = |member: &&MemberStatus| match self {
            Self::At(address) => member.address == *address,
            Self::Named(name) => member.name == *name,
        };
        let mut members = status.members.iter().filter(is_meant);
        members.find(|member| member.role() == MemberRole::Joining || member.replaces.is_some())
    }
}

/// Whether a member that was seen joining has been removed, or has lost its pending promotion.
fn is_cancelled(joining: &MemberStatus, status: &Status) -> bool {
    // A follower may not have received the member's addition yet.
    if status.leader.as_ref() != Some(&status.id) {
        return false;
    }
    match status.members.iter().find(|member| member.node == joining.node) {
        Some(now) => joining.role() == MemberRole::Joining && now.role() == MemberRole::Learner,
        None => true,
    }
}

/// How far a new member has come.
#[derive(Default)]
struct Progress {
    most_snapshot_bytes: u64,
    least_lag: Option<u64>,
    needs_snapshot: bool,
}

impl Progress {
    /// Returns whether the member has come further than before. A transfer that restarts again and
    /// again does not count. Nor do new entries alone, which also reach a member whose promotion is
    /// blocked.
    fn advances_to(&mut self, peer: &PeerStatus) -> bool {
        let has_entries = peer.matched.is_some_and(|matched| matched > 0);
        self.needs_snapshot = peer.connected && (peer.transfer.is_some() || !has_entries);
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

    const fn stall_timeout(&self) -> Duration {
        if self.needs_snapshot { SNAPSHOT_STALL_TIMEOUT } else { STALL_TIMEOUT }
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
