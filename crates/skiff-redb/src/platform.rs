//! Syncs, which differ between operating systems.

use std::{fs::File, io};

use redb::{StorageBackend, backends::FileBackend};
use skiff::internal::portable;

/// Syncs the database. On macOS it bypasses redb, whose sync fails without `F_FULLFSYNC`.
pub(crate) struct Syncer {
    /// A second descriptor of the file, on macOS only.
    file: Option<File>,
}

impl Syncer {
    pub(crate) fn new(file: &File) -> io::Result<Self> {
        let file = if cfg!(target_vendor = "apple") { Some(file.try_clone()?) } else { None };
        Ok(Self { file })
    }

    pub(crate) fn sync(&self, backend: &FileBackend) -> io::Result<()> {
        match &self.file {
            Some(file) => portable::sync_data(file),
            None => StorageBackend::sync_data(backend),
        }
    }
}
