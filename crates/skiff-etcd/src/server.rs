//! Accepts connections, and serves gRPC and JSON on one port.
//!
//! A `Server` owns the listeners and the TLS credentials, and can outlive a node. For each node
//! that it serves, it creates a `Service`, which implements etcd's API, and runs one task for each
//! connection. It ends with a *drain*: the connections take no new calls, and get a limited time to
//! finish those in flight.

mod accept;
mod batched;
mod buffer;
mod calls;
mod client_urls;
mod connection;
mod data_frames;
mod frames;
mod gateway;
mod grpc;
mod http2;
mod listeners;
mod operations;
mod probes;
mod queue;
mod route;
mod threads;
mod tls;
mod turns;
mod unread;
mod upload;

use std::{
    convert::Infallible,
    future::pending,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use skiff::{Address, Node};
use tokio::{sync::watch, task::JoinSet, time::timeout};

pub use self::probes::Probe;
use self::{
    client_urls::Advertised,
    connection::Shared,
    listeners::{Listener, Resolved},
    threads::Threads,
    tls::Security,
    upload::Uploads,
};
use crate::{
    Config, ConfigError, Scheme, Store, lock,
    service::{Service, Settings},
};

/// The time for connections to send their last responses after the node has stopped.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for calls in flight to finish before a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

type Response = hyper::Response<UnsyncBoxBody<Bytes, Infallible>>;

/// A listener for etcd clients.
///
/// While its node cannot serve, the server directs clients to the other nodes:
///
/// | Node | gRPC clients | HTTP/1 clients |
/// |---|---|---|
/// | Starting, joining or catching up | The HTTP/2 handshake waits; after 7 s the connection is closed | Calls wait for up to 7 s; probes are answered |
/// | Removed, superseded, or has lost its data | Receive GOAWAY; new connections are closed | Calls fail with `no leader`; probes are answered |
/// | Shutting down | Receive GOAWAY; calls in flight have 5 s to finish | The same, with `Connection: close`; new connections are closed |
///
/// gRPC by itself retries a call that had no effect, and a waiting Lock or Campaign with a lease
/// that the client supplied. A removed node first completes its calls in flight.
///
/// The TLS files are reloaded. A client that is no longer trusted has one second to finish its
/// calls in flight, and is then disconnected.
///
/// The node's [`max_connections`](skiff::Builder::max_connections) limits its own port. etcd's
/// clients get the file descriptors that this limit leaves, except for an eighth of all
/// descriptors, which the log keeps.
///
/// The Go client 3.5.0 sends an invalid HTTP/2 authority, so its calls are reset.
#[derive(Debug)]
pub struct Server {
    /// There is at least one.
    listeners: Vec<Listener>,
    address: SocketAddr,
    advertised: Advertised,
    /// The service of the node that is being served, for `probe`. It is weak, so that it does not
    /// keep a stopped node alive. It is thus empty before the first node, and between two nodes.
    service: Mutex<Weak<Service>>,
    security: Arc<Security>,
    threads: Threads,
    config: Config,
}

/// A configuration that has passed every check short of listening.
struct Prepared {
    resolved: Vec<Resolved>,
    security: Security,
    advertised: Advertised,
}

async fn prepare(config: &Config) -> Result<Prepared, ConfigError> {
    config.check_values()?;
    let (resolved, security) = listeners::resolve(config).await?;
    let advertised = Advertised::parse(&config.advertise, security.scheme())?;
    Ok(Prepared { resolved, security, advertised })
}

pub(crate) async fn check(config: &Config) -> Result<(), ConfigError> {
    prepare(config).await.map(drop)
}

impl Server {
    /// Checks the configuration and starts listening. Connections wait until [`serve`](Self::serve)
    /// is called.
    ///
    /// # Errors
    ///
    /// If an option or a TLS file is invalid, other hosts could connect without TLS and
    /// [`Config::insecure`] is not set, the address cannot be bound, or a thread cannot start.
    pub async fn bind(config: Config) -> Result<Self, ConfigError> {
        let Prepared { resolved, security, advertised } = prepare(&config).await?;
        let mut listeners = Vec::new();
        for endpoint in resolved {
            let listener = endpoint.bind()?;
            listener.warn_if_open(&security);
            listeners.push(listener);
        }
        let address = listeners[0].address;
        let service = Mutex::default();
        let security = Arc::new(security);
        let count = config.threads;
        let threads =
            Threads::start(count).map_err(|source| ConfigError::Threads { count, source })?;
        Ok(Self { listeners, address, advertised, service, security, threads, config })
    }

    /// The address that the server listens on for [`Config::listen`].
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of that address, with `https` if the server accepts only TLS.
    #[must_use]
    pub fn url(&self) -> String {
        self.listeners[0].url(self.security.scheme())
    }

    /// The URLs of all addresses that the server listens on.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.listeners.iter().map(|one| one.url(self.security.scheme())).collect()
    }

    /// Answers one of etcd's probes, such as `/health`, for another HTTP server. `None` if the path
    /// is not that of a probe.
    pub async fn probe(&self, path: &str, query: Option<&str>) -> Option<Probe> {
        let service = lock(&self.service).upgrade();
        probes::handle(service.as_deref(), path, query).await
    }

    /// Serves clients until the node stops. It may then be called again with another node. Dropping
    /// the future closes all connections.
    ///
    /// HTTP/2 connections and HTTP/1 requests wait until the node has caught up with its cluster,
    /// for at most its [command timeout](skiff::Builder::command_timeout).
    ///
    /// # Errors
    ///
    /// If the node does not [forward commands](skiff::Builder::forward_commands).
    pub async fn serve(&self, node: Node<Store>) -> Result<(), ConfigError> {
        self.serve_until(node, pending()).await
    }

    /// Like [`serve`](Self::serve), but also returns after `shutdown`. It first moves the clients
    /// to other nodes, and finishes their calls for up to 5 seconds. Stop the node afterwards.
    ///
    /// # Errors
    ///
    /// As [`serve`](Self::serve).
    pub async fn serve_until(
        &self,
        node: Node<Store>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), ConfigError> {
        if !node.options().forward_commands {
            return Err(ConfigError::invalid(
                "etcd clients may write to any node; build it with `forward_commands(true)`",
            ));
        }
        let mut scheme = self.security.scheme();
        let (urls, client_urls) = watch::channel(self.client_urls(&node, scheme));
        // The port is *restricted* if it refuses clients without a certificate, or gives them less
        // than the admin role. `Security` enforces that. The service reads this flag to restrict
        // the node's peer port too.
        let (restriction, is_restricted) = watch::channel(self.security.is_restricted());
        // The TLS files are reloaded while the server runs, so a migration to TLS can change the
        // scheme. The service then needs the new URLs for the member list, and the new flag. The
        // order of the two updates does not matter.
        let follow_scheme = async {
            loop {
                self.security.scheme_changed(scheme).await;
                scheme = self.security.scheme();
                restriction.send_replace(self.security.is_restricted());
                urls.send_replace(self.client_urls(&node, scheme));
            }
        };
        let settings = Settings {
            client_urls,
            is_restricted,
            peer_scheme: self.config.peer_scheme,
            client_cert_auth: self.config.takes_common_names(),
            quota: self.config.quota,
            restore_bump: self.config.restore_bump,
            retention: self.config.retention,
            progress_interval: self.config.progress_interval,
            calls_max: self.config.limits.calls,
            health_watches_max: self.config.limits.health_watches,
            max_request_bytes: self.config.max_request_bytes,
            max_txn_ops: self.config.max_txn_ops,
            token_ttl: self.config.token_ttl,
            token_lifetime: self.config.token_lifetime,
            compaction_interval: self.config.compaction_interval,
            trusts_whole_peer_ca: self.config.trusts_whole_peer_ca,
            option_names: self.config.option_names,
            snapshot_format: self.config.snapshot_format,
        };
        // A client certificate that names a cluster must name this one.
        let cluster = node.cluster().to_owned();
        let service = Service::new(node.clone(), settings);
        let (close, closing) = watch::channel(false);
        let security = Arc::clone(&self.security);
        // The limits on the memory for request bodies, which all connections share.
        let uploads = Uploads::new(&self.config);
        let shared = Shared::new(
            Arc::clone(&service),
            uploads,
            security,
            cluster,
            closing,
            self.config.metrics,
        );
        *lock(&self.service) = Arc::downgrade(&service);
        // Clients get the file descriptors that the node's log and its own connections do not need.
        let limit = accept::connections_max(node.options(), &self.threads);
        // Dropping the set aborts its tasks, so every return closes the remaining connections.
        let mut connections = JoinSet::new();
        // The service's background work, which completes when the node stops. It publishes this
        // node's settings, compacts, feeds the watches and proposes the lease renewals.
        let mut running = pin!(service.run());
        let accepting =
            accept::run(&self.listeners, limit, &self.threads, &shared, &mut connections);
        // Whether the node still runs after the server has stopped accepting connections.
        let is_running = tokio::select! {
            () = &mut running => false,
            () = shutdown => true,
            // This needs the node only to report problems with the TLS files in the node's status.
            never = self.security.reload(&node) => match never {},
            never = follow_scheme => never,
            never = accepting => match never {},
        };
        // Connections stop taking calls. Streams, such as watches, and calls that wait for a lock
        // might never finish by themselves, so they are ended, and their clients resume them on
        // another node.
        close.send_replace(true);
        service.begin_drain();
        let mut drained = pin!(async { while connections.join_next().await.is_some() {} });
        // The background work continues, because calls in flight, such as lease renewals, depend on
        // it. The listeners stay bound, so new connections are closed instead of left waiting.
        if is_running {
            tokio::select! {
                _ = timeout(DRAIN_TIMEOUT, &mut drained) => return Ok(()),
                () = running => {}
                never = accept::refuse(&self.listeners) => match never {},
            }
        }
        // The node has stopped, so the connections have only their last responses to send. A client
        // that does not read them must not hold up the return.
        let _aborted = timeout(FLUSH_TIMEOUT, drained).await;
        Ok(())
    }

    /// The URLs for the member list, while listeners without their own scheme have `shared`.
    fn client_urls(&self, node: &Node<Store>, shared: Scheme) -> Vec<String> {
        let peer = node.address().and_then(|address| Address::dial(&address).ok());
        self.advertised.urls(&self.listeners, shared, peer.as_ref())
    }
}
