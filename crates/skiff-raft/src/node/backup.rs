//! Backups of a running node.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use skiff_replica::{LocalRequest, SnapshotError, Snapshots, transport::Ask};
use tokio::{io::AsyncWrite, time::timeout};

use super::Node;
use crate::backup::{
    BackedUp, BackupError, Download, Sink, SnapshotProvider, check_target_async, invalid_response,
};

impl<M: Snapshots> SnapshotProvider for Node<M> {
    async fn ask(&self, ask: Ask, chunk_timeout: Duration) -> Result<Bytes, SnapshotError> {
        let Ask::Backup { position, offset, bytes_max } = ask else {
            return Err(invalid_response("not a backup request"));
        };
        Ok(self
            .admin_request(LocalRequest::Backup { position, offset, bytes_max }, chunk_timeout)
            .await?)
    }
}

impl<M: Snapshots> Node<M> {
    /// Writes a backup to a new file while the node keeps serving. The backup is a snapshot with
    /// every command acknowledged before this call. The file gets its name once it is complete,
    /// durable and verified. Takes at most the [backup timeout](crate::Options::backup_timeout).
    ///
    /// Dropping the future leaves no file behind. If the file system cannot sync a directory, the
    /// file is kept, and a warning is logged that a crash could still lose its name.
    ///
    /// The backup needs a quorum. It includes the sessions, but no items of the change feed.
    ///
    /// # Errors
    ///
    /// If the file exists, no leader confirms the commit index, or the snapshot cannot be taken,
    /// read or written.
    pub async fn backup(&self, to: impl AsRef<Path>) -> Result<BackedUp, BackupError> {
        self.write_backup(to.as_ref(), false).await
    }

    /// As [`backup`](Self::backup), without a quorum: the file holds the commands that this node
    /// has applied, and may lack acknowledged ones.
    ///
    /// # Errors
    ///
    /// As [`backup`](Self::backup). A node that restarted without a quorum has not replayed its
    /// log; use [`recover::backup`](crate::recover::backup) then.
    pub async fn backup_local(&self, to: impl AsRef<Path>) -> Result<BackedUp, BackupError> {
        let deadline = crate::clock::deadline_after(self.options().command_timeout);
        self.shared().replayed(deadline).await.map_err(SnapshotError::from)?;
        self.write_backup(to.as_ref(), true).await
    }

    /// As [`backup`](Self::backup), to a stream, in bounded memory.
    /// [`restore`](crate::backup::restore) rejects the partial output of a failure.
    ///
    /// Only a restore verifies what the stream has stored.
    ///
    /// # Errors
    ///
    /// If no leader confirms the commit index, the snapshot cannot be taken or read, or writing
    /// fails.
    pub async fn backup_to(
        &self,
        to: impl AsyncWrite + Send + Unpin,
    ) -> Result<BackedUp, BackupError> {
        self.stream_backup(to, false).await
    }

    /// As [`backup_local`](Self::backup_local), to a stream. Internal; not a stable API.
    #[doc(hidden)]
    pub async fn backup_local_to(
        &self,
        to: impl AsyncWrite + Send + Unpin,
    ) -> Result<BackedUp, BackupError> {
        self.stream_backup(to, true).await
    }

    async fn stream_backup(
        &self,
        mut to: impl AsyncWrite + Send + Unpin,
        is_local: bool,
    ) -> Result<BackedUp, BackupError> {
        let download = self.download(is_local).await;
        let mut sink = Sink::new(&mut to);
        let limit = self.options().backup_timeout;
        let streamed = timeout(limit, download.stream(&mut sink, &mut |_, _| {})).await;
        streamed.map_err(|_| SnapshotError::Timeout)?
    }

    async fn write_backup(&self, to: &Path, is_local: bool) -> Result<BackedUp, BackupError> {
        check_target_async(to, false).await?;
        let download = self.download(is_local).await;
        let downloaded =
            timeout(self.options().backup_timeout, download.run(to, &mut |_, _| {})).await;
        downloaded.map_err(|_| SnapshotError::Timeout)??.place(to, false).await
    }

    async fn download(&self, is_local: bool) -> Download<'_, Self> {
        let instance = self.status().await.instance_id();
        Download {
            from: self,
            is_local,
            cluster: self.cluster(),
            instance,
            capture_timeout: self.options().backup_timeout,
            chunk_timeout: self.options().command_timeout,
        }
    }
}
