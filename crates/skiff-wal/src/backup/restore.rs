//! Restores a backup into a directory for the only member of a new cluster instance.

use std::io::Read;

use bytes::Bytes;
use skiff_core::{HardState, Membership, Node, NodeId, Term, Write};
use skiff_storage::{
    Identity, InstanceId, Opening, SnapshotInfo, SnapshotMeta, SnapshotSink, SnapshotSource,
    Standing, StoreError,
};
use thiserror::Error;

use super::{Backup, BackupReader, CHUNK};
use crate::{
    directory::{files, former_members},
    disk::Disk,
    format::identity,
    recovery::open::Opened,
    write::log::{Log, Options},
};

const LOCK: &str = "LOCK";
/// From this feature level on, earlier releases cannot read the sessions, which may have feed holds.
const INHERITED_LEVEL: u32 = 5;

/// Returns `true` if a directory that contains `name` still counts as empty. This holds for the
/// lock file and for the entries that file systems put in the root of a new volume.
#[must_use]
pub fn is_in_empty_directory(name: &str) -> bool {
    const NAMES: [&str; 11] = [
        LOCK,
        "lost+found",
        ".snapshot",
        ".snapshots",
        ".zfs",
        ".fseventsd",
        ".Spotlight-V100",
        ".Trashes",
        ".DS_Store",
        "$RECYCLE.BIN",
        "System Volume Information",
    ];
    NAMES.contains(&name)
}

/// The identity and options of the member that a restore creates.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The cluster's name.
    pub cluster: String,
    /// The member's name.
    pub name: String,
    /// The member's advertised address; empty if it has none.
    pub address: String,
    /// A new random node ID.
    pub node: NodeId,
    /// A new random cluster instance ID.
    pub instance: InstanceId,
    /// The member's term, unless the data has a later one.
    pub term: Term,
    /// The options for the new log, with a new random log ID.
    pub options: Options,
}

/// An error from [`restore`].
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The target directory is not empty.
    #[error("{} is not empty: it contains `{found}`; use a new directory", path.display())]
    NotEmpty {
        /// The directory.
        path: std::path::PathBuf,
        /// One of the files in it.
        found: String,
    },
    /// The backup could not be read or the directory could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Creates, in the empty directory `disk`, the only member of a new cluster instance. Its state,
/// including client sessions, is that of the backup, at the backup's index.
///
/// A partly restored state is never used. After a crash, the directory is either that of a fresh
/// node, or rejected for lack of a snapshot, or complete.
///
/// # Errors
///
/// If the directory is not empty, the backup is corrupt, or either disk fails.
pub fn restore<D: Disk>(
    disk: D,
    backup: &Backup<impl Disk>,
    restore: &Restore,
) -> Result<Identity, RestoreError> {
    list_empty(&disk)?;
    backup.verify()?;
    close(&disk, create_member(disk.clone(), backup, None, restore)?)
}

/// Like [`restore`], but reads the backup only once. If that fails, the files that were created are
/// removed. `progress` receives the number of content bytes read so far.
///
/// # Errors
///
/// If the directory is not empty, the backup is corrupt or unreadable, or the disk fails.
pub fn restore_from<D: Disk>(
    disk: D,
    backup: &mut BackupReader<&mut dyn Read>,
    restore: &Restore,
    progress: &mut dyn FnMut(u64),
) -> Result<Identity, RestoreError> {
    let had_lock_file = list_empty(&disk)?.iter().any(|name| name == LOCK);
    let info = backup.info().clone();
    let mut read = |offset| {
        progress(offset);
        backup.next_chunk()
    };
    let created = create_from(disk.clone(), &info, &mut read, restore).inspect_err(|_| {
        // The first error is the one to report. A node refuses a partial directory.
        let _best_effort = roll_back(&disk, restore.node, had_lock_file);
    });
    close(&disk, created?)
}

/// Lists a directory that must count as empty.
fn list_empty<D: Disk>(disk: &D) -> Result<Vec<String>, RestoreError> {
    let listed = disk.list().map_err(|error| StoreError::io("list", disk.path(""), error))?;
    match listed.iter().find(|name| !is_in_empty_directory(name)) {
        Some(found) => Err(RestoreError::NotEmpty { path: disk.path(""), found: found.clone() }),
        None => Ok(listed),
    }
}

/// Closes the restored log. `None` means that another process has taken the directory.
fn close<D: Disk>(disk: &D, created: Option<Opened<D>>) -> Result<Identity, RestoreError> {
    let taken = || RestoreError::NotEmpty { path: disk.path(""), found: identity::NAME.to_owned() };
    let opened = created.ok_or_else(taken)?;
    opened.log.close();
    Ok(opened.identity)
}

/// Removes the files of a failed restore of `node`, unless another process has taken the directory.
fn roll_back<D: Disk>(disk: &D, node: NodeId, keeps_lock_file: bool) -> Option<()> {
    let lock = disk.lock().ok()?;
    let owner = identity::read(disk).ok()?.map(|stored| stored.identity.node);
    if owner.is_some_and(|owner| owner != node) {
        return None;
    }
    let mut names = disk.list().ok()?;
    names.retain(|name| files::holds_node_data(name) && name != identity::NAME);
    // Without IDENTITY, the restore has created at most that file's temporary version.
    names.retain(|name| owner.is_some() || name.ends_with(identity::UNFINISHED));
    names.iter().try_for_each(|name| disk.remove(name)).and_then(|()| disk.sync_dir()).ok()?;
    // IDENTITY goes only once the other removals are durable. While it exists, a node refuses the
    // incomplete directory.
    if owner.is_some() {
        disk.remove(identity::NAME).ok()?;
    }
    if !keeps_lock_file {
        // Windows cannot remove the file while any process has it locked, this one included. On
        // Unix the lock must stay, or this could remove the file of the next holder.
        if cfg!(windows) {
            drop(lock);
        }
        let _absent_on_some_disks = disk.remove(LOCK);
    }
    disk.sync_dir().ok()
}

/// From the next feature level on, a snapshot with a field that the program would drop is refused.
const LAST_LENIENT_LEVEL: u32 = 7;

/// Creates the directory of a sole member with this snapshot. `None` if another process created a
/// directory there first. `latest` is the last membership in the entries that will follow.
pub(super) fn create_member<D: Disk>(
    disk: D,
    backup: &dyn SnapshotSource,
    latest: Option<Membership>,
    restore: &Restore,
) -> Result<Option<Opened<D>>, StoreError> {
    let mut info = backup.info().clone();
    if let Some(latest) = latest {
        // The snapshot must not seem to have been written under the strict rules. The leader raises
        // the level again.
        let level = info.meta.membership.level.max(latest.level.min(LAST_LENIENT_LEVEL));
        info.meta.membership = Membership { level, ..latest };
    }
    create_from(disk, &info, &mut |offset| backup.read_at(offset, CHUNK), restore)
}

/// Like [`create_member`]. `read` returns the content at consecutive offsets, then an empty chunk.
fn create_from<D: Disk>(
    disk: D,
    info: &SnapshotInfo,
    read: &mut dyn FnMut(u64) -> Result<Bytes, StoreError>,
    restore: &Restore,
) -> Result<Option<Opened<D>>, StoreError> {
    let opening = Opening {
        cluster: restore.cluster.clone(),
        name: Some(restore.name.clone()),
        fresh_node: restore.node,
        ..Opening::default()
    };
    let options = restore.options;
    let mut opened = Log::open(disk.clone(), &opening, options)?;
    // The directory was found empty without a lock, so another process may have used it since.
    let is_ours = opened.identity == opening.fresh() && opened.identity.node == restore.node;
    if !is_ours {
        return Ok(None);
    }
    // Become a member first, since a member without a snapshot refuses to start. After an
    // interrupted restore, a node still marked as fresh would bootstrap an empty cluster.
    let instance = Some(restore.instance);
    let identity = Identity { standing: Standing::Member, instance, ..opened.identity.clone() };
    opened.log.identify(&identity)?;
    // The term and the record precede the snapshot, so that every directory that can start has them.
    let hard_state = HardState { term: restore.term, vote: None };
    if let Some(error) = opened.log.append(&[Write { hard_state, ..Write::default() }]).error {
        return Err(error);
    }
    former_members::record(&disk, &info.meta.membership)?;
    let mut sink = opened.snapshots.begin(&meta(&info.meta, restore))?;
    let mut offset = 0;
    loop {
        let chunk = read(offset)?;
        if chunk.is_empty() {
            break;
        }
        sink.write(&chunk)?;
        offset += chunk.len() as u64;
    }
    // The content is verified before the rename, so a corrupt backup never becomes a snapshot.
    sink.complete(Some((info.size, info.checksum)))?;
    sink.publish()?;
    drop(sink);
    Ok(Some(Opened { identity, ..opened }))
}

/// Returns the same metadata with the new node as sole member. Drops the term history, because the
/// old instance's terms have no meaning in the new one.
fn meta(old: &SnapshotMeta, restore: &Restore) -> SnapshotMeta {
    let node = Node { name: restore.name.clone(), address: restore.address.clone(), level: 0 };
    let mut membership = Membership::of([restore.node]);
    membership.nodes.insert(restore.node, node);
    if old.membership.level >= INHERITED_LEVEL {
        membership.level = old.membership.level;
    }
    SnapshotMeta {
        instance: restore.instance,
        membership,
        terms: vec![(old.position.index, old.position.term)],
        ..old.clone()
    }
}
