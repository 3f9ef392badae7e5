//! Downloads a backup from a cluster.
//!
//! The client asks one node for a recent snapshot, and then fetches that snapshot in chunks. A
//! download cannot continue on another node, so each node that is tried starts from the beginning.
//!
//! An *instance* is one lifetime of a cluster: a restore or a recovery creates a new one, with
//! separate data. A *group* is one of many clusters whose nodes share processes, called *hosts*.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use skiff_replica::{NoSnapshot, SnapshotError, transport::Ask};
use tokio::{io::AsyncWrite, time::Instant};

use super::{
    Client,
    cluster::{Cluster, RETRY_DELAY},
    link::Attempt,
    retry::{Policy, Route},
};
use crate::backup::{
    BackedUp, BackupError, CAPTURE_TIMEOUT, Download, Sink, SnapshotProvider, check_target_async,
};

/// The maximum number of attempts per node.
const ROUNDS_MAX: usize = 3;

/// Where a backup is written.
enum Target<'a> {
    File { path: &'a Path, replaces: bool },
    Stream(Sink<'a>),
}

/// The node that a backup is downloaded from.
struct RemoteNode<'a> {
    cluster: &'a Cluster,
    address: &'a str,
    /// How long the node may be unreachable.
    timeout: Duration,
}

impl SnapshotProvider for RemoteNode<'_> {
    /// Retries transient failures. Requests carry an offset, so repeating one is safe.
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
        let route = Route::Download(self.address, timeout);
        let policy = Policy::IdempotentWhile(&mut again);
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
    /// Downloads a backup to a file, like [`Node::backup`](crate::Node::backup), with at most two
    /// chunks in memory. Tries the nodes in turn until one delivers the whole snapshot. A download
    /// resumes if its node is unreachable for less than the timeout. `progress` receives the bytes
    /// written and the total.
    ///
    /// # Errors
    ///
    /// If the file exists and `replaces` is false, no node provides a snapshot, or the file cannot
    /// be written.
    pub async fn backup(
        &self,
        to: &Path,
        replaces: bool,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<BackedUp, BackupError> {
        check_target_async(to, replaces).await?;
        self.backup_from_any(&mut Target::File { path: to, replaces }, &mut progress).await
    }

    /// As [`backup`](Self::backup), to a stream; with the address of a node in `local`, as
    /// [`backup_local`](Self::backup_local). Another node is tried only while nothing has been
    /// written. [`restore`](crate::backup::restore) rejects the partial output of a failure.
    ///
    /// # Errors
    ///
    /// If no node provides a snapshot, the node fails during the download, or writing fails.
    pub async fn backup_to(
        &self,
        mut to: impl AsyncWrite + Send + Unpin,
        local: Option<&str>,
        mut progress: impl FnMut(u64, u64) + Send,
    ) -> Result<BackedUp, BackupError> {
        let target = &mut Target::Stream(Sink::new(&mut to));
        match local {
            Some(address) => self.backup_from(address, target, true, &mut progress).await,
            None => self.backup_from_any(target, &mut progress).await,
        }
    }

    /// Tries the given addresses in turn, and then any other leader that those nodes have named. If
    /// the last failure was a snapshot that disappeared during its download, starts another round,
    /// up to `ROUNDS_MAX`. Returns the last error, but `Disconnected` and `EGROUP` do not hide an
    /// earlier error.
    async fn backup_from_any(
        &self,
        target: &mut Target<'_>,
        progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<BackedUp, BackupError> {
        // This deadline covers only the next two steps. Each download has timeouts of its own.
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        // If the addresses lead to two instances, the backup could come from the wrong one.
        cluster.check_instances(deadline).await.map_err(SnapshotError::from)?;
        // The error to return. This value stays if every node fails with `Disconnected`.
        let mut failed = BackupError::Snapshot(SnapshotError::Disconnected);
        for _ in 0..ROUNDS_MAX {
            // The loop appends the leaders that nodes name, so it cannot use an iterator.
            let mut addresses = cluster.candidates();
            let known = addresses.len();
            // A node that is down, or a group that has not started, would use up a whole timeout.
            addresses.sort_by_cached_key(|at| !cluster.link(at).is_ok_and(|link| link.is_up()));
            let mut tried = 0;
            while let Some(address) = addresses.get(tried).cloned() {
                tried += 1;
                match self.backup_from(&address, target, false, progress).await {
                    Ok(done) => return Ok(done),
                    // The file could not be written or failed verification. No other node is tried,
                    // even if the cause was a corrupt snapshot on this one.
                    Err(error @ (BackupError::Store(_) | BackupError::Exists { .. })) => {
                        return Err(error);
                    }
                    // A stream cannot be rewound, and another node's snapshot would not continue
                    // it.
                    Err(error) if matches!(target, Target::Stream(sink) if sink.has_begun()) => {
                        return Err(error);
                    }
                    // Keep an earlier node's error, which is more informative.
                    Err(BackupError::Snapshot(SnapshotError::Disconnected)) => {}
                    // The same holds for `EGROUP`, as from a host that does not run the group. That
                    // error is recorded only if there is no other.
                    Err(BackupError::Snapshot(error))
                        if error.code() == "EGROUP"
                            && !matches!(
                                failed,
                                BackupError::Snapshot(SnapshotError::Disconnected)
                            ) => {}
                    Err(error) => {
                        // Only the given nodes' hints are followed, which bounds the list.
                        if let BackupError::Snapshot(SnapshotError::NotLeader {
                            leader: Some(leader),
                        }) = &error
                            && tried <= known
                            && !addresses.contains(&leader.address)
                        {
                            addresses.push(leader.address.clone());
                        }
                        failed = error;
                    }
                }
            }
            // `Gone` means that the node has dropped the snapshot, for example for one from the
            // leader. A new download asks for a snapshot again, so it may well succeed.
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
        check_target_async(to, replaces).await?;
        self.backup_from(address, &mut Target::File { path: to, replaces }, true, &mut progress)
            .await
    }

    /// Downloads a backup from one node. With `is_local`, that node consults no quorum.
    async fn backup_from(
        &self,
        address: &str,
        target: &mut Target<'_>,
        is_local: bool,
        progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<BackedUp, BackupError> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        let provider = RemoteNode { cluster, address, timeout: self.timeout };
        // The handshake reveals the cluster instance.
        let link = cluster.link(address).map_err(SnapshotError::from)?;
        if !link.wait_up(deadline).await {
            return Err(link.refused().map_or(SnapshotError::Disconnected, Into::into).into());
        }
        let instance = cluster.instances.first().unwrap_or_default();
        let cluster = &*cluster.name;
        let timeout = self.timeout;
        let capture_timeout = CAPTURE_TIMEOUT.max(timeout);
        let download = Download {
            from: &provider,
            cluster,
            instance,
            is_local,
            capture_timeout,
            chunk_timeout: timeout,
        };
        match target {
            Target::File { path, replaces } => {
                download.run(path, progress).await?.place(path, *replaces).await
            }
            Target::Stream(sink) => download.stream(sink, progress).await,
        }
    }
}
