//! Notices that the open database or its write-ahead log was deleted or replaced, and puts it back.
//!
//! The write connection keeps both files open, so it still has all data. But a new connection or a
//! restart would open whatever has their names, and SQLite would apply a write-ahead log to a file
//! that it does not belong to without noticing. So a snapshot in the node's store is not enough:
//! the files themselves must be replaced, in steps that a crash cannot leave half done.
//!
//! 1. A complete copy of the database becomes durable as `FILE-skiff-rescue`.
//! 2. Whatever has the names `FILE` and `FILE-wal` is renamed to `FILE-displaced…`.
//! 3. The copy is renamed to `FILE`.
//!
//! Opening a database first finishes steps 2 and 3, if the copy exists.

use std::{
    io,
    path::{Path, PathBuf},
};

use skiff::internal::portable::{self, FileId};
use tempfile::NamedTempFile;

const RESCUE: &str = "-skiff-rescue";
const DISPLACED: &str = "-displaced";

/// The files that a write connection has open.
#[derive(Debug)]
pub(crate) struct Placement {
    directory: Identified,
    database: Identified,
    /// It lies beside the target of a symbolic link. A reader would recreate it, but empty.
    log: Identified,
}

/// A path, and the file that it named when the database was opened.
#[derive(Debug)]
struct Identified {
    path: PathBuf,
    id: Option<FileId>,
}

impl Placement {
    /// Call it once the write connection has created the write-ahead log.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        Ok(Self {
            directory: Identified::new(directory(path).to_owned())?,
            database: Identified::new(path.to_owned())?,
            log: Identified::new(with_suffix(&path.canonicalize()?, "-wal"))?,
        })
    }

    /// Fails unless a new connection, or a restart, would find the open files.
    pub(crate) fn check(&self) -> io::Result<()> {
        // After a rescue that failed halfway, a restart would use its copy.
        let has_rescue = with_suffix(&self.database.path, RESCUE).try_exists()?;
        if self.database.is_in_place()? && self.log.is_in_place()? && !has_rescue {
            return Ok(());
        }
        Err(io::Error::other("it or its -wal file was deleted or replaced while in use"))
    }

    /// Whether the files are displaced, and can be put back. In a directory that was itself
    /// replaced, their names may belong to another node.
    pub(crate) fn needs_rescue(&self) -> bool {
        self.check().is_err() && self.directory.is_in_place().unwrap_or(false)
    }
}

impl Identified {
    fn new(path: PathBuf) -> io::Result<Self> {
        Ok(Self { id: identify(&path)?, path })
    }

    fn is_in_place(&self) -> io::Result<bool> {
        Ok(identify(&self.path)? == self.id)
    }
}

/// Durably makes `copy` the database at `path`, whatever is there now.
pub(crate) fn rescue(path: &Path, copy: NamedTempFile) -> io::Result<()> {
    publish(copy, &with_suffix(path, RESCUE))?;
    finish_rescue(path)
}

/// Makes `copy` durable under the name `path`, replacing any file there.
pub(crate) fn publish(copy: NamedTempFile, path: &Path) -> io::Result<()> {
    portable::sync_all(copy.as_file())?;
    // On Windows, `persist` fails while any program has the target open, and does not retry.
    let temporary = copy.into_temp_path().keep()?;
    portable::rename(&temporary, path).inspect_err(|_| {
        let _removed_by_the_next_start = portable::remove_file(&temporary);
    })?;
    sync_directory(path)
}

/// Does nothing unless a rescue has begun.
pub(crate) fn finish_rescue(path: &Path) -> io::Result<()> {
    let copy = with_suffix(path, RESCUE);
    if !copy.try_exists()? {
        return Ok(());
    }
    // An operator may have put these files here on purpose, so they are kept.
    let aside = with_suffix(path, DISPLACED);
    for suffix in ["", "-wal", "-shm"] {
        match portable::rename(with_suffix(path, suffix), with_suffix(&aside, suffix)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    // The old write-ahead log must never appear beside the copy.
    sync_directory(path)?;
    portable::rename(copy, path)?;
    sync_directory(path)
}

pub(crate) fn directory(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Makes the names in the directory of the file at `path` durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    match portable::sync_directory(directory(path)) {
        // SQLite itself never syncs a directory on Windows, so it works on volumes that cannot.
        Err(error) if cfg!(windows) && portable::is_unsupported(&error) => Ok(()),
        synced => synced,
    }
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// `None` if the file does not exist.
fn identify(path: &Path) -> io::Result<Option<FileId>> {
    match FileId::of_path(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}
