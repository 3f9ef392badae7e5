//! A listening socket that can be closed without waiting for the task that accepts on it.

use std::{
    future::poll_fn,
    io,
    net::{Shutdown, SocketAddr},
    sync::Mutex,
    task::Poll,
};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use crate::lock::lock;

pub(crate) struct Listener(Mutex<Option<TcpListener>>);

impl Listener {
    pub(crate) const fn new(socket: TcpListener) -> Self {
        Self(Mutex::new(Some(socket)))
    }

    /// Waits for a connection. Never completes after [`close`](Self::close).
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| match &*lock(&self.0) {
            Some(socket) => socket.poll_accept(context),
            None => Poll::Pending,
        })
        .await
    }

    /// Frees the port.
    pub(crate) fn close(&self) {
        if let Some(socket) = lock(&self.0).take() {
            // On Linux this frees the port even while a forked child holds a copy of the
            // descriptor. Other systems reject it, and free the port when the socket is dropped.
            let _ = SockRef::from(&socket).shutdown(Shutdown::Both);
        }
    }
}
