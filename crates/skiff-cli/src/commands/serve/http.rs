//! The HTTP server for metrics and the liveness and readiness probes.
//!
//! It is read-only, plain HTTP/1, with limits on connection count, request size and duration.

use std::{
    convert::Infallible,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode, body::Incoming, header, server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use skiff::{Consistency, Node};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use super::engine::Store;
use crate::error::{Exit, Failure};

/// Further connections are closed immediately.
const MAX_CONNECTIONS: usize = 32;
/// A connection is closed if a request header exceeds either of these limits.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEADER_BYTES: usize = 16 << 10;
/// A connection is closed at this age, even if it is busy.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(300);
/// A liveness or readiness probe fails if it takes longer than this.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which recorded samples are aggregated, even if nothing scrapes them.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after `accept` fails, typically for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// Bucket bounds of all duration histograms, in seconds.
const BUCKETS: &[f64] = &[
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5,
    1.0, 2.5, 5.0,
];
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// The running node, or `None` while it starts.
type CurrentNode<M> = watch::Receiver<Option<Node<M>>>;

pub(crate) struct HttpServer {
    listener: TcpListener,
    address: SocketAddr,
    metrics: PrometheusHandle,
}

impl HttpServer {
    /// Binds to `address` and installs the process-wide metrics recorder.
    pub(crate) async fn bind(address: &str, insecure: bool) -> Result<Self, Failure> {
        let listen_error = |reason: String| {
            Failure::new(Exit::Listen, format!("cannot serve metrics at {address}: {reason}"))
        };
        let mut resolved =
            address.to_socket_addrs().map_err(|error| listen_error(error.to_string()))?;
        let at =
            resolved.next().ok_or_else(|| listen_error("the host name has no address".into()))?;
        if !at.ip().is_loopback() && !insecure {
            return Err(listen_error(
                "other machines could connect without authentication; use a loopback address, or \
                 accept the risk with `--insecure`"
                    .into(),
            ));
        }
        let listener =
            TcpListener::bind(at).await.map_err(|error| listen_error(error.to_string()))?;
        let address = listener.local_addr()?;
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), BUCKETS)
            .map_err(Failure::failed)?
            .build_recorder();
        let metrics = recorder.handle();
        metrics::set_global_recorder(recorder)
            .map_err(|error| Failure::failed(error.to_string()))?;
        Ok(Self { listener, address, metrics })
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests about the current node for as long as the future is polled.
    pub(crate) async fn serve<M: Store>(&self, node: CurrentNode<M>) -> Infallible {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut upkeep = interval(UPKEEP_INTERVAL);
        upkeep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                _ = upkeep.tick() => {
                    self.metrics.run_upkeep();
                    continue;
                }
            };
            let Ok((stream, _)) = accepted else {
                sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            // Without a permit the stream is dropped, which closes it.
            if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
                let (metrics, node) = (self.metrics.clone(), node.clone());
                tokio::spawn(async move {
                    handle_connection(stream, metrics, node).await;
                    drop(permit);
                });
            }
        }
    }
}

async fn handle_connection<M: Store>(
    stream: TcpStream,
    metrics: PrometheusHandle,
    node: CurrentNode<M>,
) {
    let service = service_fn(|request| handle_request(request, &metrics, &node));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    match timeout(MAX_CONNECTION_AGE, connection).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a metrics connection failed"),
    }
}

async fn handle_request<M: Store>(
    request: Request<Incoming>,
    metrics: &PrometheusHandle,
    node: &CurrentNode<M>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let node = node.borrow().clone();
    let (status, kind, text) = match request.uri().path() {
        "/metrics" | "/livez" | "/readyz"
            if !matches!(*request.method(), Method::GET | Method::HEAD) =>
        {
            (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are allowed\n".to_owned())
        }
        "/metrics" => (StatusCode::OK, PROMETHEUS, metrics.render()),
        "/livez" => health(check_liveness(node).await),
        "/readyz" => health(check_readiness(node).await),
        _ => {
            let text = "not found; try /metrics, /livez or /readyz\n".to_owned();
            (StatusCode::NOT_FOUND, TEXT, text)
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(header::ALLOW, header::HeaderValue::from_static("GET, HEAD"));
    }
    Ok(response)
}

fn health(result: Result<(), String>) -> (StatusCode, &'static str, String) {
    match result {
        Ok(()) => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
    }
}

/// Succeeds if the node's event loop responds, regardless of its peers. A starting node counts as
/// live, so that it is not restarted while it loads its data.
async fn check_liveness<M: Store>(node: Option<Node<M>>) -> Result<(), String> {
    let Some(node) = node else { return Ok(()) };
    tokio::select! {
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

/// Succeeds if the node can serve a linearizable read and reports no reason to be unready.
async fn check_readiness<M: Store>(node: Option<Node<M>>) -> Result<(), String> {
    let node = node.ok_or("the node is starting")?;
    let read = node.read(Consistency::Linearizable, |_| ());
    match timeout(PROBE_TIMEOUT, read).await {
        Ok(Ok(())) => node.status().await.unready.map_or(Ok(()), Err),
        Ok(Err(error)) => Err(format!("linearizable read failed: {error}")),
        Err(_) => Err(format!("linearizable read timed out after {PROBE_TIMEOUT:?}")),
    }
}
