//! The gRPC transport.

use std::{convert::Infallible, future::ready, sync::Arc};

use bytes::{Buf, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyDataStream, BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Request,
    body::{Frame, Incoming},
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use tonic::{
    Code, Status, Streaming,
    codec::{BufferSettings, DecodeBuf, Decoder},
};

use super::{Response, connection::Shared, upload::Meter};
use crate::{
    error::Error,
    proto::Rejection,
    service::{
        Call, Caller, FRAME_HEADER, Format, Messages, Reply,
        method::{METHODS, Method, explain_unsupported},
    },
};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

pub(super) async fn handle(
    shared: &Shared,
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Response {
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
        Err(error) => return Status::from(error).into_http(),
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

async fn call(
    shared: &Shared,
    caller: Arc<Caller>,
    request: Request<Incoming>,
) -> Result<Reply, Error> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let Some(spec) = METHODS.iter().find(|spec| spec.grpc == path) else {
        let reason = explain_unsupported(path).unwrap_or("skiff: unknown method");
        return Err(Error::other(Code::Unimplemented, reason));
    };
    if head.headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        return Err(Error::other(Code::Unimplemented, "skiff: compression is not supported"));
    }
    let needs_leader = head.headers.get("hasleader").is_some_and(|value| value == "true");
    drop(head);
    let call = Call {
        spec,
        caller,
        format: Format::Grpc,
        needs_leader,
        requests: requests(shared, spec.method, body),
    };
    Arc::clone(&shared.service).call(call).await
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
