//! The transport: binds the listener and starts connections.

use std::{
    fmt, io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, Mutex, OnceLock},
};

use skiff_transport::{
    Accepted, Connection, ConnectionError, Local, TlsStatus, Transport, TransportError,
};
use tokio::net::TcpListener;

use crate::{
    accept::Acceptor,
    address::Address,
    bind::{self, Families},
    connection::{Registered, TcpConnection},
    counters::TcpCounters,
    dial,
    listener::Listener,
    lock::lock,
    shared::Shared,
    tls::{Endpoint, supervise},
};

/// A [`Transport`] over TCP. It runs on a tokio runtime, but any thread may call its methods.
pub struct TcpTransport {
    shared: Arc<Shared>,
    listener: Mutex<Option<Arc<Listener>>>,
    bound: OnceLock<SocketAddr>,
}

impl TcpTransport {
    pub(crate) fn start(shared: Shared) -> Self {
        Self { shared: Arc::new(shared), listener: Mutex::default(), bound: OnceLock::new() }
    }

    /// Returns the current counter values.
    #[must_use]
    pub fn counters(&self) -> TcpCounters {
        self.shared.tally.read()
    }

    /// The address of the first listening socket. Internal: it is not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn bound_address(&self) -> Option<SocketAddr> {
        self.bound.get().copied()
    }

    /// Listens on the first of the resolved addresses that can be bound.
    fn bind(&self, address: &Address) -> Result<(TcpListener, SocketAddr), String> {
        let resolved = address.as_str().to_socket_addrs().map_err(|error| {
            format!("cannot resolve the host name: {error}; use a name or address of this host")
        })?;
        let mut last = "the host name has no addresses".to_owned();
        for at in resolved {
            self.check_exposure(at)?;
            self.check_reach(at)?;
            match self.bind_one(at) {
                Ok(bound) => return Ok(bound),
                Err(error) => last = bind_error(&error),
            }
        }
        Err(last)
    }

    fn bind_one(&self, at: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
        let _runtime = self.shared.runtime().enter();
        let listener = bind::listen(at, Families::Both)?;
        let bound = listener.local_addr()?;
        Ok((listener, bound))
    }

    /// Refuses plaintext outside loopback, unless the operator has accepted the risk.
    fn check_exposure(&self, at: SocketAddr) -> Result<(), String> {
        if at.ip().is_loopback() || self.shared.settings.insecure || self.shared.tls.is_some() {
            return Ok(());
        }
        Err("the address is not a loopback address, and connections are neither encrypted nor \
             authenticated; use TLS (`--tls DIR` on the command line or `.tls(..)` in code), listen on \
             127.0.0.1, or accept the risk with `--insecure` or `.insecure(true)`"
            .to_owned())
    }

    /// Refuses a wildcard address, unless another address is advertised to the peers.
    fn check_reach(&self, at: SocketAddr) -> Result<(), String> {
        if !at.ip().is_unspecified() || self.shared.settings.advertise.is_some() {
            return Ok(());
        }
        Err("peers cannot connect to a wildcard address; listen on a specific address, or set one \
             with `--advertise` on the command line or `.advertise(..)` in code"
            .to_owned())
    }
}

/// The listen address with the port that was bound. A host name stays a name, so that peers follow
/// changes of its DNS records.
fn as_given(address: &Address, bound: SocketAddr) -> String {
    match address.ip() {
        Some(_) => bound.to_string(),
        None => format!("{}:{}", address.host(), bound.port()),
    }
}

fn bind_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "the port is in use; stop the process that listens on it, \
             which may be another node, or choose another port"
            .to_owned(),
        io::ErrorKind::PermissionDenied => {
            "permission denied; use a port above 1023, or grant the right to bind it".to_owned()
        }
        io::ErrorKind::AddrNotAvailable => {
            "the address is not assigned to this host; use a local address".to_owned()
        }
        _ => error.to_string(),
    }
}

impl Transport for TcpTransport {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        if let Some(tls) = &self.shared.tls {
            tls.check_node(&local, self.shared.settings.insecure)?;
        }
        self.shared.set_node(local.name);
        supervise(&self.shared);
        let Some(address) = local.listen else { return Ok(None) };
        let refused = |reason| TransportError::Listen { address: address.clone(), reason };
        let address = Address::listen(&address).map_err(|error| refused(error.reason))?;
        let (listener, bound) = self.bind(&address).map_err(refused)?;
        self.bound.get_or_init(|| bound);
        let advertised = self.shared.settings.advertise.clone();
        let advertised = advertised.unwrap_or_else(|| as_given(&address, bound));
        let listener = Arc::new(Listener::new(listener));
        let acceptor = Acceptor::new(self.shared.clone(), accepted);
        self.shared.runtime().spawn(acceptor.run(listener.clone()));
        *lock(&self.listener) = Some(listener);
        Ok(Some(advertised))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        let address = Address::dial(address)?;
        if self.shared.stop.is_cancelled() {
            return Err(TransportError::Closed("the transport is shut down"));
        }
        supervise(&self.shared);
        let (connection, inbox) = Registered::new(self.shared.clone(), address.into(), false);
        self.shared.runtime().spawn(dial::keep_dialling(connection.clone(), inbox));
        Ok(Arc::new(TcpConnection(connection)))
    }

    fn envelope_max(&self) -> usize {
        self.shared.settings.max_frame
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        self.counters().named()
    }

    fn tls_status(&self) -> Option<TlsStatus> {
        self.shared.tls.as_ref().map(Endpoint::status)
    }

    fn connection_errors(&self) -> Vec<ConnectionError> {
        self.shared.connections.errors()
    }

    fn shutdown(&self) {
        self.shared.stop.cancel();
        let listener = lock(&self.listener).take();
        if let Some(listener) = listener {
            listener.close();
        }
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        self.shutdown();
    }
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpTransport")
            .field("settings", &self.shared.settings)
            .finish_non_exhaustive()
    }
}
