//! The transport: what its connections share, and where they begin.

use std::{
    fmt, io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use skiff_transport::{
    Accepted, Connection, ConnectionError, Local, TlsStatus, Transport, TransportError,
};
use tokio::{net::TcpListener, runtime::Handle, sync::Semaphore};
use tokio_util::sync::CancellationToken;

use crate::{
    accept::{Acceptor, clients_max, sockets_max},
    address::Address,
    complaints::Complaints,
    connection::{State, TcpConnection},
    counters::{Tally, TcpCounters},
    dial,
    listener::Listener,
    registry::Registry,
    settings::{Settings, TcpBuilder},
    tls::Endpoint,
};

/// What everything in a transport shares.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Arc<Settings>,
    /// The runtime that was set, or else the one that was current in `open`.
    runtime: OnceLock<Handle>,
    /// The runtime that was current in `build`.
    fallback: Handle,
    pub(crate) tally: Tally,
    pub(crate) complaints: Complaints,
    pub(crate) connections: Registry,
    pub(crate) tls: Option<Endpoint>,
    pub(crate) stop: CancellationToken,
    /// The places for clients.
    pub(crate) clients: Arc<Semaphore>,
    /// Whose transport it is, once that is known: for the log.
    node: OnceLock<String>,
}

impl Shared {
    pub(crate) fn runtime(&self) -> &Handle {
        self.runtime.get().unwrap_or(&self.fallback)
    }

    /// Whether a node has opened the transport. Otherwise it is a client's.
    pub(crate) fn is_node(&self) -> bool {
        self.node.get().is_some()
    }

    /// The name of the node; empty if it has none.
    pub(crate) fn node(&self) -> &str {
        self.node.get().map_or("", String::as_str)
    }
}

/// A [`Transport`] over TCP. It runs on a tokio runtime, but any thread may call its methods.
pub struct TcpTransport {
    shared: Arc<Shared>,
    listener: Mutex<Option<Arc<Listener>>>,
}

impl TcpTransport {
    /// Creates a transport with default settings on the current tokio runtime.
    ///
    /// # Errors
    ///
    /// Fails if called outside a runtime.
    pub fn new() -> Result<Self, TransportError> {
        Self::builder().build()
    }

    /// Returns a builder for a transport with custom settings.
    pub fn builder() -> TcpBuilder {
        TcpBuilder::default()
    }

    pub(crate) fn start(settings: Settings, runtime: Option<Handle>, fallback: Handle) -> Self {
        let shared = Shared {
            runtime: runtime.map(OnceLock::from).unwrap_or_default(),
            fallback,
            tally: Tally::default(),
            complaints: Complaints::default(),
            connections: Registry::default(),
            tls: settings.tls.clone().map(|tls| Endpoint::new(tls, sockets_max(&settings))),
            stop: CancellationToken::new(),
            clients: Arc::new(Semaphore::new(clients_max(&settings))),
            node: OnceLock::new(),
            settings: Arc::new(settings),
        };
        Self { shared: Arc::new(shared), listener: Mutex::default() }
    }

    /// Returns the current counter values.
    #[must_use]
    pub fn counters(&self) -> TcpCounters {
        self.shared.tally.read()
    }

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
                Err(error) => last = why_not(&error),
            }
        }
        Err(last)
    }

    fn bind_one(&self, at: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
        let listener = std::net::TcpListener::bind(at)?;
        listener.set_nonblocking(true)?;
        let bound = listener.local_addr()?;
        let _runtime = self.shared.runtime().enter();
        Ok((TcpListener::from_std(listener)?, bound))
    }

    fn check_exposure(&self, at: SocketAddr) -> Result<(), String> {
        if at.ip().is_loopback() || self.shared.settings.insecure || self.shared.tls.is_some() {
            return Ok(());
        }
        Err("the address is not a loopback address, and connections are neither encrypted nor \
             authenticated; use TLS (`--tls DIR` on the command line or `.tls(..)` in code), listen on \
             127.0.0.1, or accept the risk with `--insecure` or `.insecure(true)`"
            .to_owned())
    }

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

fn why_not(error: &io::Error) -> String {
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
        // The first name stays: there is one node to a transport.
        let _named = self.shared.node.set(local.name);
        if let Ok(current) = Handle::try_current() {
            self.shared.runtime.get_or_init(|| current);
        }
        self.shared.tls.iter().for_each(|tls| tls.supervise(&self.shared));
        let Some(address) = local.listen else { return Ok(None) };
        let refused = |reason| TransportError::Listen { address: address.clone(), reason };
        let address = Address::listen(&address).map_err(|error| refused(error.reason))?;
        let (listener, bound) = self.bind(&address).map_err(refused)?;
        let advertised = self.shared.settings.advertise.clone();
        let advertised = advertised.unwrap_or_else(|| as_given(&address, bound));
        let listener = Arc::new(Listener::new(listener));
        let acceptor = Acceptor::new(self.shared.clone(), accepted);
        self.shared.runtime().spawn(acceptor.run(listener.clone()));
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener);
        Ok(Some(advertised))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        let address = Address::dial(address)?;
        if self.shared.stop.is_cancelled() {
            return Err(TransportError::Closed("the transport is shut down"));
        }
        self.shared.tls.iter().for_each(|tls| tls.supervise(&self.shared));
        let (state, inbox) = State::new(self.shared.clone(), address.into(), false);
        self.shared.runtime().spawn(dial::keep_dialling(state.clone(), inbox));
        Ok(Arc::new(TcpConnection(state)))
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
        let listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner).take();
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
