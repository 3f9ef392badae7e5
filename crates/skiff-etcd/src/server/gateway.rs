//! The JSON gateway: the gRPC methods as POST requests under `/v3`.

mod requests;

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Method, Request, StatusCode,
    body::Frame,
    header::{CONTENT_TYPE, HeaderValue, ORIGIN},
};
use prost_reflect::{DescriptorPool, MessageDescriptor};
use serde_json::json;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::{
    Response,
    connection::Shared,
    grpc::{deadline, token},
    probes,
    upload::Upload,
};
use crate::{
    error::Error,
    proto::DESCRIPTORS,
    service::{
        Call, Caller, Format, Reply, blocking,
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
        // The responses of a stream must start while its request is still being read, so only the
        // end of the response waits.
        let end = async {
            upload.discard().await;
            None
        };
        return response.map(|body| body.with_trailers(end).boxed_unsync());
    }
    response
}

/// Serves `/metrics`, or passes a JSON request to the service as a call of the method at its path.
/// An error sets the HTTP status, unless a stream of responses has started: the error is then that
/// stream's last line.
async fn call(shared: &Shared, caller: Arc<Caller>, request: Request<Upload>) -> Response {
    if let Some(render) = shared.metrics.filter(|_| request.uri().path() == "/metrics") {
        return metrics(shared, &caller, render).await.unwrap_or_else(|error| failure(None, error));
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
    let requests = requests::parse(shared, spec, descriptor(spec.request), request.into_body());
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

async fn metrics(
    shared: &Shared,
    caller: &Caller,
    render: fn() -> String,
) -> Result<Response, Error> {
    const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
    static RENDERING: Semaphore = Semaphore::const_new(1);
    let turn = RENDERING.acquire().await;
    // The size is known only afterwards, so the turn lasts until the text has its reservation.
    let (text, _turn) = blocking(move || Ok((render(), turn))).await?;
    let body = shared.service.resources.hold(text.into_bytes(), &caller.evict).await?;
    let mut response = Response::new(Full::new(body).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PROMETHEUS));
    Ok(response)
}

/// Any web page can make a browser send a POST request, also to a loopback address.
pub(super) fn refuse_web_pages(headers: &HeaderMap) -> Result<(), Error> {
    if !headers.contains_key(ORIGIN) {
        return Ok(());
    }
    let reason = "skiff: requests from web pages are refused; remove the Origin header";
    Err(Error::other(Code::PermissionDenied, reason))
}

/// The method at a gateway path. Three lease methods are also served under `/kv`.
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
    let code = error.code();
    let message = error.message();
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
