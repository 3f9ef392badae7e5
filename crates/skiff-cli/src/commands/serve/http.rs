//! The HTTP server for metrics, the liveness and readiness probes, and the status page.
//!
//! It accepts GET and HEAD. `status_page::listener` limits its connections.

use std::{
    convert::Infallible,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use futures_util::future::select_all;
use hyper::StatusCode;
use metrics_exporter_prometheus::PrometheusHandle;
use skiff::{
    Address, Node, ReadinessError, Snapshots,
    tcp::bind::{self, Families},
};
use skiff_etcd::Server;
use tokio::{net::TcpListener, time::timeout};

use crate::{
    error::{Exit, Failure},
    output::escaped,
    status_page::{
        self, Monitor, Source,
        listener::{self, Request, Response},
        node_source::{self, CurrentNode},
    },
};

/// A liveness or readiness probe fails if it takes longer than this.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) struct HttpServer {
    /// There is at least one.
    listeners: Vec<TcpListener>,
    metrics: PrometheusHandle,
    /// Answers the probes that only etcd has.
    etcd: Option<Arc<Server>>,
}

/// An address other than loopback needs `consent`.
fn listen(address: &Address, consent: bool) -> Result<TcpListener, Failure> {
    let listen_error = |reason: String| {
        Failure::new(Exit::Listen, format!("cannot serve metrics at {address}: {reason}"))
    };
    let mut resolved =
        address.as_str().to_socket_addrs().map_err(|error| listen_error(error.to_string()))?;
    let at = resolved.next().ok_or_else(|| listen_error("the host name has no address".into()))?;
    // `check_exposure` has tested this too, but a host name may now resolve differently.
    if !at.ip().is_loopback() && !consent {
        return Err(listen_error(
            "other machines could read the metrics and the status page without authentication; \
             use a loopback address, or accept the risk with `--metrics-insecure` (or \
             `--insecure` on a node with another plaintext port)"
                .into(),
        ));
    }
    bind::listen(at, Families::Both).map_err(|error| listen_error(error.to_string()))
}

impl HttpServer {
    /// Binds to `addresses`, which must not be empty.
    pub(crate) fn bind(
        addresses: &[Address],
        consent: bool,
        metrics: PrometheusHandle,
        etcd: Option<Arc<Server>>,
    ) -> Result<Self, Failure> {
        let listeners = addresses.iter().map(|address| listen(address, consent));
        Ok(Self { listeners: listeners.collect::<Result<_, _>>()?, metrics, etcd })
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok())
    }

    /// Serves requests about the current node for as long as the future is polled.
    pub(crate) async fn serve<M: Snapshots>(&self, node: CurrentNode<M>) -> Infallible {
        let monitor = Arc::new(Monitor::new(Source::Node));
        let handler = {
            let metrics = self.metrics.clone();
            let monitor = Arc::clone(&monitor);
            let node = node.clone();
            let etcd = self.etcd.clone();
            move |request| {
                // Look the node up for each request, because a restart replaces it.
                let node = node.borrow().clone();
                handle(request, metrics.clone(), Arc::clone(&monitor), node, etcd.clone())
            }
        };
        let served =
            self.listeners.iter().map(|one| Box::pin(listener::serve(one, handler.clone())));
        tokio::select! {
            (never, ..) = select_all(served) => never,
            never = node_source::run(&monitor, &self.metrics, node) => never,
        }
    }
}

async fn handle<M: Snapshots>(
    request: Request,
    metrics: PrometheusHandle,
    monitor: Arc<Monitor>,
    node: Option<Node<M>>,
    etcd: Option<Arc<Server>>,
) -> Response {
    let path = request.uri().path();
    let query = request.uri().query();
    let is_etcds = path == "/health" || path.starts_with("/readyz/") || path.starts_with("/livez/");
    if let Some(etcd) = etcd.as_ref().filter(|_| is_etcds) {
        if let Some(rejection) = listener::reject_method(&request) {
            return rejection;
        } else if let Some(probe) = etcd.probe(path, query).await {
            let mut response = listener::content(probe.content_type, probe.body);
            if !probe.is_ok {
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            }
            return response;
        }
    }
    match (path, listener::reject_method(&request)) {
        ("/metrics" | "/livez" | "/readyz", Some(rejection)) => rejection,
        ("/metrics", None) => listener::content(PROMETHEUS, metrics.render()),
        ("/livez", None) => health(check_liveness(node).await.map(|()| "ok".to_owned())),
        ("/readyz", None) => health(check_readiness(node, etcd.as_deref()).await),
        _ => status_page::route(&request, &monitor).unwrap_or_else(|| {
            listener::line(StatusCode::NOT_FOUND, "not found; try /metrics, /livez or /readyz")
        }),
    }
}

fn health(result: Result<String, String>) -> Response {
    match result {
        Ok(text) => listener::line(StatusCode::OK, &text),
        Err(reason) => listener::line(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

/// Succeeds if the node's event loop responds, regardless of its peers. A starting node counts as
/// live, so that it is not restarted while it loads its data.
async fn check_liveness<M: Snapshots>(node: Option<Node<M>>) -> Result<(), String> {
    let Some(node) = node else { return Ok(()) };
    tokio::select! {
        // A stopped node still returns its last status, so test for the stop first.
        biased;
        ended = node.stopped() => Err(match ended {
            Ok(()) => "the node has stopped".to_owned(),
            Err(error) => format!("the node has failed: {error}"),
        }),
        status = timeout(PROBE_TIMEOUT, node.status()) => match status {
            Ok(_) => Ok(()),
            Err(_) => Err(format!("the node did not respond within {PROBE_TIMEOUT:?}")),
        },
    }
}

/// Succeeds if the node is ready, with a further line for each of its conditions.
async fn check_readiness<M: Snapshots>(
    node: Option<Node<M>>,
    etcd: Option<&Server>,
) -> Result<String, String> {
    let node = node.ok_or("the node is starting")?;
    let conditions = match node.readiness(PROBE_TIMEOUT).await {
        Ok(conditions) => conditions,
        // A node outside a cluster knows no leader, but the operator needs to know why.
        Err(error @ ReadinessError::Read(_)) => {
            let mut text = error.to_string();
            let status = timeout(PROBE_TIMEOUT, node.status()).await.unwrap_or_default();
            for reason in &status.waiting_for {
                text += &format!("\nwaiting: {}", escaped(reason));
            }
            return Err(text);
        }
        Err(error) => return Err(error.to_string()),
    };
    if let Some(etcd) = etcd
        && let Some(probe) = etcd.probe("/readyz/serializable_read", None).await
        && !probe.is_ok
    {
        return Err(probe.body.trim_end().to_owned());
    }
    Ok(conditions.iter().fold("ok".to_owned(), |text, one| format!("{text}\n{}: {one}", one.code)))
}
