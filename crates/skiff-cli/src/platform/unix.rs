//! Signals, limits and permissions on Unix.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::{
        fs::{DirBuilderExt, FileExt, MetadataExt, fchown, lchown},
        process::CommandExt,
    },
    path::Path,
    process::Command,
    time::SystemTime,
};

use rustix::{
    fs::{Access, AtFlags, Mode, OFlags, access, fstat, open, openat, statat},
    io::Errno,
    process::{Resource, Rlimit, geteuid, getrlimit, setrlimit},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Catches SIGHUP, unless the process ignores it, as under `nohup`.
pub(crate) fn hangup_signal() -> io::Result<impl Future<Output = ()>> {
    let mut hangup = (!super::may_ignore_hangup()).then(ReloadSignal::catch).transpose()?;
    Ok(async move {
        match &mut hangup {
            Some(hangup) => hangup.next().await.unwrap_or(()),
            None => std::future::pending().await,
        }
    })
}

/// A stream of SIGHUP signals.
pub(crate) struct ReloadSignal(Signal);

impl ReloadSignal {
    pub(crate) fn catch() -> io::Result<Self> {
        signal(SignalKind::hangup()).map(Self)
    }

    /// Waits for a signal. Returns `None` if no more can arrive.
    pub(crate) async fn next(&mut self) -> Option<()> {
        self.0.recv().await
    }
}

/// Keeps Ctrl-C in the terminal from reaching the child.
pub(crate) fn own_process_group(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Raises the limit on open files as far as allowed. If that fails, fewer clients are admitted.
pub(crate) fn raise_open_file_limit() {
    // macOS reports an unlimited maximum, but rejects a soft limit above `OPEN_MAX`.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    if raise(maximum).is_err() && current.is_some_and(|current| current < OPEN_MAX) {
        let _ignored = raise(Some(OPEN_MAX));
    }
}

/// Opens the file whose lock stands for the directory `dir`. That is the directory itself.
pub(crate) fn open_directory_lock(dir: &Path) -> io::Result<File> {
    File::open(dir)
}

/// The size to which the main thread's stack may grow.
pub(crate) fn main_stack_bytes() -> u64 {
    getrlimit(Resource::Stack).current.unwrap_or(u64::MAX)
}

/// Whether `path` exists and this process may not write to it.
pub(crate) fn is_write_denied(path: &Path) -> bool {
    matches!(access(path, Access::WRITE_OK), Err(Errno::ACCESS | Errno::ROFS))
}

/// Whether a socket could not be created because the system lacks its address family.
pub(crate) fn is_family_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT))
}

/// If this process runs as root and `dir` belongs to another user, gives root's files in it to that
/// user, except for the `foreign` ones. The user can rename any file there, so each must also have
/// been written `since` or have Skiff's magic number, as those of an interrupted command do.
pub(crate) fn give_files_to_owner(
    dir: &Path,
    since: SystemTime,
    foreign: impl FnOnce() -> io::Result<Vec<String>>,
) -> io::Result<()> {
    // Without `NONBLOCK`, opening a named pipe in the directory would hang.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(handle) = open(dir, flags | OFlags::DIRECTORY, Mode::empty()).map(File::from) else {
        return Ok(());
    };
    let owner = handle.metadata()?;
    if !geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let foreign = foreign()?;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if name.to_str().is_none_or(|name| foreign.iter().any(|other| other == name)) {
            continue;
        }
        // The owner could use a link of either kind to obtain any other file.
        let opened = openat(&handle, &name, flags | OFlags::NOFOLLOW, Mode::empty());
        let Ok(file) = opened.map(File::from) else { continue };
        let Ok(named) = statat(&handle, &name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        let found = fstat(&file)?;
        let is_only_link = (named.st_ino, named.st_nlink) == (found.st_ino, 1);
        let metadata = file.metadata()?;
        let mut magic = [0; 5];
        let is_ours = metadata.modified()? >= since
            || (file.read_exact_at(&mut magic, 0).is_ok() && magic == *b"SKIFF");
        if metadata.is_file() && metadata.uid() == 0 && is_only_link && is_ours {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Creates a directory that only its owner can enter. If root creates it, it gets the owner of its
/// parent, so that the service can still use it after a command was run with `sudo`.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)?;
    let parent = path.join("..").metadata()?;
    if geteuid().is_root() && parent.uid() != 0 {
        // A container may lack the capability, and its root then remains the only user.
        let _may_be_denied = lchown(path, Some(parent.uid()), Some(parent.gid()));
    }
    Ok(())
}
