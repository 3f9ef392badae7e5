//! Request bodies: the bound on their memory, and the parts that no call reads.
//!
//! Some HTTP clients lose a response that arrives while they are still sending. The JSON gateway
//! therefore reads and discards the rest of a refused request before it responds. It does so for up
//! to `DISCARDS_MAX` requests at a time, within their `UPLOAD_TIMEOUT`, but not for a `Watch` or
//! `LeaseKeepAlive` stream without a `Content-Length`.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    stream::{BoxStream, Fuse},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use super::{
    buffer::{Meter, Pool},
    unread,
};
use crate::{
    Config,
    error::Error,
    lock,
    service::{UPLOAD_TIMEOUT, method::Method},
};

/// The most responses that wait for the end of their request. The limit on calls excludes those.
const DISCARDS_MAX: usize = 1024;

type Body = BoxStream<'static, Result<Bytes, Error>>;

/// Streams have no deadline, so they have their own memory and cannot starve other requests.
pub(super) struct Uploads {
    unary: Pool,
    streams: Pool,
    /// The memory for HTTP/2 request data that no call has read yet.
    pub(super) unread: Arc<Mutex<unread::Pool>>,
    discards: Arc<Semaphore>,
    max_txn_ops: usize,
}

/// The body of a request that is not a gRPC call. Clones read from the same body.
#[derive(Clone)]
pub(super) struct Upload {
    chunks: Arc<Mutex<Fuse<Body>>>,
    discards: Arc<Semaphore>,
    deadline: Instant,
    /// Whether the client has announced the length of the body.
    pub(super) has_length: bool,
}

impl Uploads {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            unary: Pool::new(config.limits.request_bytes),
            streams: Pool::new(config.limits.stream_bytes),
            unread: unread::Pool::new(config.limits.unread_bytes),
            discards: Arc::new(Semaphore::new(DISCARDS_MAX)),
            max_txn_ops: config.max_txn_ops,
        }
    }

    pub(super) fn begin(&self, chunks: Body, has_length: bool) -> Upload {
        Upload {
            has_length,
            chunks: Arc::new(Mutex::new(chunks.fuse())),
            discards: Arc::clone(&self.discards),
            deadline: Instant::now() + UPLOAD_TIMEOUT,
        }
    }

    pub(super) fn meter(&self, method: Method) -> Meter {
        let pool = if method.has_request_stream() { &self.streams } else { &self.unary };
        let max_txn_ops = (method == Method::Txn).then_some(self.max_txn_ops);
        // A contender derives both ends of a key range and its own key from the name.
        let is_contender = matches!(method, Method::Lock | Method::Campaign | Method::Observe);
        Meter::new(pool.clone(), max_txn_ops).with_copies(if is_contender { 3 } else { 0 })
    }
}

impl Upload {
    /// Discards the rest of the body. A response that ends before its request resets the HTTP/2
    /// stream or the HTTP/1 connection, and clients such as curl then lose the response.
    pub(super) async fn discard(mut self) {
        let Ok(_turn) = Arc::clone(&self.discards).try_acquire_owned() else { return };
        let deadline = self.deadline;
        let rest = async { while let Some(Ok(_)) = self.next().await {} };
        let _too_slow = timeout_at(deadline, rest).await;
    }
}

impl Stream for Upload {
    type Item = Result<Bytes, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        lock(&self.chunks).poll_next_unpin(cx)
    }
}
