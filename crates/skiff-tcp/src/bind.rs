//! Creates listening sockets that behave alike on all platforms. Internal; not a stable API.
//!
//! By default, a socket on `[::]` accepts IPv4 on macOS and on most Linux hosts, but not on Windows
//! or with Linux's `bindv6only`. Every listener therefore states its choice.

use std::{
    io,
    net::{self, SocketAddr},
};

use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

/// The most connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// The connections that an IPv6 socket accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    /// IPv6 and IPv4.
    Both,
    /// Only IPv6, which leaves the IPv4 port to another socket.
    Ipv6Only,
}

/// Listens on `address`. `families` has no effect on an IPv4 address. Needs a Tokio runtime.
pub fn listen(address: SocketAddr, families: Families) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        // OpenBSD has no sockets for both families, but can still serve IPv6.
        let _stays_ipv6_only = socket.set_only_v6(families == Families::Ipv6Only);
    }
    // A restart must not wait for the old connections to time out. On Windows, this option would
    // instead allow a port that is in use.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let listener = net::TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Whether this system has sockets that accept both IPv6 and IPv4.
#[must_use]
pub fn is_dual_stack() -> bool {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None);
    socket.and_then(|socket| socket.set_only_v6(false)).is_ok()
}
