//! The file system interface of the log: a single directory of files.
//!
//! All storage I/O goes through these traits, so the same code runs on real files
//! ([`FileDisk`](files::FileDisk)) and on a simulated disk with fault injection
//! ([`SimDisk`](sim::SimDisk)).

pub mod files;
mod late_writer;
pub mod sim;

use std::{io, path::PathBuf};

use skiff_storage::{LockHolder, StoreError};
use thiserror::Error;

use crate::platform;

/// A directory. Clones refer to the same directory. Creations, renames and removals are durable
/// only after [`sync_dir`](Self::sync_dir).
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// An exclusive lock on the directory, released on drop.
    type Lock: Send + Sync;

    /// Returns a handle to the same directory that shares no open state with this one.
    #[doc(alias = "reopen")]
    #[must_use]
    fn anew(&self) -> Self {
        self.clone()
    }

    /// Locks the directory exclusively, creating it if necessary.
    ///
    /// # Errors
    ///
    /// If the directory is already locked, or on an I/O error.
    fn lock(&self) -> Result<Self::Lock, LockError>;

    /// Returns the names of all directory entries, in no particular order.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file.
    ///
    /// # Errors
    ///
    /// If the file does not exist or cannot be opened.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Creates a file, or truncates an existing one, and opens it.
    ///
    /// # Errors
    ///
    /// If the file cannot be created.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file atomically, replacing any file named `to`.
    ///
    /// # Errors
    ///
    /// If the file cannot be renamed.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns `true` if another program keeps the file from being renamed, written or removed,
    /// which only Windows allows.
    fn is_held_open(&self, name: &str) -> bool {
        let _ = name;
        false
    }

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    ///
    /// If the sync fails. The pending changes may then never become durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Returns the free and total space; `None` if it is unknown or unlimited.
    ///
    /// # Errors
    ///
    /// If the file system cannot be queried.
    fn space(&self) -> io::Result<Option<Space>> {
        Ok(None)
    }

    /// Returns `true` if overwriting a file takes new blocks, as on btrfs, ZFS and APFS.
    /// Preallocated files then reserve no space.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// Returns `true` if the directory's path still leads to the directory that was locked.
    ///
    /// # Errors
    ///
    /// If that cannot be determined.
    fn is_in_place(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Returns `true` if `name` still refers to the open `file`. By default, only checks that the
    /// name exists.
    ///
    /// # Errors
    ///
    /// If that cannot be determined.
    fn is_same_file(&self, name: &str, file: &Self::File) -> io::Result<bool> {
        let _ = file;
        Ok(self.list()?.iter().any(|found| found == name))
    }

    /// Returns the path of a file for use in messages, or that of the directory if `name` is empty.
    fn path(&self, name: &str) -> PathBuf;
}

/// The free and total space of a disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The space available to this process.
    pub free: u64,
    /// The capacity.
    pub total: u64,
}

/// An open file that supports positioned reads and writes from any thread.
pub trait DiskFile: Send + Sync + 'static {
    /// Returns the file's length in bytes.
    ///
    /// # Errors
    ///
    /// If the length cannot be determined.
    fn size(&self) -> io::Result<u64>;

    /// Reads at offset `at` and returns the number of bytes read. Fills `into` unless the file ends
    /// first.
    ///
    /// # Errors
    ///
    /// If the read fails.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at offset `at`.
    ///
    /// # Errors
    ///
    /// If the write fails. Any part of the bytes may have been written.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;

    /// Extends an empty file to `size` bytes that read as zeros, and reserves their space without
    /// writing them.
    ///
    /// # Errors
    ///
    /// If the space is not reserved, as in the default implementation. The log then writes zeros,
    /// unless the error is a lack of space.
    fn allocate(&self, size: u64) -> io::Result<()> {
        let _ = size;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Makes the content and the length durable.
    ///
    /// # Errors
    ///
    /// If the sync fails. The pending writes may then never become durable, even if a later sync
    /// succeeds.
    fn sync(&self) -> io::Result<()>;

    /// Like [`sync`](Self::sync), for large background writes. On a shared disk, it then pauses for
    /// as long as the sync took, so that other writers can use the disk. Blocks during both.
    ///
    /// # Errors
    ///
    /// As for [`sync`](Self::sync).
    #[doc(alias = "sync_throttled")]
    fn sync_and_rest(&self) -> io::Result<()> {
        self.sync()
    }

    /// Closes a removed file that has no reader. May free its space in the background.
    fn free_gradually(self)
    where
        Self: Sized,
    {
    }
}

/// An error from [`Disk::lock`].
#[derive(Debug, Error)]
pub enum LockError {
    /// The lock is held.
    #[error("in use by {0}")]
    Held(LockHolder),
    /// An I/O operation failed.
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

/// Removes a file whose removal can be left for later. Fails at once if another program holds the
/// file open, because waiting would delay writes or snapshots.
pub(crate) fn remove_obsolete<D: Disk>(disk: &D, name: &str) -> io::Result<()> {
    if disk.is_held_open(name) {
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, "another program has it open"));
    }
    disk.remove(name)
}

/// Reads at offset `at`, retrying once because some failures are transient.
pub(crate) fn read_at(file: &impl DiskFile, into: &mut [u8], at: u64) -> io::Result<usize> {
    file.read_at(into, at).or_else(|_| file.read_at(into, at))
}

/// Returns a recoverable error if creating or extending a file failed for lack of space or file
/// descriptors, or because another program has it open. Such a failure changes nothing and may be
/// transient.
pub(crate) fn exhaustion_error(error: &io::Error, path: PathBuf) -> Option<StoreError> {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return Some(StoreError::Full { path });
    }
    if platform::is_sharing_violation(error) {
        return Some(StoreError::HeldOpen { path });
    }
    platform::is_too_many_files(error).then_some(StoreError::TooManyFiles { path })
}

/// Converts an I/O error on `path` to a store error: a recoverable shortage or a fatal error.
pub(crate) fn failed(action: &'static str, path: PathBuf, error: io::Error) -> StoreError {
    exhaustion_error(&error, path.clone()).unwrap_or_else(|| StoreError::io(action, path, error))
}
