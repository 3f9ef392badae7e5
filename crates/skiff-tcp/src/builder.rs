//! Builds a transport from validated settings.

use std::time::Duration;

use skiff_transport::TransportError;
use tokio::runtime::Handle;

use crate::{address::Address, settings::Settings, shared::Shared, transport::TcpTransport};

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
}

/// A builder for [`TcpTransport`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TcpBuilder {
    settings: Settings,
    runtime: Option<Handle>,
}

impl TcpBuilder {
    /// Sets the maximum payload of a sent or received frame, in bytes. Default: 32 MiB.
    pub const fn max_frame(mut self, bytes: usize) -> Self {
        self.settings.max_frame = bytes;
        self
    }

    /// Sets the send queue limit, in bytes, for each of a connection's three sockets. An empty
    /// queue accepts any envelope that fits in a frame. Default: 16 MiB.
    pub const fn queue(mut self, bytes: usize) -> Self {
        self.settings.queue = bytes;
        self
    }

    /// Sets the maximum number of incoming connections. Default: 4,096.
    ///
    /// A node's connection uses three file descriptors, and a client's uses one. Together they get
    /// at most three quarters of the process limit (`ulimit -n`). Clients get at most three
    /// quarters of the connections, so that members can always connect.
    pub const fn connections(mut self, count: usize) -> Self {
        self.settings.connections = count;
        self
    }

    /// Sets the maximum number of incoming connections from one IP address. Default: 1,024.
    pub const fn connections_per_address(mut self, count: usize) -> Self {
        self.settings.connections_per_address = count;
        self
    }

    /// Sets the time that a peer has to complete the handshake. Default: 3 seconds.
    pub const fn handshake_timeout(mut self, limit: Duration) -> Self {
        self.settings.handshake_timeout = limit;
        self
    }

    /// Sets the timeout of each connection attempt. Default: 700 ms. Raise it if a round trip takes
    /// longer.
    pub const fn connect_timeout(mut self, limit: Duration) -> Self {
        self.settings.connect_timeout = limit;
        self
    }

    /// Sets how long a peer may send nothing, or read no pending data, before the connection is
    /// closed. Keepalives are sent at a quarter of this interval. Default: 2 seconds.
    pub const fn idle_timeout(mut self, limit: Duration) -> Self {
        self.settings.idle_timeout = limit;
        self
    }

    /// Sets the initial and the maximum delay before reconnecting. Default: 20 ms and 250 ms.
    pub const fn backoff(mut self, first: Duration, most: Duration) -> Self {
        self.settings.first_backoff = first;
        self.settings.max_backoff = most;
        self
    }

    /// Secures all connections with mutual TLS, as far as the [mode](crate::tls::Mode) says. A node
    /// needs a peer certificate with its own cluster and name. Default: no TLS.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: crate::tls::Tls) -> Self {
        self.settings.tls = Some(tls);
        self
    }

    /// Sets whether the holder of a client certificate may send commands. Default: `true`.
    pub const fn client_commands(mut self, allowed: bool) -> Self {
        self.settings.client_commands = allowed;
        self
    }

    /// Allows listening on a non-loopback address, although connections are neither encrypted nor
    /// authenticated. It is not needed with TLS, and an error if TLS is required.
    pub const fn insecure(mut self, allowed: bool) -> Self {
        self.settings.insecure = allowed;
        self
    }

    /// Sets the address at which peers reach this node, if it differs from the listen address.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.settings.advertise = Some(address.into());
        self
    }

    /// Sets the tokio runtime. Default: the runtime of the node that opens the transport; for a
    /// client, the one in which [`build`](Self::build) is called.
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Builds the transport.
    ///
    /// # Errors
    ///
    /// Fails if there is no runtime, a size or connection limit is zero, `max_frame` is 4 GiB or
    /// more, the initial backoff is zero or above the maximum, `idle_timeout` is below 4 ms, or
    /// the advertised address cannot be dialled.
    pub fn build(self) -> Result<TcpTransport, TransportError> {
        let mut settings = self.settings;
        if let Some(address) = &mut settings.advertise {
            *address = address.parse::<Address>()?.into();
        }
        let zero = [settings.max_frame, settings.queue, settings.connections];
        if zero.contains(&0) || settings.connections_per_address == 0 {
            let reason = "tcp: `max_frame`, `queue`, `connections` and `connections_per_address` \
                          must be greater than zero";
            return Err(TransportError::Other(reason.into()));
        }
        if u32::try_from(settings.max_frame).is_err() {
            return Err(TransportError::Other("tcp: `max_frame` must be below 4 GiB".into()));
        }
        if settings.first_backoff.is_zero()
            || settings.first_backoff > settings.max_backoff
            || settings.idle_timeout < Duration::from_millis(4)
        {
            let reason = "tcp: the initial `backoff` must be above zero and at most the maximum, \
                          and `idle_timeout` must be at least 4 ms";
            return Err(TransportError::Other(reason.into()));
        }
        let fallback = match self.runtime.clone() {
            Some(runtime) => runtime,
            None => Handle::try_current().map_err(|_| {
                let reason = "tcp: no tokio runtime is running; build the transport inside one, or \
                              pass a handle to `runtime`";
                TransportError::Other(reason.into())
            })?,
        };
        Ok(TcpTransport::start(Shared::new(settings, self.runtime, fallback)))
    }
}
