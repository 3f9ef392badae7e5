//! The JSON gateway: the gRPC methods as POST requests under `/v3`.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Method, Request, StatusCode,
    body::Frame,
    header::{CONTENT_TYPE, HeaderValue, ORIGIN},
};
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde::de::IgnoredAny;
use serde_json::{Deserializer, json};
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::{
    Probe, Response,
    connection::Shared,
    grpc::{deadline, token},
    probes,
    upload::{Meter, Upload},
};
use crate::{
    error::Error,
    proto::{DESCRIPTORS, Rejection},
    service::{
        Call, Caller, Format, INLINE_REQUEST_BYTES_MAX, Messages, Reply, blocking,
        method::{METHODS, Spec, explain_unsupported},
    },
};

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("a test checks the descriptors"));

fn descriptor(name: &str) -> MessageDescriptor {
    SCHEMA.get_message_by_name(name).expect("a test checks the methods against the schema")
}

/// Serves a request that is not a gRPC call. The response ends only after the request, unless that
/// is a stream without a length, which its client may keep open until the response ends.
pub(super) async fn handle(
    shared: &Shared,
    caller: Arc<Caller>,
    request: Request<Upload>,
) -> Response {
    let upload = request.body().clone();
    let is_duplex = find(request.uri().path()).is_ok_and(|spec| spec.method.has_request_stream());
    let response =
        match probes::handle(Some(&shared.service), request.uri().path(), request.uri().query())
            .await
        {
            Some(probe) => probe.into_response(),
            None => call(shared, caller, request).await,
        };
    if !is_duplex || (upload.has_length && !response.status().is_success()) {
        upload.discard().await;
    } else if upload.has_length {
        let end = async {
            upload.discard().await;
            None
        };
        return response.map(|body| body.with_trailers(end).boxed_unsync());
    }
    response
}

async fn call(shared: &Shared, caller: Arc<Caller>, request: Request<Upload>) -> Response {
    if let Some(render) = shared.metrics.filter(|_| request.uri().path() == "/metrics") {
        let content_type = "text/plain; version=0.0.4; charset=utf-8";
        static RENDERING: Semaphore = Semaphore::const_new(1);
        let turn = RENDERING.acquire().await;
        return match blocking(move || Ok((render(), turn))).await {
            Ok((body, _)) => Probe { is_ok: true, content_type, body }.into_response(),
            Err(error) => failure(None, error),
        };
    }
    let spec = match find(request.uri().path()) {
        Ok(spec) => spec,
        Err(error) => return failure(None, error),
    };
    if request.method() != Method::POST {
        let error =
            Error::other(Code::Unimplemented, "skiff: the gateway takes only POST requests");
        return failure(Some(StatusCode::METHOD_NOT_ALLOWED), error);
    }
    let deadline = refuse_web_pages(request.headers()).and_then(|()| deadline(request.headers()));
    let deadline = match deadline {
        Ok(deadline) => deadline,
        Err(error) => return failure(None, error),
    };
    let needs_leader =
        request.headers().get("grpc-metadata-hasleader").is_some_and(|value| value == "true");
    let format = if spec.method.is_stream() { Format::JsonLines } else { Format::Json };
    let format = format(descriptor(spec.response));
    let token =
        request.headers().get("grpc-metadata-token").cloned().or_else(|| token(request.headers()));
    let requests = requests(shared, spec, request.into_body());
    let call = Call { spec, caller, token, format, needs_leader, deadline, requests };
    match Arc::clone(&shared.service).call(call).await {
        Ok(Reply::One(message)) => json_response(StatusCode::OK, message),
        Ok(Reply::Many(messages)) => {
            let frames =
                messages.flat_map(lines).map(|line| Ok::<_, Infallible>(Frame::data(line)));
            with_json_type(Response::new(StreamBody::new(frames).boxed_unsync()))
        }
        Err(error) => failure(None, error),
    }
}

/// Any web page can make a browser send a POST request, also to a loopback address.
pub(super) fn refuse_web_pages(headers: &HeaderMap) -> Result<(), Error> {
    if !headers.contains_key(ORIGIN) {
        return Ok(());
    }
    let reason = "skiff: requests from web pages are refused; remove the Origin header";
    Err(Error::other(Code::PermissionDenied, reason))
}

fn find(path: &str) -> Result<&'static Spec, Error> {
    let versioned = ["/v3beta", "/v3"].into_iter().find_map(|prefix| path.strip_prefix(prefix));
    let route = match versioned {
        Some(old @ ("/kv/lease/revoke" | "/kv/lease/timetolive" | "/kv/lease/leases")) => {
            old.strip_prefix("/kv")
        }
        route => route,
    };
    METHODS.iter().find(|spec| Some(spec.gateway) == route).ok_or_else(
        || match explain_unsupported(versioned.unwrap_or(path)) {
            Some(reason) => Error::other(Code::Unimplemented, reason),
            None => Error::other(Code::NotFound, "skiff: no such path; the gateway is under /v3"),
        },
    )
}

fn json_response(status: StatusCode, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = status;
    with_json_type(response)
}

fn with_json_type(mut response: Response) -> Response {
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn failure(status: Option<StatusCode>, error: Error) -> Response {
    let error = Status::from(error);
    let (code, message) = (error.code(), error.message());
    let body = json!({ "error": message, "code": code as i32, "message": message });
    json_response(status.unwrap_or_else(|| http_status(code)), body.to_string())
}

/// Splits responses into lines, because some clients parse each HTTP chunk as one message.
fn lines(responses: Result<Bytes, Error>) -> impl Stream<Item = Bytes> {
    let mut rest = responses.unwrap_or_else(|error| {
        let error = Status::from(error);
        let status = http_status(error.code());
        let error = json!({
            "grpc_code": error.code() as i32, "http_code": status.as_u16(),
            "message": error.message(), "http_status": status.canonical_reason(),
        });
        format!("{}\n", json!({ "error": error })).into()
    });
    stream::iter(std::iter::from_fn(move || {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        Some(rest.split_to(end + 1))
    }))
}

const fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Cancelled | Code::DeadlineExceeded => StatusCode::REQUEST_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The JSON objects of a request body, as protobuf messages. An empty body is one empty message.
fn requests(shared: &Shared, spec: &Spec, chunks: Upload) -> Messages {
    let meter = shared.uploads.meter(spec.method);
    let descriptor = descriptor(spec.request);
    let limit = spec.method.request_bytes_max(shared.service.settings.max_request_bytes);
    let is_stream = spec.method.has_request_stream();
    let parser = Parser { descriptor, limit, meter, buffer: BytesMut::new(), is_first: true };
    let messages =
        stream::try_unfold((parser, chunks), move |(mut parser, mut chunks)| async move {
            let mut may_be_complete = true;
            loop {
                if may_be_complete && let Some(message) = parser.next(false)? {
                    return Ok(Some((message, (parser, chunks))));
                }
                let Some(chunk) = chunks.next().await else {
                    if parser.buffer.len() > INLINE_REQUEST_BYTES_MAX {
                        let parsed = blocking(move || Ok((parser.next(true)?, parser))).await;
                        let (message, parser) = parsed?;
                        return Ok(message.map(|message| (message, (parser, chunks))));
                    }
                    return Ok(parser.next(true)?.map(|message| (message, (parser, chunks))));
                };
                let chunk = chunk?;
                parser.meter.add(chunk.len())?;
                parser.buffer.extend_from_slice(&chunk);
                may_be_complete = is_stream && (chunk.contains(&b'}') || parser.is_full());
                if !is_stream && parser.is_full() {
                    return Err(Rejection::TooLarge.into());
                }
            }
        });
    messages.boxed()
}

struct Parser {
    descriptor: MessageDescriptor,
    /// The largest message, as protobuf.
    limit: usize,
    meter: Meter,
    buffer: BytesMut,
    is_first: bool,
}

impl Parser {
    fn is_full(&self) -> bool {
        // JSON has base64 and field names.
        self.buffer.len() > 2 * self.limit
    }

    /// Takes the next object from the buffer; `None` if it has no complete one.
    fn next(&mut self, is_at_end: bool) -> Result<Option<Bytes>, Error> {
        let mut values = Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
        let length = match values.next() {
            Some(Ok(_)) => values.byte_offset(),
            Some(Err(error)) if is_at_end || !error.is_eof() => return Err(invalid(&error)),
            _ if self.is_full() => return Err(Rejection::TooLarge.into()),
            _ => return Ok((is_at_end && std::mem::take(&mut self.is_first)).then(Bytes::new)),
        };
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let mut json = Deserializer::from_slice(&self.buffer[..length]);
        let message =
            DynamicMessage::deserialize_with_options(self.descriptor.clone(), &mut json, &options);
        let message = message.map_err(|error| invalid(&error))?.encode_to_vec();
        if message.len() > self.limit {
            return Err(Rejection::TooLarge.into());
        }
        self.buffer.advance(length);
        self.meter.consume(length);
        self.is_first = false;
        Ok(Some(message.into()))
    }
}

fn invalid(error: &serde_json::Error) -> Error {
    let reason = error.to_string();
    // Only transactions can nest.
    if reason.starts_with("recursion limit exceeded") {
        return Rejection::TooManyOperations.into();
    }
    let reason: String = reason.chars().take(200).collect();
    Error::other(Code::InvalidArgument, format_args!("skiff: invalid JSON request: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_has_its_messages_and_its_own_path() {
        for spec in METHODS {
            assert_eq!(descriptor(spec.request).full_name(), spec.request);
            assert_eq!(descriptor(spec.response).full_name(), spec.response);
            assert_eq!(find(&format!("/v3beta{}", spec.gateway)).unwrap().method, spec.method);
        }
    }
}
