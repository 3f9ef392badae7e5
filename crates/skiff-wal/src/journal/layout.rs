//! The directories of a host, and the files of its groups.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crc32c::crc32c;
use skiff_core::Position;
use skiff_storage::{Standing, StoreError};

use super::{record::State, table::Table};
use crate::{
    disk::{
        self, Disk, DiskFile,
        files::{FileDisk, create_dir},
    },
    files, snapshot,
};

/// A copy of a replica's identity. It lets the replica rejoin if the journal loses it.
const REPLICA: &str = "REPLICA";

#[derive(Clone, Debug)]
pub(super) struct Layout(pub(super) PathBuf);

impl Layout {
    pub(super) fn journal(&self) -> FileDisk {
        FileDisk::new(self.0.join("journal"))
    }

    pub(super) fn group(&self, group: u64) -> PathBuf {
        self.0.join("groups").join(group.to_string())
    }

    /// The data directories that are being imported, by group.
    pub(super) fn imports(&self) -> PathBuf {
        self.0.join("import")
    }

    /// The import would later discard the group's votes and writes.
    pub(super) fn require_no_import(&self, group: u64) -> Result<(), StoreError> {
        // A crash can undo the renaming of a finished import that is not yet removed.
        let names = [group.to_string(), format!("{group}.done")];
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
        self.0.join("aside").join(format!("{}-{:032x}-{}", next.group, next.node.0, next.boot))
    }

    /// The former members that have a directory, but that the journal does not know.
    pub(super) fn orphans(&self, table: &Table) -> Result<Vec<State>, StoreError> {
        let groups = list(&self.0.join("groups"))?.into_iter().filter_map(|name| name.parse().ok());
        let unknown = groups.filter(|group| !table.groups.contains_key(group));
        unknown.filter_map(|group| self.orphan(group).transpose()).collect()
    }

    /// Creates a group's directory, or removes the files of interrupted writes from it.
    pub(super) fn prepare(&self, group: u64) -> Result<(), StoreError> {
        let dir = self.group(group);
        for name in list(&dir)?.iter().filter(|name| files::is_unfinished(name)) {
            let _harmless_if_left = fs::remove_file(dir.join(name));
        }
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

    fn orphan(&self, group: u64) -> Result<Option<State>, StoreError> {
        let dir = self.group(group);
        let is_used = |name: &String| name == REPLICA || snapshot::Name::parse(name).is_some();
        let copy = fs::read(dir.join(REPLICA)).ok().and_then(|bytes| {
            let (state, checksum) = bytes.split_last_chunk()?;
            State::decode(&mut state.to_vec().into())
                .filter(|_| crc32c(state).to_le_bytes() == *checksum)
        });
        let (node, instance) = copy.map(|it| (it.node, it.instance)).unwrap_or_default();
        let state = State { group, standing: Standing::Lost, node, instance, ..State::default() };
        Ok(list(&dir)?.iter().any(is_used).then_some(state))
    }

    pub(super) fn remove(&self, group: u64) -> Result<(), StoreError> {
        let dir = self.group(group);
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result
                .and_then(|()| FileDisk::new(self.0.join("groups")).sync_dir())
                .map_err(|error| disk::failed("remove", dir, error)),
        }
    }
}

pub(super) fn list(dir: &Path) -> Result<Vec<String>, StoreError> {
    FileDisk::new(dir).list().map_err(|error| disk::failed("list", dir.to_owned(), error))
}

pub(super) fn create(dir: &Path) -> Result<(), StoreError> {
    create_dir(dir).map_err(|error| disk::failed("create", dir.to_owned(), error))
}

/// Durably moves or copies a replica's files other than its log and identity.
pub(super) fn transfer(from: &Path, to: &Path, is_move: bool) -> Result<(), StoreError> {
    create(to)?;
    let mut names = list(from)?;
    names.retain(|name| files::is_outside_log(name));
    let done = || {
        for (from, to) in names.iter().map(|name| (from.join(name), to.join(name))) {
            if is_move { fs::rename(from, to) } else { copy(&from, &to, |_| true) }?;
        }
        FileDisk::new(to).sync_dir()?;
        if is_move { FileDisk::new(from).sync_dir() } else { Ok(()) }
    };
    done().map_err(|error| disk::failed("write", to.to_owned(), error))
}

/// Durably copies a file, or the wanted entries of a directory.
pub(super) fn copy(from: &Path, to: &Path, is_wanted: fn(&str) -> bool) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return fs::File::options().write(true).open(to)?.sync_data();
    }
    create_dir(to)?;
    FileDisk::new(from)
        .list()?
        .iter()
        .filter(|name| is_wanted(name))
        .try_for_each(|name| copy(&from.join(name), &to.join(name), |_| true))?;
    FileDisk::new(to).sync_dir()
}
