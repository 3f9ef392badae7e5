//! Socket reads, options and limits that differ between operating systems.

use std::io;

use socket2::SockRef;
use tokio::{io::Interest, net::TcpStream};

/// Runs a non-blocking `read` of up to `space` bytes. With epoll and kqueue, a shorter result means
/// that the socket is empty, so this clears its readiness and saves the next read's system call.
pub(crate) fn try_read(
    stream: &TcpStream,
    space: usize,
    read: impl FnOnce() -> io::Result<usize>,
) -> io::Result<usize> {
    let mut short = None;
    // `try_io` clears only the readiness that it saw before the read, so no later event is lost.
    let result = stream.try_io(Interest::READABLE, || match read()? {
        bytes
            if cfg!(any(target_os = "linux", target_os = "macos"))
                && (1..space).contains(&bytes) =>
        {
            short = Some(bytes);
            Err(io::ErrorKind::WouldBlock.into())
        }
        bytes => Ok(bytes),
    });
    short.map_or(result, Ok)
}

/// The most files and sockets that this process may have open; `None` if there is no limit.
#[cfg(unix)]
pub(crate) fn open_files_max() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

#[cfg(not(unix))]
pub(crate) const fn open_files_max() -> Option<u64> {
    None
}

/// Limits the unsent bytes that the kernel buffers. The rest waits in the outbox, which counts it.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) fn limit_unsent_bytes(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(128 << 10)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(crate) const fn limit_unsent_bytes(_: &SockRef<'_>) -> io::Result<()> {
    Ok(())
}
