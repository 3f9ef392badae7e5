//! File operations that differ between operating systems.
//!
//! A sync starts with the standard library's `File::sync_data`, which is `fdatasync` on Linux,
//! `fcntl(F_FULLFSYNC)` on macOS and `FlushFileBuffers` on Windows. Each flushes the drive's cache.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

/// Tells a file or directory from the others that exist at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    volume: u64,
    /// The inode number on Unix, and the file index on Windows.
    number: u64,
}

/// How a file is opened.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    Read,
    ReadWrite,
    /// For reading and writing; the file is created or truncated.
    Create,
}
