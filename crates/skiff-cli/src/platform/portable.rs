//! Details of file systems and processes outside Linux.

use std::{io, path::Path};

use sysinfo::{Disks, Pid, Process, ProcessesToUpdate, System};

/// The name of the file system that holds `path`.
pub(crate) fn file_system(path: &Path) -> io::Result<String> {
    let path = path.canonicalize()?;
    let disks = Disks::new_with_refreshed_list();
    let mounts =
        disks.iter().filter_map(|disk| Some((disk.mount_point().canonicalize().ok()?, disk)));
    let above = mounts.filter(|(mount, _)| path.starts_with(mount));
    // Mounts nest, and the deepest one holds the path.
    Ok(match above.max_by_key(|(mount, _)| mount.components().count()) {
        Some((_, disk)) => disk.file_system().to_string_lossy().to_lowercase(),
        None => "an unknown file system".to_owned(),
    })
}

/// Whether process `pid` may hold the lock on this file. These systems do not list locks, so a
/// running process with the recorded ID counts as the holder.
pub(crate) fn holds_lock(pid: u32, _lock: &Path) -> bool {
    memory(pid).is_some()
}

/// Names are swapped in one step on Linux only.
pub(crate) fn exchange(_one: &Path, _other: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Context switches are counted on Linux only.
pub(crate) const fn context_switches(_processes: &[u32]) -> u64 {
    0
}

/// The resident memory of a process in bytes; zero if it has exited.
pub(crate) fn resident_memory(pid: u32) -> u64 {
    memory(pid).unwrap_or(0)
}

fn memory(pid: u32) -> Option<u64> {
    let mut system = System::new();
    let pid = Pid::from_u32(pid);
    system.refresh_processes(ProcessesToUpdate::Some(&[pid]), true);
    system.process(pid).map(Process::memory)
}

/// Whether this process ignores SIGHUP, or that is unknown.
#[cfg(unix)]
pub(super) const fn may_ignore_hangup() -> bool {
    true
}

/// Open files are counted on Linux only.
pub(crate) const fn open_files() -> Option<(u64, u64)> {
    None
}

/// Memory limits are read on Linux only.
pub(crate) const fn memory_limit() -> Option<super::MemoryLimit> {
    None
}

/// Only Linux has systemd.
pub(crate) const fn notify_service_manager(_state: super::ServiceState) -> io::Result<()> {
    Ok(())
}

/// Only Linux has systemd's journal.
pub(crate) const fn is_stderr_journal() -> bool {
    false
}

/// The CPU time that this process has used.
pub(crate) fn cpu_time() -> std::time::Duration {
    let mut system = System::new();
    let pid = Pid::from_u32(std::process::id());
    system.refresh_processes(ProcessesToUpdate::Some(&[pid]), true);
    std::time::Duration::from_millis(system.process(pid).map_or(0, Process::accumulated_cpu_time))
}
