//! Backing a cluster up from outside.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use skiff_replica::{NoSnapshot, SnapshotError, transport::Ask};
use tokio::time::Instant;

use super::{
    Client,
    cluster::{Cluster, RETRY_DELAY},
    link::Attempt,
    retry::{Policy, Route},
};
use crate::backup::{
    BackedUp, BackupError, CAPTURE_TIMEOUT, Download, SnapshotProvider, check_target,
};

/// So often each node is tried at most.
const ROUNDS_MAX: usize = 3;

/// One node of the cluster, which is asked until it answers.
struct RemoteNode<'a> {
    cluster: &'a Cluster,
    address: &'a str,
    /// For how long it may be away.
    timeout: Duration,
}

impl SnapshotProvider for RemoteNode<'_> {
    /// What got no answer is asked again: that is harmless, and goes on where it was.
    async fn ask(&self, ask: Ask, timeout: Duration) -> Result<Bytes, SnapshotError> {
        let end = Instant::now() + self.timeout;
        let mut again = |attempt: &Attempt| {
            let is_transient = matches!(
                download_result(attempt.clone()),
                Err(SnapshotError::Disconnected
                    | SnapshotError::Busy { .. }
                    | SnapshotError::NotLeader { leader: None })
            );
            is_transient && Instant::now() + RETRY_DELAY < end
        };
        let (route, policy) =
            (Route::Download(self.address, timeout), Policy::IdempotentWhile(&mut again));
        download_result(self.cluster.retry(&ask, route, policy, end).await.1)
    }
}

fn download_result(attempt: Attempt) -> Result<Bytes, SnapshotError> {
    match attempt {
        Attempt::Answered(answer) => Ok(answer?),
        Attempt::NotSent | Attempt::Lost => Err(SnapshotError::Disconnected),
        Attempt::TimedOut => Err(SnapshotError::Timeout),
    }
}

impl<M> Client<M> {
    /// Writes a backup of the cluster to a file, as [`Node::backup`](crate::Node::backup) does, over the
    /// network: piece by piece, and never more than two in memory. One node after the other is tried until
    /// one gives all of it; one that was away for less than the time limit is asked to go on where it was.
    /// `progress` is told how many bytes are written, and of how many.
    ///
    /// # Errors
    ///
    /// If the file is there and not to be replaced, if no node gives a snapshot, or if it cannot be written.
    pub async fn backup(
        &self,
        to: &Path,
        replaces: bool,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<BackedUp, BackupError> {
        check_target(to, replaces)?;
        self.cluster
            .check_instances(Instant::now() + self.timeout)
            .await
            .map_err(SnapshotError::from)?;
        let mut failed = BackupError::Snapshot(SnapshotError::Disconnected);
        for _ in 0..ROUNDS_MAX {
            let mut addresses = self.cluster.addresses.clone();
            let mut tried = 0;
            while let Some(address) = addresses.get(tried).cloned() {
                tried += 1;
                match self.backup_from(&address, (to, replaces), false, &mut progress).await {
                    Ok(done) => return Ok(done),
                    Err(error @ (BackupError::Store(_) | BackupError::Exists { .. })) => {
                        return Err(error);
                    }
                    // A node's own reason says more than another node's silence.
                    Err(BackupError::Snapshot(SnapshotError::Disconnected)) => {}
                    Err(error) => {
                        if let BackupError::Snapshot(SnapshotError::NotLeader {
                            leader: Some(leader),
                        }) = &error
                            && tried <= self.cluster.addresses.len()
                            && !addresses.contains(&leader.address)
                        {
                            addresses.push(leader.address.clone());
                        }
                        failed = error;
                    }
                }
            }
            let should_retry = matches!(
                failed,
                BackupError::Snapshot(SnapshotError::Refused { why: NoSnapshot::Gone, .. })
            );
            if !should_retry {
                break;
            }
        }
        Err(failed)
    }

    /// As [`backup`](Self::backup), without a quorum: the file holds the commands that the node at
    /// `address` has applied, and may lack acknowledged ones.
    ///
    /// # Errors
    ///
    /// As [`backup`](Self::backup); also if the node has not replayed its log since it started.
    pub async fn backup_local(
        &self,
        address: &str,
        to: &Path,
        replaces: bool,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<BackedUp, BackupError> {
        check_target(to, replaces)?;
        self.backup_from(address, (to, replaces), true, &mut progress).await
    }

    async fn backup_from(
        &self,
        address: &str,
        (to, replaces): (&Path, bool),
        is_local: bool,
        progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<BackedUp, BackupError> {
        let provider = RemoteNode { cluster: &self.cluster, address, timeout: self.timeout };
        // Which instance it is the node says when it is met.
        let link = self.cluster.link(address).map_err(SnapshotError::from)?;
        if !link.wait_up(Instant::now() + self.timeout).await {
            return Err(SnapshotError::Disconnected.into());
        }
        let instance = self.cluster.instances.first().unwrap_or_default();
        let cluster = &*self.cluster.name;
        let timeout = self.timeout;
        let capture_timeout = CAPTURE_TIMEOUT.max(timeout);
        let download = Download {
            from: &provider,
            to,
            cluster,
            instance,
            is_local,
            capture_timeout,
            chunk_timeout: timeout,
        };
        download.run(progress).await?.place(to, replaces).await
    }
}
