//! File operations that behave alike on all platforms.
//!
//! Skiff's crates use these functions in place of the standard library's, for four reasons:
//!
//! - On Windows, a virus scanner or a backup program that has a file open can block its renaming
//!   and removal. Most let go within moments, so these operations are retried.
//! - On macOS, the standard library syncs with `F_FULLFSYNC`, which network shares can lack. There
//!   the sync falls back to `fsync`.
//! - The standard library identifies files only on Unix.
//! - The standard library creates files that other users can read.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::Path,
    thread,
    time::Duration,
};

pub use crate::platform::FileId;
use crate::{
    disk::files,
    platform::{self, Directory},
};

/// How long one operation waits in total for other programs to close a file.
const WAIT_MAX: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Paces the attempts of one operation on a file that another program may have open.
#[derive(Debug, Default)]
pub struct Retries {
    waited: Duration,
}

impl Retries {
    /// Pauses before the next attempt, or returns `error` if there should be none.
    pub fn pause_after(&mut self, error: io::Error) -> io::Result<()> {
        if !platform::may_be_held(&error) || self.waited >= WAIT_MAX {
            return Err(error);
        }
        let pause = self.waited.clamp(PAUSE_MIN, PAUSE_MAX);
        thread::sleep(pause);
        self.waited += pause;
        Ok(())
    }
}

fn retry(mut operation: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut retries = Retries::default();
    while let Err(error) = operation() {
        retries.pause_after(error)?;
    }
    Ok(())
}

/// Like [`OpenOptions::open`], with retries. A denied access is final here: the file is protected.
pub fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let mut retries = Retries::default();
    loop {
        match options.open(path) {
            Err(error) if platform::is_sharing_violation(&error) => retries.pause_after(error)?,
            opened => return opened,
        }
    }
}

/// Options that read and write a file, and create it for its owner only. On Windows the file
/// inherits the access control list of its directory.
#[must_use]
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Like [`File::create`], but only the file's owner has access, even if the file existed.
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = open(private_file().truncate(true), path)?;
    make_private(path);
    Ok(file)
}

/// Leaves only the owner access to a file, if it exists and its file system has such permissions.
pub fn make_private(path: &Path) {
    #[cfg(unix)]
    let _may_be_unsupported =
        fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600));
    #[cfg(not(unix))]
    let _inherits_from_its_directory = path;
}

/// Like [`fs::rename`], with retries.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry(|| fs::rename(&from, &to))
}

/// Like [`fs::remove_file`], with retries.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    retry(|| fs::remove_file(&path))
}

/// Like [`fs::remove_dir`], with retries.
pub fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    retry(|| fs::remove_dir(&path))
}

/// Like [`fs::remove_dir_all`], with retries.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    retry(|| fs::remove_dir_all(&path))
}

/// Like [`File::sync_data`], with the fallback for macOS.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| platform::fall_back_to_fsync(file, error))
}

/// Like [`File::sync_all`], with the fallback for macOS.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| platform::fall_back_to_fsync(file, error))
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    Directory::open(path)?.sync()
}

/// Makes the whole path of a new directory durable, as far as the outer directories allow syncs.
pub fn sync_ancestors(dir: &Path) -> io::Result<()> {
    files::sync_ancestors(dir, true)
}

/// Whether the cause may be that another program has the file or directory open.
#[must_use]
pub fn may_be_held(error: &io::Error) -> bool {
    platform::may_be_held(error)
}

/// Whether a sync failed because the file system lacks the operation, and not because of the disk.
#[must_use]
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
        || platform::is_unsupported(error)
}
