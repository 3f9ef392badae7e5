//! Backups: a snapshot of a node that serves, copied into a file; and a cluster begun anew from one.

use std::{
    future::Future,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    Index, InstanceId, Lineage, MachineFormat, NoSnapshot, Outcome, SnapshotError, Snapshots, Term,
    core::NodeId,
    storage::{SnapshotInfo, SnapshotMeta, SnapshotSource, StoreError},
    transport::{Ask, Body, Offer, wire},
};
use skiff_wal::{
    LogId, Options,
    backup::{Backup, BackupWriter, CompleteBackup, RestoreError as NotRestored},
    disk::files::FileDisk,
};
use thiserror::Error;
use tokio::task::spawn_blocking;

use crate::random::random_u128;

/// So many bytes are asked for at once.
const CHUNK_BYTES: u32 = 1 << 20;
/// How long a node may take for a snapshot of all that is acknowledged.
pub(crate) const CAPTURE_TIMEOUT: Duration = Duration::from_secs(600);

/// What is in a backup that is complete and verified.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackedUp {
    /// The last entry in it.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The instance of the cluster it is of.
    pub instance: InstanceId,
    /// How many bytes the machine's state has.
    pub size: u64,
    /// The checksum of these.
    pub checksum: u32,
}

impl BackedUp {
    pub(crate) const fn of(SnapshotInfo { meta, size, checksum }: &SnapshotInfo) -> Self {
        let (index, term) = (meta.position.index, meta.position.term);
        Self { index, term, instance: meta.instance, size: *size, checksum: *checksum }
    }
}

/// Why there is no backup. Nothing is under its name that was not there before.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// There is a file of this name.
    #[error("{} is there already", path.display())]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// No node gave a snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The file could not be written, or is not what was meant.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl BackupError {
    /// What is known of the backup: there is none, and will be none, whatever went wrong.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

/// Whoever gives pieces of a snapshot.
pub(crate) trait SnapshotProvider: Sync {
    /// Asks once.
    fn ask(
        &self,
        ask: Ask,
        chunk_timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, SnapshotError>> + Send;
}

/// A snapshot that is copied into a file.
pub(crate) struct Download<'a, G> {
    pub(crate) from: &'a G,
    pub(crate) to: &'a Path,
    pub(crate) cluster: &'a str,
    pub(crate) instance: InstanceId,
    /// Whether to copy the node's own state without consulting a quorum.
    pub(crate) is_local: bool,
    /// How long the snapshot may take.
    pub(crate) capture_timeout: Duration,
    /// How long to wait for a piece before it counts as lost.
    pub(crate) chunk_timeout: Duration,
}

/// A file that is not complete. It is removed with this, also if something that cannot be interrupted still reads it.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _already_renamed = std::fs::remove_file(&self.0);
    }
}

/// A copy that is complete, and has no name yet.
pub(crate) struct Downloaded {
    backup: CompleteBackup,
    info: SnapshotInfo,
    unfinished: PartialFile,
}

impl Downloaded {
    /// Gives it its name, unless something has got that meanwhile.
    pub(crate) async fn place(self, to: &Path, replaces: bool) -> Result<BackedUp, BackupError> {
        check_target(to, replaces)?;
        let Self { backup, info, unfinished } = self;
        blocking(move || backup.place()).await?;
        drop(unfinished);
        Ok(BackedUp::of(&info))
    }
}

impl<G: SnapshotProvider> Download<'_, G> {
    /// Copies all of it. If this is given up, nothing is left.
    pub(crate) async fn run(
        &self,
        progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<Downloaded, BackupError> {
        let offset = if self.is_local { Ask::LOCAL_BACKUP } else { 0 };
        let begin = Ask::Backup { position: None, offset, bytes_max: 0 };
        let offer_bytes = self.from.ask(begin, self.capture_timeout).await?;
        let info = decode_offer(offer_bytes, self.instance)?;
        let (path, cluster, expected) = (self.to.to_owned(), self.cluster.to_owned(), info.clone());
        let mut writer = blocking(move || BackupWriter::create(&path, &cluster, &expected)).await?;
        let unfinished = PartialFile(writer.unfinished());
        let mut chunk = self.chunk(&info, 0).await?;
        while !chunk.is_empty() {
            let bytes = chunk.clone();
            let offset = writer.size() + bytes.len() as u64;
            // The next one comes while this one is written.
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

    async fn chunk(&self, info: &SnapshotInfo, offset: u64) -> Result<Bytes, BackupError> {
        if offset >= info.size {
            return Ok(Bytes::new());
        }
        let position = Some(info.meta.position);
        let chunk = Ask::Backup { position, offset, bytes_max: CHUNK_BYTES };
        let bytes = self.from.ask(chunk, self.chunk_timeout).await?;
        if bytes.is_empty() || offset + bytes.len() as u64 > info.size {
            return Err(invalid_response("a piece that is too short or too long").into());
        }
        Ok(bytes)
    }
}

/// Fails if there is something that must not be replaced.
pub(crate) fn check_target(to: &Path, replaces: bool) -> Result<(), BackupError> {
    let Ok(existing) = std::fs::symlink_metadata(to) else { return Ok(()) };
    if !existing.is_file() && !existing.is_symlink() {
        let reason = format!("{} is there and no plain file: name another", to.display());
        return Err(StoreError::Misuse(reason).into());
    }
    if replaces { Ok(()) } else { Err(BackupError::Exists { path: to.to_owned() }) }
}

async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, BackupError> {
    let done = spawn_blocking(run).await;
    Ok(done.map_err(|error| StoreError::Other(format!("writing panicked: {error}")))??)
}

/// What a node said of the snapshot that it gives.
fn decode_offer(offer_bytes: Bytes, instance: InstanceId) -> Result<SnapshotInfo, SnapshotError> {
    let envelope =
        wire::decode(offer_bytes).map_err(|error| invalid_response(&error.to_string()))?;
    let Body::Offer(offer) = envelope.body else { return Err(invalid_response("something else")) };
    let Offer { position, time, membership, terms, machine_version, codec, size, checksum, .. } =
        *offer;
    let meta = SnapshotMeta { instance, position, time, membership, terms, machine_version, codec };
    Ok(SnapshotInfo { meta, size, checksum })
}

pub(crate) fn invalid_response(what: &str) -> SnapshotError {
    SnapshotError::Refused {
        why: NoSnapshot::Failed,
        message: format!("asked for a copy of a snapshot, the node gave nonsense: {what}"),
    }
}

/// What is to become of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The name of the only member. It must not be that of a node which still lives in the old instance if
    /// people are to tell them apart; to the nodes themselves it is another.
    pub name: String,
    /// Where it will listen.
    pub address: String,
    /// The cluster's name; `None`: that of the cluster that was backed up.
    pub cluster: Option<String>,
}

/// What was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The cluster's name.
    pub cluster: String,
    /// The new instance of the cluster.
    pub instance: InstanceId,
    /// The instance that was backed up.
    pub backed_up: InstanceId,
    /// The last entry that is in the state.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// How many bytes the state has.
    pub size: u64,
}

/// Why nothing was restored.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// There is something in the folder.
    #[error("{} is not empty: it holds `{found}`; name a folder that is not there", path.display())]
    NotEmpty {
        /// The folder.
        path: PathBuf,
        /// One of the files in it.
        found: String,
    },
    /// The state in the backup is not one that this machine can read.
    #[error("{reason}")]
    OtherMachine {
        /// What it is, and what the machine reads.
        reason: String,
    },
    /// The cluster's name stands nowhere.
    #[error(
        "the file does not tell the cluster's name: it is no backup but a snapshot; name the cluster"
    )]
    NoCluster,
    /// The backup is damaged, or it or the folder failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RestoreError {
    /// What is known of the folder. Where a file failed it may hold a part of the backup, or all of it.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotEmpty { .. } | Self::OtherMachine { .. } | Self::NoCluster => {
                Outcome::NotApplied
            }
            Self::Store(_) => Outcome::Unknown,
        }
    }
}

/// Makes the folder `data_dir`, which must not be there or be empty, that of the only member of a new instance
/// of a cluster with machine `M`, which begins with what is in the backup: the machine's state, and the
/// sessions of clients with all they had acknowledged. Start a node on it, then add others.
///
/// Positions of entries of the old instance are [of another instance](crate::Fate::OtherInstance) in the new
/// one, and nodes of the old one are refused. May block.
///
/// A crash on the way leaves a folder that is refused, or that of a fresh node.
///
/// # Errors
///
/// If there is anything in the folder; if the backup is damaged, or of a machine whose state `M` cannot read.
pub fn restore<M: Snapshots>(
    backup: &Path,
    data_dir: &Path,
    restore: &Restore,
) -> Result<Restored, RestoreError> {
    let backup = Backup::open(backup)?;
    let info = backup.info().clone();
    check_machine_format(&MachineFormat::of::<M>(), &info.meta)?;
    let cluster = restore.cluster.as_deref().or_else(|| backup.cluster());
    let cluster = cluster.ok_or(RestoreError::NoCluster)?.to_owned();
    let instance = Lineage::of(info.meta.instance).restored(random_u128()?);
    let member = skiff_wal::backup::Restore {
        cluster: cluster.clone(),
        name: restore.name.clone(),
        address: restore.address.clone(),
        node: NodeId(random_u128()?),
        instance,
        options: Options { segment_size: Options::SEGMENT_SIZE, fresh_log: LogId(random_u128()?) },
    };
    skiff_wal::backup::restore(FileDisk::new(data_dir), &backup, &member).map_err(|error| {
        match error {
            NotRestored::NotEmpty { path, found } => RestoreError::NotEmpty { path, found },
            NotRestored::Store(error) => error.into(),
            error => StoreError::Other(error.to_string()).into(),
        }
    })?;
    let (position, size) = (info.meta.position, info.size);
    let (index, term) = (position.index, position.term);
    Ok(Restored { cluster, instance, backed_up: info.meta.instance, index, term, size })
}

pub(crate) fn check_machine_format(
    known: &MachineFormat,
    meta: &SnapshotMeta,
) -> Result<(), RestoreError> {
    let (codec, version) = (&meta.codec, meta.machine_version);
    if *codec != known.codec {
        let reason = format!(
            "the state in the backup is encoded as `{codec}`, this machine reads `{}`: use the \
             program that the backup was made with",
            known.codec
        );
        return Err(RestoreError::OtherMachine { reason });
    }
    if version > known.version {
        let reason = format!(
            "the state in the backup has version {version}, this machine knows up to {}: use a \
             newer program",
            known.version
        );
        return Err(RestoreError::OtherMachine { reason });
    }
    Ok(())
}
