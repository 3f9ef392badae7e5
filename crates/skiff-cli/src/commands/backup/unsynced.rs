//! Writes a backup to a directory that cannot be synced, as on some network shares.
//!
//! The library promises that a backup's name is durable, so it deletes a new file if the sync of
//! the directory fails. For such a directory, the program streams the backup into a temporary file,
//! and takes the library's other steps itself: it syncs the file, reads it back and renames it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use skiff::{
    backup::BackupError,
    storage::{SnapshotSource, StoreError},
};
use skiff_wal::backup::{Backup, UNFINISHED};
use tempfile::{Builder, NamedTempFile};

use super::pipe::Writer;
use crate::{error::Failure, filesystem::directory_of};

/// A backup that does not have its name yet. Dropping it removes the file.
pub(super) struct Unfinished {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl Unfinished {
    /// Creates a temporary file beside `target`.
    pub(super) fn create(target: &Path) -> Result<Self, BackupError> {
        let mut prefix = target.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        let created = directory_of(target)
            .and_then(|dir| Builder::new().prefix(&prefix).suffix(UNFINISHED).tempfile_in(dir));
        let temporary = created.map_err(|error| StoreError::io("create", target, error))?;
        Ok(Self { temporary, target: target.to_owned() })
    }

    pub(super) fn writer(&self) -> Result<Writer, Failure> {
        Ok(Box::new(tokio::fs::File::from_std(self.temporary.as_file().try_clone()?)))
    }

    /// Returns a blocking function that syncs the file and reads it back. The function does not own
    /// the temporary file, or an interrupted backup would leave that behind.
    pub(super) fn verifier(
        &self,
    ) -> Result<impl FnOnce() -> Result<(), BackupError> + use<>, Failure> {
        let file = self.temporary.as_file().try_clone()?;
        let path = self.temporary.path().to_owned();
        Ok(move || {
            file.sync_all().map_err(|error| StoreError::io("sync", &path, error))?;
            Ok(Backup::open(&path)?.verify()?)
        })
    }

    /// Gives the file its name.
    pub(super) fn place(self, replaces: bool) -> Result<(), BackupError> {
        let Self { temporary, target } = self;
        // A file may have appeared during the download.
        if !is_available(&target, replaces) {
            return Err(BackupError::Exists { path: target });
        }
        let renamed = temporary.into_temp_path().persist(&target);
        Ok(renamed.map_err(|failed| StoreError::io("replace", &target, failed.error))?)
    }
}

/// Whether a backup may take the name `target`.
pub(super) fn is_available(target: &Path, replaces: bool) -> bool {
    match fs::symlink_metadata(target) {
        Ok(found) => replaces && (found.is_file() || found.is_symlink()),
        Err(_) => true,
    }
}
