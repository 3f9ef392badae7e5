//! The gRPC transport.

use std::{future::ready, pin::pin, sync::Arc, time::Duration};

use h2::Reason;
use hyper::{
    HeaderMap, Request, Response,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue},
};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{
    calls::Work,
    connection::Shared,
    frames,
    gateway::refuse_web_pages,
    http2::{Chunks, Responder, send_all, unless_reset},
    queue::Queue,
};
use crate::{
    error::Error,
    service::{
        Call, Caller, Format, Messages, Reply,
        method::{METHODS, Method, explain_unsupported},
    },
};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const TOKEN: HeaderName = HeaderName::from_static("token");
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";

pub(super) fn is_call(request: &Request<Chunks>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    request.method() == hyper::Method::POST
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Serves a call.
///
/// The headers are parsed and freed at once, while they are in the CPU's cache. The connection's
/// next request then reuses their memory.
pub(super) fn handle(
    shared: Arc<Shared>,
    caller: Arc<Caller>,
    request: Request<Chunks>,
    responder: Responder,
) -> Work {
    if let Err(error) = refuse_web_pages(request.headers()) {
        return reply_with(shared, responder, |_| ready(Err(error)));
    }
    if matches!(request.uri().path(), HEALTH_CHECK | HEALTH_WATCH) {
        return reply_with(shared, responder, |shared| health(Arc::clone(shared), request));
    }
    match parse(&shared, caller, request) {
        Ok(call) => reply_with(shared, responder, |shared| Arc::clone(&shared.service).call(call)),
        Err(error) => reply_with(shared, responder, |_| ready(Err(error))),
    }
}

/// The work that waits for a reply and sends it. The reply's future is large, so `start` builds it
/// inside the work, which saves a copy.
fn reply_with<F: Future<Output = Result<Reply, Error>> + Send>(
    shared: Arc<Shared>,
    mut responder: Responder,
    start: impl FnOnce(&Arc<Shared>) -> F + Send + 'static,
) -> Work {
    Work::new(async move {
        // Either step fails only if the client has reset the stream.
        let reply = unless_reset(&mut responder, pin!(start(&shared))).await?;
        respond(&shared, responder, reply).ok()?
    })
}

/// Sends the reply to a call, or returns the work that sends its stream of responses.
///
/// If the client should repeat the call on another node, the stream is refused instead. gRPC
/// repeats a refused call by itself, whereas etcd's clients never repeat a write after an error.
fn respond(
    shared: &Shared,
    mut responder: Responder,
    reply: Result<Reply, Error>,
) -> Result<Option<Work>, h2::Error> {
    let mut head = Response::new(());
    head.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    match reply {
        Ok(Reply::One(message)) => {
            // h2 queues the message, which keeps its memory reservation until it is written.
            let mut stream = responder.send_response(head, false)?;
            stream.send_data(message, false)?;
            stream.send_trailers(trailers(None))?;
        }
        Ok(Reply::Many(messages)) => {
            let mut stream = responder.send_response(head, false)?;
            let queue = Queue::new(&shared.send_queues);
            return Ok(Some(Work::new(async move {
                let end = send_all(&mut stream, messages, queue).await?;
                let _reset = stream.send_trailers(trailers(end.err()));
                None
            })));
        }
        Err(Error::NoLeader | Error::Stopped) if !shared.service.is_serving() => {
            responder.send_reset(Reason::REFUSED_STREAM);
        }
        Err(Error::Resumable) => responder.send_reset(Reason::REFUSED_STREAM),
        Err(error) => {
            // A call that fails without any response gets one block of headers, which includes the
            // status and ends the stream.
            head.headers_mut().extend(trailers(Some(error)));
            head.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
            responder.send_response(head, true)?;
        }
    }
    Ok(None)
}

fn parse(shared: &Shared, caller: Arc<Caller>, request: Request<Chunks>) -> Result<Call, Error> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let Some(spec) = METHODS.iter().find(|spec| spec.grpc == path) else {
        let reason = explain_unsupported(path).unwrap_or("skiff: unknown method");
        return Err(Error::other(Code::Unimplemented, reason));
    };
    if head.headers.get(GRPC_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(Error::other(Code::Unimplemented, "skiff: compression is not supported"));
    }
    let needs_leader = head.headers.get(HAS_LEADER).is_some_and(|value| value == "true");
    let deadline = deadline(&head.headers)?;
    let requests = requests(shared, spec.method, body);
    Ok(Call {
        spec,
        caller,
        token: token(&head.headers),
        format: Format::Grpc,
        needs_leader,
        deadline,
        requests,
    })
}

/// Serves gRPC's health service, which is not part of etcd's API and needs no user.
async fn health(shared: Arc<Shared>, request: Request<Chunks>) -> Result<Reply, Error> {
    let (head, body) = request.into_parts();
    // The request has the limits of any unary call.
    let requests = requests(&shared, Method::Status, body);
    if head.uri.path() == HEALTH_WATCH {
        shared.service.watch_health(requests, deadline(&head.headers)?).await
    } else {
        shared.service.check_health(requests).await
    }
}

pub(super) fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION)).cloned()
}

/// Reads `grpc-timeout`: up to eight digits and a unit.
pub(super) fn deadline(headers: &HeaderMap) -> Result<Option<Instant>, Error> {
    let Some(value) = headers.get(GRPC_TIMEOUT) else { return Ok(None) };
    let parse = || {
        let (unit, digits) = value.as_bytes().split_last().filter(|_| value.len() <= 9)?;
        let count: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
        Some(match unit {
            b'H' => Duration::from_secs(count * 3600),
            b'M' => Duration::from_secs(count * 60),
            b'S' => Duration::from_secs(count),
            b'm' => Duration::from_millis(count),
            b'u' => Duration::from_micros(count),
            b'n' => Duration::from_nanos(count),
            _ => return None,
        })
    };
    let reason =
        "skiff: invalid grpc-timeout; expected up to 8 digits and a unit, as in 5S or 500m";
    let timeout = parse().ok_or_else(|| Error::other(Code::InvalidArgument, reason))?;
    Ok(Instant::now().checked_add(timeout))
}

fn requests(shared: &Shared, method: Method, body: Chunks) -> Messages {
    let limit = method.request_bytes_max(shared.service.settings.max_request_bytes);
    frames::messages(body, limit, shared.uploads.meter(method))
}

fn trailers(error: Option<Error>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    match error {
        None => drop(trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"))),
        // Only the status's metadata can be invalid, and it has none.
        Some(error) => drop(Status::from(error).add_header(&mut trailers)),
    }
    trailers
}
