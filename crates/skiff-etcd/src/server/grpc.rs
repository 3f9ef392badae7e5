//! The gRPC transport.

use std::{convert::Infallible, future::ready, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyDataStream, BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Request,
    body::{Frame, Incoming},
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use tokio::time::Instant;
use tonic::{
    Code, Status, Streaming,
    codec::{BufferSettings, DecodeBuf, Decoder},
};

use super::{Response, connection::Shared, gateway::refuse_web_pages, upload::Meter};
use crate::{
    error::Error,
    proto::Rejection,
    service::{
        Call, Caller, FRAME_HEADER, Format, Messages, Reply, first,
        method::{METHODS, Method, explain_unsupported},
    },
};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

/// Fails, which resets the stream, if the client should repeat the call on another node. gRPC does
/// that by itself, whereas etcd's clients never repeat a write after an error.
pub(super) async fn handle(
    shared: &Shared,
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Result<Response, h2::Error> {
    let body = match call(shared, caller, request).await {
        Ok(Reply::One(message)) => {
            Full::new(message).with_trailers(ready(Some(Ok(trailers(None))))).boxed_unsync()
        }
        Ok(Reply::Many(messages)) => {
            let frames = stream::unfold(Some(messages), |messages| async move {
                let mut messages = messages?;
                Some(match messages.next().await.transpose() {
                    Ok(Some(message)) => (Frame::data(message), Some(messages)),
                    end => (Frame::trailers(trailers(end.err())), None),
                })
            });
            StreamBody::new(frames.map(Ok::<_, Infallible>)).boxed_unsync()
        }
        Err(Error::NoLeader | Error::Stopped) if !shared.service.is_serving() => {
            return Err(h2::Reason::REFUSED_STREAM.into());
        }
        Err(Error::Resumable) => return Err(h2::Reason::REFUSED_STREAM.into()),
        Err(error) => {
            let mut response: Response = Status::from(error).into_http();
            let identity = HeaderValue::from_static("identity");
            response.headers_mut().insert("grpc-accept-encoding", identity);
            return Ok(response);
        }
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

async fn call(
    shared: &Shared,
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Result<Reply, Error> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    refuse_web_pages(&head.headers)?;
    if path == HEALTH_CHECK {
        return Box::pin(check_health(shared, body)).await;
    }
    let Some(spec) = METHODS.iter().find(|spec| spec.grpc == path) else {
        let reason = explain_unsupported(path).unwrap_or("skiff: unknown method");
        return Err(Error::other(Code::Unimplemented, reason));
    };
    if head.headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        return Err(Error::other(Code::Unimplemented, "skiff: compression is not supported"));
    }
    let needs_leader = head.headers.get("hasleader").is_some_and(|value| value == "true");
    let deadline = deadline(&head.headers)?;
    drop(head);
    let call = Call {
        spec,
        caller,
        format: Format::Grpc,
        needs_leader,
        deadline,
        requests: requests(shared, spec.method, body),
    };
    Arc::clone(&shared.service).call(call).await
}

/// The server as a whole is the only service, and its name is empty.
async fn check_health(shared: &Shared, body: Incoming) -> Result<Reply, Error> {
    const SERVING: &[u8] = &[0, 0, 0, 0, 2, 0x08, 1];
    const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 2, 0x08, 2];
    if !first(&mut requests(shared, Method::Status, body)).await?.is_empty() {
        return Err(Error::other(Code::NotFound, "unknown service"));
    }
    let is_ready = shared.service.readiness().await.is_ok();
    Ok(Reply::One(Bytes::from_static(if is_ready { SERVING } else { NOT_SERVING })))
}

/// Reads `grpc-timeout`: up to eight digits and a unit.
pub(super) fn deadline(headers: &HeaderMap) -> Result<Option<Instant>, Error> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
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

fn requests(shared: &Shared, method: Method, body: Incoming) -> Messages {
    let (chunks, meter) = shared.uploads.meter(method, BodyDataStream::new(body));
    let body = StreamBody::new(chunks.map_ok(Frame::data));
    let messages =
        Streaming::new_request(Undecoded(meter), body, None, Some(method.request_bytes_max()));
    let error = |status: Status| match status.code() {
        Code::OutOfRange => Rejection::TooLarge.into(),
        code => Error::other(code, status.message()),
    };
    messages.map_err(error).boxed()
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

/// Yields each message as bytes. The service decodes them, for the gateway too.
struct Undecoded(Meter);

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        self.0.consume(FRAME_HEADER + message.remaining());
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(512, 32 << 10)
    }
}
