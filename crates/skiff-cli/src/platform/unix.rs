//! Signals, limits and permissions on Unix.

use std::{io, os::unix::process::CommandExt, path::Path, process::Command};

use rustix::{
    fs::{Access, access},
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Catches SIGINT and SIGTERM. The future completes when one arrives.
pub(crate) fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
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

/// Whether `path` exists and this process may not write to it.
pub(crate) fn is_write_denied(path: &Path) -> bool {
    matches!(access(path, Access::WRITE_OK), Err(Errno::ACCESS | Errno::ROFS))
}

/// The error of a write to a full disk.
pub(crate) fn disk_full() -> io::Error {
    Errno::NOSPC.into()
}
