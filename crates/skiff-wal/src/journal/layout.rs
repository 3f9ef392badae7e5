//! The directories of a host, and the files of its groups.
//!
//! A finished deletion of a group does not affect files that are later created in that group's
//! directory.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crc32c::crc32c;
use skiff_core::Position;
use skiff_storage::{Standing, StoreError};

use super::{
    record::{Phase, State},
    table::Table,
};
use crate::{
    directory::files,
    disk::{
        self, Disk, DiskFile,
        files::{FileDisk, create_dir, sync_ancestors},
    },
    portable, snapshot,
};

/// A copy of a replica's identity. It lets the replica rejoin if the journal loses it.
const REPLICA: &str = "REPLICA";
/// An empty file that marks the host as drained.
const DRAINED: &str = "DRAINED";
/// The suffix of a group's directory while the group is being deleted.
const DELETING: &str = ".deleting";

#[derive(Clone, Debug)]
pub(super) struct Layout {
    root: PathBuf,
}

impl Layout {
    pub(super) const fn new(root: PathBuf) -> Self {
        Self { root }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn groups(&self) -> PathBuf {
        self.root.join("groups")
    }

    pub(super) fn journal(&self) -> FileDisk {
        FileDisk::new(self.root.join("journal"))
    }

    pub(super) fn group(&self, group: u64) -> PathBuf {
        self.groups().join(group.to_string())
    }

    pub(super) fn is_drained(&self) -> Result<bool, StoreError> {
        Ok(list(&self.root)?.iter().any(|name| name == DRAINED))
    }

    pub(super) fn set_drained(&self, is_drained: bool) -> Result<(), StoreError> {
        let root = FileDisk::new(&self.root);
        let changed = match (self.is_drained()?, is_drained) {
            (false, true) => root.create(DRAINED).and_then(|file| file.sync()),
            (true, false) => root.remove(DRAINED),
            // An earlier attempt may have failed before its sync.
            _ => Ok(()),
        };
        let synced = changed.and_then(|()| root.sync_dir());
        synced.map_err(|error| disk::failed("change", root.path(DRAINED), error))
    }

    /// The data directories that are being imported, by group.
    pub(super) fn imports(&self) -> PathBuf {
        self.root.join("import")
    }

    /// Allows changes to a group only if no start can repeat an import, which would discard them.
    pub(super) fn require_no_import(&self, group: u64) -> Result<(), StoreError> {
        // A crash can undo the renaming of a finished import that is not yet removed.
        self.refuse_imports(group, &[group.to_string(), format!("{group}.done")])?;
        // An operator who has moved an import away has not made that durable.
        let imports = self.imports();
        sync_if_present(&imports).map_err(|error| disk::failed("sync", imports, error))
    }

    /// Allows a copy of a group only if no import has left it partly written.
    pub(super) fn require_no_partial_import(&self, group: u64) -> Result<(), StoreError> {
        self.refuse_imports(group, &[group.to_string()])
    }

    fn refuse_imports(&self, group: u64, names: &[String]) -> Result<(), StoreError> {
        let found = list(&self.imports())?.into_iter().find(|name| names.contains(name));
        let Some(dir) = found.map(|name| self.imports().join(name)) else { return Ok(()) };
        Err(StoreError::Other(format!(
            "the import of group {group} is unfinished; restart the host to finish it, or move {} away",
            dir.display()
        )))
    }

    /// The position of a group's newest intact snapshot.
    pub(super) fn snapshot(&self, group: u64) -> Result<Option<Position>, StoreError> {
        let dir = self.group(group);
        let names = list(&dir)?.into_iter().filter_map(|name| snapshot::Name::parse(&name));
        let intact = names.filter(|name| snapshot::examine(&FileDisk::new(&dir), *name).is_ok());
        Ok(intact.max().map(snapshot::Name::position))
    }

    /// Where the data goes that the replica `next` replaces.
    pub(super) fn quarantine(&self, next: &State) -> PathBuf {
        self.root.join("aside").join(format!("{}-{:032x}-{}", next.group, next.node.0, next.boot))
    }

    /// The former members that have a directory, but that the journal does not know or has deleted.
    pub(super) fn orphans(&self, table: &Table) -> Result<Vec<State>, StoreError> {
        let mut orphans = Vec::new();
        for name in list(&self.groups())? {
            let Ok(group) = name.parse() else { continue };
            if table.state(group).phase == Phase::Deleted {
                orphans.extend(self.orphan(group)?);
            }
        }
        Ok(orphans)
    }

    /// Creates a group's directory, or cleans up after the writes that were interrupted in it.
    pub(super) fn prepare(&self, group: u64, is_new: bool) -> Result<(), StoreError> {
        let dir = self.group(group);
        // The application or an interrupted start may have created the directory without a sync.
        if is_new && dir.is_dir() {
            self.sync_groups(Ok(())).map_err(|error| disk::failed("sync", self.groups(), error))?;
        }
        for name in list(&dir)?.iter().filter(|name| files::is_unfinished(name)) {
            let _harmless_if_left = portable::remove_file(dir.join(name));
        }
        // A kill may have left a snapshot whose name is not durable. The start may discard the log
        // for it.
        sync_if_present(&dir).map_err(|error| disk::failed("sync", dir.clone(), error))?;
        create(&dir)
    }

    /// Not synced: without the copy, an operator must replace the replica.
    pub(super) fn copy_identity(&self, state: &State) {
        let mut bytes = Vec::new();
        state.encode(&mut bytes);
        bytes.extend(crc32c(&bytes).to_le_bytes());
        let file = FileDisk::new(self.group(state.group)).create(REPLICA);
        let _optional = file.and_then(|file| file.write_at(&bytes, 0));
    }

    /// The state of a lost replica, if the directory shows that the group has run here.
    fn orphan(&self, group: u64) -> Result<Option<State>, StoreError> {
        let is_used = |name: &String| name == REPLICA || snapshot::Name::parse(name).is_some();
        if !list(&self.group(group))?.iter().any(is_used) {
            return Ok(None);
        }
        // Only the IDs are taken from the copy. Its term and vote may be outdated.
        let State { node, instance, .. } = self.read_identity(group).unwrap_or_default();
        Ok(Some(State { group, standing: Standing::Lost, node, instance, ..State::default() }))
    }

    /// The copy of a replica's identity, if it is intact.
    fn read_identity(&self, group: u64) -> Option<State> {
        let bytes = fs::read(self.group(group).join(REPLICA)).ok()?;
        let (state, checksum) = bytes.split_last_chunk()?;
        if crc32c(state).to_le_bytes() != *checksum {
            return None;
        }
        State::decode(&mut state.to_vec().into())
    }

    fn deleting(&self, group: u64) -> PathBuf {
        self.groups().join(format!("{group}{DELETING}"))
    }

    /// Durably marks a group's present files as those to delete. This precedes the tombstone, so
    /// that a tombstone never needs to touch files: they may be those of a later group.
    pub(super) fn begin_deletion(&self, group: u64) -> Result<(), StoreError> {
        let dir = self.group(group);
        let renamed = portable::rename(&dir, self.deleting(group));
        self.sync_groups(renamed).map_err(|error| disk::failed("rename", dir, error))
    }

    /// Ends a deletion, if one has begun: removes the marked files if `state` is a tombstone, and
    /// otherwise returns them to their group.
    pub(super) fn end_deletion(&self, state: &State) -> Result<(), StoreError> {
        let marked = self.deleting(state.group);
        if state.phase == Phase::Deleted {
            // Even if the files are gone, an earlier attempt may have failed before its sync.
            let removed = remove_if_present(&marked);
            self.sync_groups(removed).map_err(|error| disk::failed("remove", marked, error))
        } else {
            let renamed = portable::rename(&marked, self.group(state.group));
            self.sync_groups(renamed).map_err(|error| disk::failed("rename", marked, error))
        }
    }

    /// A copy of the group would lack its snapshots.
    pub(super) fn require_no_deletion(&self, group: u64) -> Result<(), StoreError> {
        if !self.deletions()?.contains(&group) {
            return Ok(());
        }
        Err(StoreError::Other(format!(
            "the deletion of group {group} was interrupted; start the host once, or rename {} to {}",
            self.deleting(group).display(),
            self.group(group).display()
        )))
    }

    /// The groups whose deletion has begun and not ended.
    pub(super) fn deletions(&self) -> Result<Vec<u64>, StoreError> {
        let names = list(&self.groups())?;
        Ok(names.iter().filter_map(|name| name.strip_suffix(DELETING)?.parse().ok()).collect())
    }

    /// Makes the change of a group's directory durable. A missing directory needed no change.
    fn sync_groups(&self, change: io::Result<()>) -> io::Result<()> {
        ignore_missing(change.and_then(|()| FileDisk::new(self.groups()).sync_dir()))
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn sync_if_present(dir: &Path) -> io::Result<()> {
    ignore_missing(FileDisk::new(dir).sync_dir())
}

/// Removes a directory with its files, without a sync.
pub(super) fn remove_if_present(dir: &Path) -> io::Result<()> {
    ignore_missing(portable::remove_dir_all(dir))
}

pub(super) fn list(dir: &Path) -> Result<Vec<String>, StoreError> {
    FileDisk::new(dir).list().map_err(|error| disk::failed("list", dir.to_owned(), error))
}

pub(super) fn create(dir: &Path) -> Result<(), StoreError> {
    create_dir(dir).map_err(|error| disk::failed("create", dir.to_owned(), error))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    Move,
    Copy,
}

/// Durably moves or copies a replica's files other than its log and identity.
pub(super) fn transfer(from: &Path, to: &Path, how: Transfer) -> Result<(), StoreError> {
    create(to)?;
    let mut names = list(from)?;
    names.retain(|name| files::is_outside_log(name));
    let done = || {
        // An interrupted transfer may have created the target without making it durable.
        sync_ancestors(to, true)?;
        for name in &names {
            match how {
                Transfer::Move => portable::rename(from.join(name), to.join(name))?,
                Transfer::Copy => copy(&from.join(name), &to.join(name), |_| true)?,
            }
        }
        // The target first, so that a crash leaves each file in at least one directory.
        FileDisk::new(to).sync_dir()?;
        if how == Transfer::Move {
            FileDisk::new(from).sync_dir()?;
        }
        Ok(())
    };
    done().map_err(|error| disk::failed("write", to.to_owned(), error))
}

/// Durably copies a file, or the wanted entries of a directory.
pub(super) fn copy(from: &Path, to: &Path, is_wanted: fn(&str) -> bool) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return portable::sync_data(&fs::File::options().write(true).open(to)?);
    }
    create_dir(to)?;
    for name in FileDisk::new(from).list()? {
        if is_wanted(&name) {
            copy(&from.join(&name), &to.join(&name), |_| true)?;
        }
    }
    FileDisk::new(to).sync_dir()
}
