//! A plain HTTP/1 listener with limits on connection count, request size and duration.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

/// A further connection displaces the one that has been idle longest, so a probe always gets in.
const MAX_CONNECTIONS: usize = 32;
/// A connection is closed if a request header exceeds either of these limits.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEADER_BYTES: usize = 16 << 10;
/// A connection is closed at this age, even if it is busy.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(300);
/// Delay after `accept` fails, typically for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) type Request = hyper::Request<Incoming>;
pub(crate) type Response = hyper::Response<Full<Bytes>>;

/// The state of a connection, and since when. The least is displaced first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Idle(Instant),
    Busy(Instant),
}

/// Answers requests with `handler` for as long as the future is polled.
pub(crate) async fn serve<F: Future<Output = Response> + Send>(
    listener: &TcpListener,
    handler: impl Fn(Request) -> F + Clone + Send + Sync + 'static,
) -> Infallible {
    let mut open: Vec<(JoinHandle<()>, watch::Receiver<Activity>)> = Vec::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        open.retain(|(task, _)| !task.is_finished());
        if open.len() >= MAX_CONNECTIONS {
            open.sort_by_key(|(_, activity)| *activity.borrow());
            let (displaced, _) = open.remove(0);
            displaced.abort();
            // Wait until the task has closed its socket, so that a burst of connections cannot
            // exceed the limit.
            let _cancelled = displaced.await;
        }
        let handler = handler.clone();
        let (activity, observed) = watch::channel(Activity::Idle(Instant::now()));
        let task = tokio::spawn(async move {
            let service = service_fn(|request| {
                activity.send_replace(Activity::Busy(Instant::now()));
                let response = handler(request);
                let activity = activity.clone();
                async move {
                    let response = response.await;
                    activity.send_replace(Activity::Idle(Instant::now()));
                    Ok::<_, Infallible>(response)
                }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .max_buf_size(MAX_HEADER_BYTES)
                .serve_connection(TokioIo::new(stream), service);
            if let Ok(Err(error)) = timeout(MAX_CONNECTION_AGE, connection).await {
                tracing::debug!(target: "skiff::status_page::listener", %error, "an HTTP connection failed");
            }
        });
        open.push((task, observed));
    }
}

/// A successful response.
pub(crate) fn content(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response with one line of plain text.
pub(crate) fn line(status: StatusCode, text: &str) -> Response {
    let mut response = content("text/plain; charset=utf-8", format!("{text}\n"));
    *response.status_mut() = status;
    response
}

/// The response to a method other than GET or HEAD; `None` for those two.
pub(crate) fn reject_method(request: &Request) -> Option<Response> {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = line(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
    Some(response)
}
