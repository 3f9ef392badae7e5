//! One client connection, from its handshake to its end.
//!
//! This module decides who the client is and when its connection must close; `route` serves the
//! requests in between. A node is *serving* once it has caught up with its cluster, unless it has
//! been removed or superseded, has lost its data or has stopped, or its server shuts down.
//!
//! When the node stops serving, two kinds of call are reset with `REFUSED_STREAM`, which gRPC
//! retries by itself: a call that had no effect, and a waiting Lock or Campaign with a lease that
//! the client supplied.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{Notify, Semaphore, watch},
    time::{Instant, timeout},
};

use super::{
    batched::Batched,
    queue, route,
    tls::{Credential, Refusal, Security},
    turns::Turns,
    upload::Uploads,
};
use crate::{
    LOG_TARGET, Scheme, lock,
    service::{Caller, Service},
};

/// The time for a client to send its first bytes and complete its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection is probed at this interval, and closed if the client does not respond.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// The time for the calls in flight on a connection whose certificate is no longer trusted.
const REVOCATION_GRACE: Duration = Duration::from_secs(1);
/// At most one refusal is logged in this time.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// What the connections of one node share.
pub(super) struct Shared {
    pub(super) service: Arc<Service>,
    pub(super) uploads: Uploads,
    /// The pool for the send queues of HTTP/2 streams.
    pub(super) send_queues: Arc<Semaphore>,
    pub(super) metrics: Option<fn() -> String>,
    security: Arc<Security>,
    cluster: String,
    /// Becomes `true` when the server shuts down.
    closing: watch::Receiver<bool>,
    last_refusal: Mutex<Option<Instant>>,
}

struct Opened {
    stream: Batched<Box<dyn Stream>>,
    credential: Credential,
    is_http2: bool,
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Shared {
    pub(super) fn new(
        service: Arc<Service>,
        uploads: Uploads,
        security: Arc<Security>,
        cluster: String,
        closing: watch::Receiver<bool>,
        metrics: Option<fn() -> String>,
    ) -> Arc<Self> {
        let last_refusal = Mutex::default();
        let send_queues = Arc::new(Semaphore::new(queue::POOL_BYTES));
        Arc::new(Self {
            service,
            uploads,
            send_queues,
            metrics,
            security,
            cluster,
            closing,
            last_refusal,
        })
    }

    /// Serves a connection, and logs the reason if it is refused. Sets `is_used` at the first
    /// request; until then, the listener may abort the task to make space for another connection.
    /// `scheme` is the listener's own scheme, if it has one, and `turns` are those of the thread.
    pub(super) async fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        from: SocketAddr,
        scheme: Option<Scheme>,
        is_used: Arc<AtomicBool>,
        turns: Turns,
    ) {
        let Err(Refusal(reason)) = self.run(socket, from, scheme, &is_used, &turns).await else {
            return;
        };
        let mut last = lock(&self.last_refusal);
        if last.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(target: LOG_TARGET, client = %from, reason, "closed an etcd connection");
        }
    }

    /// Serves a connection until it ends. An error is the reason why the server closed it.
    ///
    /// If the server shuts down, or an HTTP/2 client should move to another node, the connection is
    /// *drained*: it closes once its calls in flight have ended. If the client's credential is no
    /// longer accepted, those calls have only `REVOCATION_GRACE`.
    async fn run(
        self: &Arc<Self>,
        socket: TcpStream,
        from: SocketAddr,
        scheme: Option<Scheme>,
        is_used: &AtomicBool,
        turns: &Turns,
    ) -> Result<(), Refusal> {
        let mut closing = self.closing.clone();
        let is_own_address = socket.local_addr().is_ok_and(|own| own.ip() == from.ip());
        let is_remote = !is_own_address && !from.ip().to_canonical().is_loopback();
        let Opened { stream, credential, is_http2 } = tokio::select! {
            biased;
            admitted = self.admit(socket, scheme) => match admitted? {
                Some(opened) => opened,
                // The client was silent or too slow, its socket failed, or it uses HTTP/2 while the
                // node is not serving. None of these is worth a warning.
                None => return Ok(()),
            },
            _ = closing.wait_for(|is_closing| *is_closing) => return Ok(()),
        };
        // The role (read, write or admin) limits the methods that the client may call. The
        // certificate's common name may also identify an etcd user, which each call checks.
        let (role, identity) = self.security.authorize(&credential, &self.cluster)?;
        let label = format!("{identity} at {from}");
        let caller = Arc::new(Caller {
            role,
            label,
            has_certificate: matches!(credential, Credential::Certificate(_)),
            needs_login: is_remote && self.security.needs_login(),
            common_name: credential.common_name(),
            evict: Arc::default(),
        });
        let is_trusted = AtomicBool::new(true);
        let drain = Notify::new();
        // This runs for each request, and refuses it by returning `None`.
        let admit_request = || {
            is_used.store(true, Ordering::Relaxed);
            is_trusted.load(Ordering::Relaxed).then(|| Arc::clone(&caller))
        };
        // Eviction is part of this future, so that it applies in each of the phases below.
        let mut connection = pin!(async {
            tokio::select! {
                biased;
                ended = route::serve(self, stream, turns, &drain, admit_request) => ended,
                // Unread responses take memory from a budget that all clients share. A drain would
                // wait for this client to read them, so the connection is dropped at once.
                () = caller.evict.notified() => {
                    let reason = "it does not read its responses, and others need the memory";
                    Err(Refusal(reason.into()))
                }
            }
        });
        // `None` means that the connection is drained although its client is still trusted.
        let must_drain = async {
            tokio::select! {
                biased;
                // The certificate has expired, or reloaded TLS files no longer accept the client.
                refusal = self.security.revoked(&credential, &self.cluster) => Some(refusal),
                _ = closing.wait_for(|is_closing| *is_closing) => None,
                // The node has stopped serving. The drain tells a gRPC client to use another node.
                // HTTP/1 connections stay, because probes must still be answered.
                () = self.service.withdrawn(), if is_http2 => None,
            }
        };
        // Each request wakes this task several times. The set polls its future only after that
        // future's own wake-up, which saves a timer's check and several locks on all others.
        let mut must_drain = FuturesUnordered::from_iter([must_drain]);
        let refusal = tokio::select! {
            biased;
            ended = &mut connection => return ended,
            refusal = must_drain.select_next_some() => refusal,
        };
        drain.notify_one();
        // A client can prolong a drain, so revocation still applies.
        let refusal = match refusal {
            Some(refusal) => refusal,
            None => tokio::select! {
                ended = &mut connection => return ended,
                refusal = self.security.revoked(&credential, &self.cluster) => refusal,
            },
        };
        // Requests that still arrive are refused without effect, so after a CA rotation the client
        // can repeat them with its new certificate. Calls that outlast the grace period are
        // dropped.
        is_trusted.store(false, Ordering::Relaxed);
        let _closed = timeout(REVOCATION_GRACE, connection).await;
        Err(refusal)
    }

    /// Opens the connection; `None` if it is to be closed without a warning.
    ///
    /// A gRPC client sends requests to every node that completes the HTTP/2 handshake, so an HTTP/2
    /// connection waits here for a starting node, and is closed if the node does not serve. HTTP/1
    /// is always admitted, because probes use it.
    async fn admit(
        &self,
        socket: TcpStream,
        scheme: Option<Scheme>,
    ) -> Result<Option<Opened>, Refusal> {
        let Ok(Some(opened)) = timeout(HANDSHAKE_TIMEOUT, self.open(socket, scheme)).await else {
            return Ok(None);
        };
        let opened = opened?;
        Ok((!opened.is_http2 || self.service.await_serving().await).then_some(opened))
    }

    /// Completes the TLS handshake, if the client begins one. `None` if it sends nothing.
    async fn open(
        &self,
        socket: TcpStream,
        scheme: Option<Scheme>,
    ) -> Option<Result<Opened, Refusal>> {
        // The first byte of a TLS connection. Plaintext HTTP/2 begins with `PRI`.
        const TLS_HANDSHAKE: u8 = 0x16;
        socket.set_nodelay(true).ok()?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL);
        SockRef::from(&socket).set_tcp_keepalive(&keepalive).ok()?;
        // `Batched` joins small writes, counts the traffic, and can look ahead without consuming.
        let batched =
            |stream: Box<dyn Stream>| Batched::new(stream, self.service.metrics.traffic.clone());
        let mut first = [0];
        socket.peek(&mut first).await.ok().filter(|count| *count > 0)?;
        if first[0] != TLS_HANDSHAKE {
            let mut stream = batched(Box::new(socket));
            // Unlike `peek`, this waits for the rest if the first segment is too short to decide.
            let is_http2 = stream.starts_with(b"PRI").await;
            let credential = Credential::Plaintext { listener: scheme };
            return Some(Ok(Opened { stream, credential, is_http2 }));
        }
        if scheme == Some(Scheme::Http) {
            return Some(Err(Refusal("it uses TLS on an http:// listener; use http://".into())));
        }
        let accepted = self.security.accept(socket, self.service.is_serving()).await;
        Some(accepted.map(|(stream, credential)| {
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            Opened { stream: batched(Box::new(stream)), credential, is_http2 }
        }))
    }
}
