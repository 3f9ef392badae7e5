//! Everything in the program that differs between operating systems.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;
#[cfg(target_os = "linux")]
mod systemd;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::{fs, path::Path};

#[cfg(target_os = "linux")]
pub(crate) use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::portable::*;
#[cfg(target_os = "linux")]
pub(crate) use self::systemd::*;
#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

/// Builds a temporary directory that only its owner can enter.
pub(crate) fn private_directory(prefix: &str) -> tempfile::Builder<'_, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix);
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder
}

/// A limit on the process's memory, and the bytes that count towards it.
pub(crate) struct MemoryLimit {
    pub(crate) name: &'static str,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

/// What the process reports to its service manager.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ServiceState {
    Ready,
    Stopping,
}

/// The ID of the process that has the directory open.
pub(crate) fn lock_holder(dir: &Path) -> Option<u32> {
    let lock = dir.join("LOCK");
    let pid = fs::read_to_string(&lock).ok()?.trim().parse().ok()?;
    // The file keeps its process ID after a crash, so the ID alone proves nothing.
    holds_lock(pid, &lock).then_some(pid)
}
