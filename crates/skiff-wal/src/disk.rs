//! What the log needs of a disk: one folder of files.
//!
//! Everything Skiff keeps goes through this, so that it can be run on a disk that forgets, tears and
//! fails ([`SimDisk`](sim::SimDisk)) as well as on real files ([`FileDisk`](files::FileDisk)).

pub mod files;
pub mod sim;

use std::{io, path::PathBuf};

use skiff_storage::StoreError;
use thiserror::Error;

use crate::platform;

/// One folder; clones are the same one. Creations, renames and removals are only durable after [`sync_dir`](Self::sync_dir).
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// The right to use the folder, given back when dropped.
    type Lock: Send + Sync;

    /// The folder for another opening, which must not share what this one has open.
    #[must_use]
    fn anew(&self) -> Self {
        self.clone()
    }

    /// Takes the folder for this process and this opening; creates it if it is not there.
    ///
    /// # Errors
    ///
    /// If somebody else has it, or as the system has it.
    fn lock(&self) -> Result<Self::Lock, LockError>;

    /// The names of all there is in the folder, in no order.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file that exists.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file that is empty: a new one, or one that loses what it held.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file, atomically; one of the new name is replaced.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    ///
    /// As the system has it. What was not durable before may never become so.
    fn sync_dir(&self) -> io::Result<()>;

    /// How much room there is; `None` if that is not known, or if there is no limit.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn space(&self) -> io::Result<Option<Space>> {
        Ok(None)
    }

    /// Whether the directory's path still leads to the directory that was locked.
    ///
    /// # Errors
    ///
    /// If that cannot be determined.
    fn is_in_place(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Whether `name` still refers to the open `file`. By default, only checks that it exists.
    ///
    /// # Errors
    ///
    /// If that cannot be determined.
    fn is_same_file(&self, name: &str, file: &Self::File) -> io::Result<bool> {
        let _ = file;
        Ok(self.list()?.iter().any(|found| found == name))
    }

    /// How a file is called in messages; the folder itself for an empty name.
    fn path(&self, name: &str) -> PathBuf;
}

/// The room on a disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// What this process may still use.
    pub free: u64,
    /// All there is.
    pub total: u64,
}

/// An open file, for reading and writing at any place from any thread.
pub trait DiskFile: Send + Sync + 'static {
    /// Its length in bytes.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn size(&self) -> io::Result<u64>;

    /// Reads from `at` on; less than asked for only where the file ends.
    ///
    /// # Errors
    ///
    /// As the system has it.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at `at`.
    ///
    /// # Errors
    ///
    /// As the system has it. Any part may have been written.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;

    /// Makes the content and the length durable.
    ///
    /// # Errors
    ///
    /// As the system has it. What was not durable before may never become so, whatever a later call
    /// says.
    fn sync(&self) -> io::Result<()>;

    /// As [`sync`](Self::sync), of a part of something large that nobody waits for: a disk that others write
    /// to as well is left to them afterwards, for as long as this took. Blocks for both.
    ///
    /// # Errors
    ///
    /// As for [`sync`](Self::sync).
    fn sync_and_rest(&self) -> io::Result<()> {
        self.sync()
    }
}

/// Why a folder could not be taken.
#[derive(Debug, Error)]
pub enum LockError {
    /// Somebody has it: "process 123".
    #[error("in use by {0}")]
    Held(String),
    /// The system refused.
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(crate) fn open_if_present<D: Disk>(
    disk: &D,
    name: &str,
) -> Result<Option<D::File>, StoreError> {
    match disk.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(|error| failed("open", disk.path(name), error)),
    }
}

/// Reads; what fails is tried once more, since some failures pass.
pub(crate) fn read_at(file: &impl DiskFile, into: &mut [u8], at: u64) -> io::Result<usize> {
    file.read_at(into, at).or_else(|_| file.read_at(into, at))
}

/// What a failure to make a file, or to make it longer, says if it has left everything as it was and may pass: there
/// is no room, or the process has too many files open.
pub(crate) fn shortage(error: &io::Error, path: PathBuf) -> Option<StoreError> {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return Some(StoreError::Full { path });
    }
    platform::is_too_many_files(error).then_some(StoreError::TooManyFiles { path })
}

/// What a failure of the file at `path` is to whoever uses the store: a shortage, or final.
pub(crate) fn failed(action: &'static str, path: PathBuf, error: io::Error) -> StoreError {
    shortage(&error, path.clone()).unwrap_or_else(|| StoreError::io(action, path, error))
}
