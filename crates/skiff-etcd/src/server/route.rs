//! Passes the requests of a connection to gRPC or to the gateway.
//!
//! The *gateway* serves everything that is not gRPC: etcd's API as JSON, the probes and the
//! metrics. An HTTP/1 connection, which hyper drives, reaches only the gateway. An HTTP/2
//! connection, which `http2` drives, can carry both kinds of request.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use h2::Reason;
use http_body_util::BodyDataStream;
use hyper::{
    Method, Request,
    body::{Body, Incoming},
    header::CONTENT_LENGTH,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Notify;
use tonic::Code;

use super::{
    batched::Batched,
    calls::Work,
    connection::{KEEPALIVE_INTERVAL, Shared, Stream},
    gateway, grpc,
    http2::{self, Chunks, Responder},
    queue::Queue,
    tls::Refusal,
    turns::Turns,
    unread::Unread,
};
use crate::{error::Error, service::Caller};

/// The time that an HTTP/1 connection may stay idle between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Serves a connection until it ends. After `drain`, it ends with the requests in flight. `admit`
/// is called for each request, and returns the client's identity, or `None` to refuse the request.
///
/// An error is a reason to log why the server closed the connection. A client's own failures, such
/// as a disconnect or a malformed request, are not reported.
pub(super) async fn serve(
    shared: &Arc<Shared>,
    mut socket: Batched<Box<dyn Stream>>,
    turns: &Turns,
    drain: &Notify,
    admit: impl Fn() -> Option<Arc<Caller>>,
) -> Result<(), Refusal> {
    let mut drain = pin!(drain.notified());
    // The first bytes decide the protocol, because a TLS client may use HTTP/2 without having
    // negotiated it. No request is in flight yet, so a drain ends the connection at once.
    let is_http2 = tokio::select! {
        biased;
        is_http2 = socket.starts_with(http2::PREFACE) => is_http2,
        () = &mut drain => return Ok(()),
    };
    if is_http2 {
        let begin =
            |request, responder| begin(Arc::clone(shared), turns, admit(), request, responder);
        // Bounds the request data that h2 buffers before a call reads it. The count of arrived
        // bytes tells `Unread` when to measure that data again.
        let unread = Unread::new(Arc::clone(&shared.uploads.unread), Arc::clone(&socket.arrived));
        return http2::serve(socket, KEEPALIVE_INTERVAL, unread, drain, begin).await;
    }
    let handler = service_fn(|request: Request<Incoming>| {
        let caller = admit();
        // The gateway discards the unread rest of a body before it ends a response. It must not
        // wait for a stream of requests without a length, which the client may keep open.
        let has_length = request.body().size_hint().exact().is_some();
        let request = request.map(|body| {
            let chunks =
                BodyDataStream::new(body).map_err(|error| Error::other(Code::Cancelled, error));
            shared.uploads.begin(chunks.boxed(), has_length)
        });
        // The future is large, and would otherwise be copied several times.
        Box::pin(async move {
            // HTTP/1 cannot refuse a single request. If this handler fails, hyper closes the
            // connection without a response.
            let caller = caller.ok_or(Reason::REFUSED_STREAM)?;
            Ok::<_, h2::Error>(gateway::handle(shared, caller, request).await)
        })
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // A response counts towards the memory limit until its buffer is dropped. Without this
        // option, hyper would copy the buffer and drop it before the client has read it.
        .writev(true)
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(64 << 10)
        .serve_connection(TokioIo::new(socket), handler);
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        () = drain => connection.as_mut().graceful_shutdown(),
        _ = &mut connection => return Ok(()),
    }
    // After a graceful shutdown has begun, the request in flight still has to finish.
    let _closed = connection.await;
    Ok(())
}

/// Begins an HTTP/2 request. JSON is slow to convert, so such a request gets a task of its own.
fn begin(
    shared: Arc<Shared>,
    turns: &Turns,
    caller: Option<Arc<Caller>>,
    request: Request<Chunks>,
    mut responder: Responder,
) -> Option<Work> {
    let Some(caller) = caller else {
        responder.send_reset(Reason::REFUSED_STREAM);
        return None;
    };
    if grpc::is_call(&request) {
        return Some(grpc::handle(shared, caller, request, responder));
    }
    let has_length = request.headers().contains_key(CONTENT_LENGTH);
    // The client of a `CONNECT` never ends its request before the response. Its body counts as
    // empty, or the gateway would wait for that end.
    let is_tunnel = request.method() == Method::CONNECT;
    let request = request.map(|chunks| {
        let chunks = if is_tunnel { stream::empty().boxed() } else { chunks.boxed() };
        shared.uploads.begin(chunks, has_length)
    });
    tokio::spawn(turns.clone().run(|| async move {
        let mut work = Box::pin(gateway::handle(&shared, caller, request));
        let response = http2::unless_reset(&mut responder, work.as_mut()).await?;
        drop(work);
        http2::respond(responder, response, Queue::new(&shared.send_queues)).await
    }));
    None
}
