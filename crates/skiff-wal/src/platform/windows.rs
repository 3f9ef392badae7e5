//! Windows 10 and later, on NTFS. The standard library opens files with `FILE_SHARE_DELETE` and
//! renames with POSIX semantics where needed, so an open file can be replaced or removed. Files
//! inherit the access control list of their directory.
//!
//! A virus scanner or a backup program that has a file open can keep Skiff from changing that file.
//! A node leaves such a file for later if it is obsolete. For any other file, the operation waits
//! up to five seconds and then fails. A running node repeats most such operations, as on a full
//! disk, but a start fails.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::windows::fs::{FileExt, OpenOptionsExt},
    path::{self, Path, PathBuf},
};

use windows_sys::Win32::{
    Foundation::{
        ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION,
        ERROR_TOO_MANY_OPEN_FILES,
    },
    Storage::FileSystem::{
        DELETE, FILE_ADD_FILE, FILE_ADD_SUBDIRECTORY, FILE_FLAG_BACKUP_SEMANTICS,
        FILE_GENERIC_READ, FILE_SHARE_DELETE, FILE_SHARE_READ, FILE_SHARE_WRITE, FILE_WRITE_DATA,
    },
};

use super::{Access, FileId};
use crate::{
    disk::Space,
    portable::{self, Retries},
};

/// An open directory.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// Opened without `FILE_SHARE_DELETE`, so the directory cannot be renamed or removed.
    handle: File,
}

impl Directory {
    pub(crate) fn create(path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        // Flushing needs one of the two write rights. The root of a drive grants users only the
        // second, and a read-only directory can still be inspected.
        let open = |right| directory_options().access_mode(FILE_GENERIC_READ | right).open(path);
        let retry = |error: io::Error, right| match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => open(right),
            _ => Err(error),
        };
        let handle = open(FILE_ADD_FILE)
            .or_else(|error| retry(error, FILE_ADD_SUBDIRECTORY))
            .or_else(|error| retry(error, 0))?;
        Ok(Self { handle, path: path::absolute(path)? })
    }

    pub(crate) fn open_file(&self, name: &str, access: Access) -> io::Result<File> {
        open_file(&self.path.join(name), access)
    }

    /// Creates and locks the file `name`. Returns `None` if it is locked already.
    ///
    /// The share mode is the lock: `LockFileEx` would also block reading the holder's process ID.
    pub(crate) fn try_lock(&self, name: &str) -> io::Result<Option<Lock>> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false).share_mode(FILE_SHARE_READ);
        let path = self.path.join(name);
        let mut retries = Retries::default();
        loop {
            match options.open(&path) {
                Ok(file) => return Ok(Some(Lock { file })),
                Err(error) if !is_sharing_violation(&error) => return Err(error),
                // A program that only reads the file is not a node.
                Err(error) if has_no_writer(&path) => retries.pause_after(error)?,
                Err(_) => return Ok(None),
            }
        }
    }

    pub(crate) fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(FileId::of_path(path)? == FileId::of_file(&self.handle)?)
    }

    pub(crate) fn is_same_file(&self, name: &str, file: &File) -> io::Result<bool> {
        Ok(FileId::of_path(&self.path.join(name))? == FileId::of_file(file)?)
    }

    pub(crate) fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        portable::rename(self.path.join(from), self.path.join(to))
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        portable::remove_file(self.path.join(name))
    }

    /// Whether the share mode of another handle forbids writing, renaming or removing the file.
    pub(crate) fn is_held_open(&self, name: &str) -> bool {
        let opened =
            File::options().access_mode(DELETE | FILE_WRITE_DATA).open(self.path.join(name));
        opened.is_err_and(|error| is_sharing_violation(&error))
    }

    /// `FlushFileBuffers` commits a directory's metadata.
    pub(crate) fn sync(&self) -> io::Result<()> {
        portable::sync_all(&self.handle)
    }

    pub(crate) const fn is_copy_on_write(&self) -> bool {
        false
    }

    pub(crate) fn space(&self) -> io::Result<Space> {
        let found = fs4::statvfs(&self.path)?;
        Ok(Space { free: found.available_space(), total: found.total_space() })
    }
}

/// Exclusive write access to a file, released on drop and when the process exits.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) file: File,
}

impl FileId {
    /// Identifies the file or directory that `path` leads to.
    pub fn of_path(path: &Path) -> io::Result<Self> {
        // A handle without access rights conflicts with no other handle's share mode.
        let mut options = File::options();
        options.access_mode(0).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
        Self::of_file(&options.open(path)?)
    }

    /// Identifies an open file or directory.
    pub fn of_file(file: &File) -> io::Result<Self> {
        let found = winapi_util::file::information(file)?;
        Ok(Self { volume: found.volume_serial_number(), number: found.file_index() })
    }
}

/// Always `false`, so a removed file is freed at once instead of gradually.
pub(crate) const fn has_no_name(_file: &File) -> bool {
    false
}

pub(crate) fn open_file(path: &Path, access: Access) -> io::Result<File> {
    let writes = !matches!(access, Access::Read);
    let creates = matches!(access, Access::Create);
    let mut options = File::options();
    options.read(true).write(writes).create(creates).truncate(creates);
    // The caller falls back to reading, which a program that copies the file allows.
    if matches!(access, Access::ReadWrite) {
        return options.open(path);
    }
    portable::open(&options, path)
}

/// Always `None`: the writer's own handle is enough for [`has_no_writer`].
pub(crate) const fn mark_as_written(_: &Path) -> Option<File> {
    None
}

/// Whether it is certain that no process has the file open for writing.
pub(crate) fn has_no_writer(path: &Path) -> bool {
    File::options().read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE).open(path).is_ok()
}

pub(crate) fn read_at(file: &File, into: &mut [u8], at: u64) -> io::Result<usize> {
    file.seek_read(into, at)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    let mut written = 0;
    while written < bytes.len() {
        match file.seek_write(&bytes[written..], at + written as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => written += count,
        }
    }
    Ok(())
}

pub(crate) fn is_device_failure(error: &io::Error) -> bool {
    const ERROR_IO_DEVICE: i32 = 1117;
    error.raw_os_error() == Some(ERROR_IO_DEVICE)
}

pub(crate) fn is_too_many_files(error: &io::Error) -> bool {
    has_code(error, ERROR_TOO_MANY_OPEN_FILES)
}

/// Returns the `error` of a sync, because Windows has no other sync to try.
pub(crate) const fn fall_back_to_fsync(_: &File, error: io::Error) -> io::Result<()> {
    Err(error)
}

pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    has_code(error, ERROR_INVALID_FUNCTION) || has_code(error, ERROR_NOT_SUPPORTED)
}

/// Whether the cause may be that another program has a file open. Access is denied if that file is
/// the target of a rename, or lies in a directory that is renamed.
pub(crate) fn may_be_held(error: &io::Error) -> bool {
    is_sharing_violation(error) || has_code(error, ERROR_ACCESS_DENIED)
}

pub(crate) fn is_sharing_violation(error: &io::Error) -> bool {
    has_code(error, ERROR_SHARING_VIOLATION)
}

fn has_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// `CreateFile` opens a directory only with `FILE_FLAG_BACKUP_SEMANTICS`.
fn directory_options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options.share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
    options
}
