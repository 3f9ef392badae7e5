//! Accepts connections, and serves gRPC and JSON on one port.

mod accept;
mod batched;
mod connection;
mod gateway;
mod grpc;
mod probes;
mod tls;
mod upload;

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use skiff::{Address, Node};
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::timeout};

pub(crate) use self::tls::Security;
use self::{connection::Shared, upload::Uploads};
use crate::{
    Config, ConfigError, Store,
    service::{Service, Settings},
};

/// The time for connections to send their last responses after the node has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

type Response = hyper::Response<UnsyncBoxBody<Bytes, Infallible>>;

/// A listener for etcd clients.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    security: Arc<Security>,
    config: Config,
}

impl Server {
    /// Checks the configuration and starts listening. Connections wait until [`serve`](Self::serve)
    /// is called.
    ///
    /// # Errors
    ///
    /// If an option or a TLS file is invalid, other hosts could connect without TLS and
    /// [`Config::insecure`] is not set, or the address cannot be bound.
    pub async fn bind(config: Config) -> Result<Self, ConfigError> {
        let (address, security) = config.resolve().await?;
        if security.is_open_by_default() && !address.ip().is_loopback() {
            tracing::warn!(target: crate::LOG_TARGET, %address,
                "etcd clients are not authenticated, so anyone who connects has the admin role; set `--trusted-ca-file` or `--etcd-anonymous`");
        }
        let failed = |error| config.listen_error(error);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, address, security: Arc::new(security), config })
    }

    /// The address that the server listens on.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of that address, with `https` if the server accepts only TLS.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", self.security.scheme(), self.address)
    }

    /// Serves clients until the node stops. It may then be called again with another node. Dropping
    /// the future closes all connections.
    ///
    /// Requests wait until the node has caught up with its cluster, for at most its
    /// [command timeout](skiff::Builder::command_timeout).
    ///
    /// # Errors
    ///
    /// If the node does not [forward commands](skiff::Builder::forward_commands).
    pub async fn serve(&self, node: Node<Store>) -> Result<(), ConfigError> {
        if !node.options().forward_commands {
            return Err(ConfigError::invalid(
                "etcd clients may write to any node; build it with `forward_commands(true)`",
            ));
        }
        let mut scheme = self.security.scheme();
        let (urls, client_urls) = watch::channel(self.client_urls(&node, scheme)?);
        let follow_scheme = async {
            loop {
                self.security.scheme_changed(scheme).await;
                scheme = self.security.scheme();
                urls.send_replace(self.client_urls(&node, scheme)?);
            }
        };
        let settings = Settings {
            client_urls,
            quota: self.config.quota,
            restore_bump: self.config.restore_bump,
            retention: self.config.retention,
            progress_interval: self.config.progress_interval,
            calls_max: self.config.limits.calls,
        };
        let cluster = node.cluster().to_owned();
        let (service, (close, closing)) =
            (Service::new(node.clone(), settings), watch::channel(false));
        let (security, uploads) = (Arc::clone(&self.security), Uploads::new(self.config.limits));
        let shared = Shared::new(Arc::clone(&service), uploads, security, cluster, closing);
        let mut connections = JoinSet::new();
        tokio::select! {
            () = service.run() => {}
            never = self.security.reload() => match never {},
            failed = follow_scheme => return failed,
            never = accept::run(&self.listener, &shared, &mut connections) => match never {},
        }
        close.send_replace(true);
        let drained = pin!(async { while connections.join_next().await.is_some() {} });
        let _aborted = timeout(DRAIN_TIMEOUT, drained).await;
        Ok(())
    }

    fn client_urls(&self, node: &Node<Store>, scheme: &str) -> Result<Vec<String>, ConfigError> {
        let urls = self.config.advertised_urls(scheme)?;
        if !urls.is_empty() {
            return Ok(urls);
        }
        let own = node.address().and_then(|address| Address::dial(&address).ok());
        let named =
            if self.address.ip().is_unspecified() { own } else { Some(self.config.listen.clone()) };
        let host = named.as_ref().map_or("localhost", Address::host);
        Ok(vec![format!("{scheme}://{host}:{}", self.address.port())])
    }
}
