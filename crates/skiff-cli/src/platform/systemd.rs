//! systemd's notification socket and journal.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use sd_notify::NotifyState;

use super::ServiceState;

/// Sends `state` to `NOTIFY_SOCKET`, if that is set. Blocks while the socket's queue is full.
pub(crate) fn notify_service_manager(state: ServiceState) -> io::Result<()> {
    let Some(socket) = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    let state = match state {
        ServiceState::Ready => NotifyState::Ready,
        ServiceState::Stopping => NotifyState::Stopping,
    };
    // `sd_notify` would take the name of an abstract socket for a path.
    let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") else {
        return sd_notify::notify(&[state]);
    };
    let address = SocketAddr::from_abstract_name(name)?;
    UnixDatagram::unbound()?.send_to_addr(format!("{state}\n").as_bytes(), &address)?;
    Ok(())
}

/// Whether stderr leads to the journal. The variable alone does not show that, because a process
/// inherits it even if its stderr is redirected.
pub(crate) fn is_stderr_journal() -> bool {
    let Ok(named) = env::var("JOURNAL_STREAM") else { return false };
    let Ok(stderr) = rustix::fs::fstat(io::stderr()) else { return false };
    named == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}
