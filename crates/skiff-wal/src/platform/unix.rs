//! Linux and macOS. `rename` replaces its target atomically, and a directory entry is durable once
//! the directory is synced. Files and directories are accessible to their owner only.

use std::{
    fs::{DirBuilder, File, Metadata},
    io,
    os::{
        fd::AsFd,
        unix::fs::{DirBuilderExt, FileExt, MetadataExt},
    },
    path::Path,
};

use rustix::{
    fs::{
        AtFlags, CWD, Dir, FlockOperation, Mode, OFlags, flock, fstat, openat, renameat, statat,
        unlinkat,
    },
    io::{Errno, retry_on_intr},
};

use super::{Access, FileId};
use crate::{disk::Space, portable};

/// An open directory. Operations use its descriptor, so they are unaffected if another directory
/// is moved or mounted to its path.
#[derive(Debug)]
pub(crate) struct Directory(File);

impl Directory {
    pub(crate) fn create(path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(path)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    pub(crate) fn open_file(&self, name: &str, access: Access) -> io::Result<File> {
        open_at(&self.0, Path::new(name), flags(access))
    }

    /// Locks the directory, then creates and locks the file `name`. Returns `None` if either is
    /// locked already.
    ///
    /// The directory's lock holds if the file is deleted. The file's lock excludes earlier versions
    /// and works on network file systems, which may be unable to lock a directory.
    pub(crate) fn try_lock(&self, name: &str) -> io::Result<Option<Lock>> {
        let directory = DirectoryLock(open_at(&self.0, Path::new("."), OFlags::RDONLY)?);
        if flock(&directory.0, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Ok(None);
        }
        let file = open_at(&self.0, Path::new(name), OFlags::RDWR | OFlags::CREATE)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Lock { file, _directory: directory })),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn is_at(&self, path: &Path) -> io::Result<bool> {
        is_same_inode(CWD, path, &self.0)
    }

    pub(crate) fn is_same_file(&self, name: &str, file: &File) -> io::Result<bool> {
        is_same_inode(&self.0, Path::new(name), file)
    }

    pub(crate) fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.0)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if !matches!(name.as_str(), "." | "..") {
                names.push(name);
            }
        }
        Ok(names)
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(renameat(&self.0, from, &self.0, to)?)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(unlinkat(&self.0, name, AtFlags::empty())?)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        portable::sync_all(&self.0)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn is_copy_on_write(&self) -> bool {
        // The magic numbers of btrfs, ZFS and bcachefs. The field's type depends on the platform.
        const TYPES: [i128; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];
        let found = rustix::fs::fstatfs(&self.0);
        found.is_ok_and(|found| TYPES.contains(&(i128::from(found.f_type) & 0xffff_ffff)))
    }

    #[cfg(target_os = "macos")]
    pub(crate) fn is_copy_on_write(&self) -> bool {
        rustix::fs::fstatfs(&self.0).is_ok_and(|found| {
            let name = found.f_fstypename.map(i8::cast_unsigned);
            name.starts_with(b"apfs\0") || name.starts_with(b"zfs\0")
        })
    }

    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    pub(crate) const fn is_copy_on_write(&self) -> bool {
        false
    }

    pub(crate) fn space(&self) -> io::Result<Space> {
        #[cfg(not(target_vendor = "apple"))]
        let (size, found) = rustix::fs::fstatvfs(&self.0).map(|it| (it.f_frsize, it))?;
        // On macOS, `fstatvfs` counts blocks in only 32 bits.
        #[cfg(target_vendor = "apple")]
        let (size, found) = rustix::fs::fstatfs(&self.0).map(|it| (u64::from(it.f_bsize), it))?;
        let bytes = |blocks: u64| blocks.saturating_mul(size);
        Ok(Space { free: bytes(found.f_bavail), total: bytes(found.f_blocks) })
    }
}

/// An exclusive `flock`, released on drop and when the process exits.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) file: File,
    _directory: DirectoryLock,
}

#[derive(Debug)]
struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        let _closed_anyway = flock(&self.0, FlockOperation::Unlock);
    }
}

impl Drop for Lock {
    /// Closing is not enough: a child process shares the lock between `fork` and `exec`.
    fn drop(&mut self) {
        let _closed_anyway = flock(&self.file, FlockOperation::Unlock);
    }
}

impl FileId {
    /// Identifies the file or directory that `path` leads to.
    pub fn of_path(path: &Path) -> io::Result<Self> {
        path.metadata().map(|metadata| Self::of_metadata(&metadata))
    }

    /// Identifies an open file or directory.
    pub fn of_file(file: &File) -> io::Result<Self> {
        file.metadata().map(|metadata| Self::of_metadata(&metadata))
    }

    fn of_metadata(metadata: &Metadata) -> Self {
        Self { volume: metadata.dev(), number: metadata.ino() }
    }
}

/// Returns `true` if the open file is known to have no name left in any directory.
pub(crate) fn has_no_name(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}

pub(crate) fn open_file(path: &Path, access: Access) -> io::Result<File> {
    open_at(CWD, path, flags(access))
}

/// Returns a lock that makes [`has_no_writer`] false, if the file system has such locks.
pub(crate) fn mark_as_written(path: &Path) -> Option<File> {
    let file = open_at(CWD, path, OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK).ok()?;
    // On SMB a lock is mandatory, and would block the writes through other descriptors.
    if !has_advisory_locks(&file) {
        return None;
    }
    flock(&file, FlockOperation::NonBlockingLockExclusive).ok()?;
    Some(file)
}

/// Whether it is certain that no live process has marked the file as being written.
pub(crate) fn has_no_writer(path: &Path) -> bool {
    mark_as_written(path).is_some()
}

#[cfg(target_os = "linux")]
fn has_advisory_locks(file: &File) -> bool {
    const SMB_TYPES: [i128; 2] = [0xff53_4d42, 0xfe53_4d42];
    let found = rustix::fs::fstatfs(file);
    found.is_ok_and(|found| !SMB_TYPES.contains(&(i128::from(found.f_type) & 0xffff_ffff)))
}

#[cfg(target_os = "macos")]
fn has_advisory_locks(file: &File) -> bool {
    const MNT_LOCAL: u32 = 0x1000;
    rustix::fs::fstatfs(file).is_ok_and(|found| found.f_flags & MNT_LOCAL != 0)
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
const fn has_advisory_locks(_: &File) -> bool {
    false
}

pub(crate) fn read_at(file: &File, into: &mut [u8], at: u64) -> io::Result<usize> {
    file.read_at(into, at)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    file.write_all_at(bytes, at)
}

/// Handles the `error` of a sync. Only macOS has a weaker sync to try.
pub(crate) fn fall_back_to_fsync(file: &File, error: io::Error) -> io::Result<()> {
    if cfg!(target_vendor = "apple") { fsync_if_unsupported(file, error) } else { Err(error) }
}

fn fsync_if_unsupported(file: &File, error: io::Error) -> io::Result<()> {
    // After a real failure, a second sync could succeed although the data is lost.
    if !portable::is_unsupported(&error) {
        return Err(error);
    }
    Ok(retry_on_intr(|| rustix::fs::fsync(file))?)
}

/// A file system on macOS rejects an unknown `fcntl` with either of these errors.
pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTSUP | Errno::NOTTY))
}

/// Always `false`: on Unix, an open file can be written, renamed and removed by others.
pub(crate) const fn may_be_held(_: &io::Error) -> bool {
    false
}

pub(crate) const fn is_sharing_violation(_: &io::Error) -> bool {
    false
}

pub(crate) fn is_device_failure(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

pub(crate) fn is_too_many_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

fn is_same_inode(directory: impl AsFd, path: &Path, file: &File) -> io::Result<bool> {
    let named = statat(directory, path, AtFlags::empty())?;
    let open = fstat(file)?;
    Ok((named.st_dev, named.st_ino) == (open.st_dev, open.st_ino))
}

fn open_at(directory: impl AsFd, path: &Path, flags: OFlags) -> io::Result<File> {
    let open = || openat(&directory, path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
    Ok(retry_on_intr(open)?.into())
}

fn flags(access: Access) -> OFlags {
    match access {
        Access::Read => OFlags::RDONLY,
        Access::ReadWrite => OFlags::RDWR,
        Access::Create => OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC,
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use skiff_storage::StoreError;

    use super::*;
    use crate::disk::exhaustion_error;

    /// A child process holds a copy of every descriptor between `fork` and `exec`.
    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let path = tempfile::tempdir().unwrap();
        let directory = Directory::open(path.path()).unwrap();
        let lock = directory.try_lock("LOCK").unwrap().unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert!(directory.try_lock("LOCK").unwrap().is_none());
        drop(lock);
        assert!(directory.try_lock("LOCK").unwrap().is_some());
    }

    #[test]
    fn only_an_unsupported_sync_falls_back_to_fsync() {
        let file = tempfile::tempfile().unwrap();
        for errno in [Errno::NOTSUP, Errno::NOTTY, Errno::INVAL] {
            fsync_if_unsupported(&file, errno.into()).unwrap();
        }
        for errno in [Errno::IO, Errno::NOSPC, Errno::DQUOT] {
            let error = fsync_if_unsupported(&file, errno.into()).unwrap_err();
            assert_eq!(Errno::from_io_error(&error), Some(errno));
        }
        // A pipe cannot be synced, so this error shows that `fsync` was called.
        let (_reader, writer) = io::pipe().unwrap();
        let pipe = File::from(std::os::fd::OwnedFd::from(writer));
        assert!(fsync_if_unsupported(&pipe, Errno::NOTSUP.into()).is_err());
    }

    #[test]
    fn space_and_descriptor_shortages_are_distinguished_from_io_errors() {
        let classify = |errno: Errno| exhaustion_error(&errno.into(), PathBuf::from("there"));
        assert!(matches!(classify(Errno::NOSPC), Some(StoreError::Full { .. })));
        assert!(matches!(classify(Errno::DQUOT), Some(StoreError::Full { .. })));
        for errno in [Errno::MFILE, Errno::NFILE] {
            let error = classify(errno).unwrap_or_else(|| panic!("{errno} is final"));
            assert!(error.is_recoverable() && error.to_string().contains("ulimit"), "{error}");
        }
        assert!(classify(Errno::IO).is_none());
    }
}
