//! Backs up a running cluster to a file, and restores a new cluster from such a file.

pub(crate) mod publish;
mod restore;
mod stream;

use std::{
    future::Future,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    Index, InstanceId, NoSnapshot, Outcome, SnapshotError, Term,
    storage::{SnapshotInfo, SnapshotMeta, StoreError},
    transport::{Ask, Body, Offer, wire},
};
use skiff_wal::{
    backup::{BackupWriter, CompleteBackup},
    portable,
};
use thiserror::Error;
use tokio::task::spawn_blocking;

pub use self::restore::{Restore, RestoreError, Restored, restore, restore_any, restore_from};
pub(crate) use self::{
    publish::publish,
    restore::{check_machine_format, is_valid_name},
    stream::Sink,
};

/// The bytes to request at a time.
const CHUNK_BYTES: u32 = 1 << 20;
/// How long a node may take to create the snapshot for a backup.
pub(crate) const CAPTURE_TIMEOUT: Duration = Duration::from_secs(600);

/// The description of a complete, verified backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackedUp {
    /// The index of its last entry.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The cluster instance that it was taken from.
    pub instance: InstanceId,
    /// The size of the state, in bytes.
    pub size: u64,
    /// The checksum of the state.
    pub checksum: u32,
}

impl BackedUp {
    pub(crate) const fn of(SnapshotInfo { meta, size, checksum }: &SnapshotInfo) -> Self {
        let index = meta.position.index;
        let term = meta.position.term;
        Self { index, term, instance: meta.instance, size: *size, checksum: *checksum }
    }
}

/// Why a backup failed. The target path is unchanged.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The target file exists.
    #[error("{} already exists", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// No node provided a snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The file could not be written, or failed verification.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stream could not be written.
    #[error("cannot write the backup: {0}")]
    Write(Arc<io::Error>),
}

impl BackupError {
    /// Always [`Outcome::NotApplied`]: a failed backup never produces a file.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

/// A local or remote node that serves a snapshot in chunks.
pub(crate) trait SnapshotProvider: Sync {
    /// Requests the snapshot's description or a chunk.
    fn ask(
        &self,
        ask: Ask,
        chunk_timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, SnapshotError>> + Send;
}

/// Copies a snapshot into a file or a stream.
pub(crate) struct Download<'a, G> {
    pub(crate) from: &'a G,
    pub(crate) cluster: &'a str,
    pub(crate) instance: InstanceId,
    /// Whether to copy the node's own state without consulting a quorum.
    pub(crate) is_local: bool,
    /// The timeout for creating the snapshot.
    pub(crate) capture_timeout: Duration,
    /// The timeout for each chunk.
    pub(crate) chunk_timeout: Duration,
}

/// Removes an incomplete file when dropped, even if a blocking task still uses it.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _already_renamed = portable::remove_file(&self.0);
    }
}

/// A complete backup that still has its temporary name.
pub(crate) struct Downloaded {
    backup: CompleteBackup,
    info: SnapshotInfo,
    unfinished: PartialFile,
}

impl Downloaded {
    /// Renames the file to `to`, after checking again that the target may be written.
    pub(crate) async fn place(self, to: &Path, replaces: bool) -> Result<BackedUp, BackupError> {
        check_target_async(to, replaces).await?;
        let Self { backup, info, unfinished } = self;
        let to = to.to_owned();
        blocking(move || publish(backup, &unfinished.0, &to).map(|()| drop(unfinished))).await?;
        Ok(BackedUp::of(&info))
    }
}

impl<G: SnapshotProvider> Download<'_, G> {
    /// Copies the whole snapshot. Dropping the future removes the partial file.
    pub(crate) async fn run(
        &self,
        to: &Path,
        progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<Downloaded, BackupError> {
        let info = self.begin().await?;
        let path = to.to_owned();
        let cluster = self.cluster.to_owned();
        let expected = info.clone();
        let mut writer = blocking(move || BackupWriter::create(&path, &cluster, &expected)).await?;
        let unfinished = PartialFile(writer.unfinished());
        let mut chunk = self.chunk(&info, 0).await?;
        while !chunk.is_empty() {
            let bytes = chunk.clone();
            let offset = writer.size() + bytes.len() as u64;
            // Fetch the next chunk while writing this one.
            let (written, next) = tokio::join!(
                blocking(move || writer.write(&bytes).map(|()| writer)),
                self.chunk(&info, offset)
            );
            (writer, chunk) = (written?, next?);
            progress(offset, info.size);
        }
        let backup = blocking(move || writer.complete()).await?;
        Ok(Downloaded { backup, info, unfinished })
    }

    /// Has the node take a snapshot, and returns its description.
    async fn begin(&self) -> Result<SnapshotInfo, SnapshotError> {
        let offset = if self.is_local { Ask::LOCAL_BACKUP } else { 0 };
        let begin = Ask::Backup { position: None, offset, bytes_max: 0 };
        let offer_bytes = self.from.ask(begin, self.capture_timeout).await?;
        decode_offer(offer_bytes, self.instance)
    }

    /// Fetches the chunk at `offset`. It is empty at the end of the snapshot.
    async fn chunk(&self, info: &SnapshotInfo, offset: u64) -> Result<Bytes, BackupError> {
        if offset >= info.size {
            return Ok(Bytes::new());
        }
        let position = Some(info.meta.position);
        let chunk = Ask::Backup { position, offset, bytes_max: CHUNK_BYTES };
        let bytes = self.from.ask(chunk, self.chunk_timeout).await?;
        if bytes.is_empty() || offset + bytes.len() as u64 > info.size {
            return Err(invalid_response(
                "a chunk is empty or extends past the end of the snapshot",
            )
            .into());
        }
        Ok(bytes)
    }
}

/// Fails if the target exists and must not be replaced.
pub(crate) fn check_target(to: &Path, replaces: bool) -> Result<(), BackupError> {
    let Ok(existing) = std::fs::symlink_metadata(to) else { return Ok(()) };
    if !existing.is_file() && !existing.is_symlink() {
        let reason =
            format!("{} exists and is not a regular file; choose another path", to.display());
        return Err(StoreError::Misuse(reason).into());
    }
    if replaces { Ok(()) } else { Err(BackupError::Exists { path: to.to_owned() }) }
}

/// Runs [`check_target`] on a blocking thread.
pub(crate) async fn check_target_async(to: &Path, replaces: bool) -> Result<(), BackupError> {
    let to = to.to_owned();
    blocking(move || Ok(check_target(&to, replaces))).await?
}

async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, BackupError> {
    let done = spawn_blocking(run).await;
    Ok(done.map_err(|error| StoreError::Other(format!("the backup writer panicked: {error}")))??)
}

/// Decodes the node's description of its snapshot.
fn decode_offer(offer_bytes: Bytes, instance: InstanceId) -> Result<SnapshotInfo, SnapshotError> {
    let envelope =
        wire::decode(offer_bytes).map_err(|error| invalid_response(&error.to_string()))?;
    let Body::Offer(offer) = envelope.body else {
        return Err(invalid_response("expected a snapshot description"));
    };
    let Offer { position, time, membership, terms, machine_version, codec, size, checksum, .. } =
        *offer;
    let meta = SnapshotMeta { instance, position, time, membership, terms, machine_version, codec };
    Ok(SnapshotInfo { meta, size, checksum })
}

pub(crate) fn invalid_response(what: &str) -> SnapshotError {
    SnapshotError::Refused {
        why: NoSnapshot::Failed,
        message: format!("invalid backup response from the node: {what}"),
    }
}

skiff_replica::core::debug_as_display!(BackupError);
