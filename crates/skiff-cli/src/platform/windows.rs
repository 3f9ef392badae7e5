//! Console events and permissions on Windows.

use std::{fs::File, io, os::windows::process::CommandExt, path::Path, process::Command};

use windows_sys::Win32::System::Threading::CREATE_NEW_PROCESS_GROUP;

/// Never completes: closing the console is a shutdown signal.
pub(crate) fn hangup_signal() -> io::Result<impl Future<Output = ()>> {
    Ok(std::future::pending())
}

/// Windows has no equivalent of SIGHUP.
pub(crate) struct ReloadSignal;

impl ReloadSignal {
    pub(crate) const fn catch() -> io::Result<Self> {
        Ok(Self)
    }

    /// Returns `None`, because no signal can arrive.
    pub(crate) async fn next(&mut self) -> Option<()> {
        None
    }
}

/// Keeps Ctrl-C in the console from reaching the child.
pub(crate) fn own_process_group(command: &mut Command) -> &mut Command {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP)
}

/// Windows has no adjustable limit on handles.
pub(crate) const fn raise_open_file_limit() {}

/// Opens the file whose lock stands for the directory `dir`, because Windows cannot lock a
/// directory. The file is never removed, or two processes could lock different files.
pub(crate) fn open_directory_lock(dir: &Path) -> io::Result<File> {
    let path = dir.join(".skiff-lock");
    let created = File::options().write(true).create(true).truncate(false).open(&path);
    // The file may belong to another user, or be open in a scanner. Read access suffices for a lock.
    created.or_else(|_| File::open(&path))
}

/// The size of the main thread's stack, as Microsoft's linker sets it.
pub(crate) const fn main_stack_bytes() -> u64 {
    1 << 20
}

/// Whether `path` is a read-only file. Access control lists are not evaluated.
pub(crate) fn is_write_denied(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.is_file() && found.permissions().readonly())
}

/// Whether a socket could not be created because the system lacks its address family.
pub(crate) fn is_family_unsupported(error: &io::Error) -> bool {
    const WSAEAFNOSUPPORT: i32 = 10_047;
    error.raw_os_error() == Some(WSAEAFNOSUPPORT)
}

/// New files inherit the access control list of their directory.
pub(crate) fn give_files_to_owner(
    _dir: &Path,
    _since: std::time::SystemTime,
    _foreign: impl FnOnce() -> io::Result<Vec<String>>,
) -> io::Result<()> {
    Ok(())
}

/// The directory inherits the access control list of its parent.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir(path)
}
