//! Request bodies: the bound on their memory, and the parts that no call reads.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream::Fuse};
use http_body_util::BodyDataStream;
use hyper::body::{Body, Incoming};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tonic::{Code, Status};

use crate::{
    Limits,
    error::Error,
    lock,
    service::{UPLOAD_TIMEOUT, method::Method},
};

/// A call may buffer this much without a reservation. The limit on calls bounds those.
const FREE_BYTES: usize = 4 << 10;
/// The most responses that wait for the end of their request. The limit on calls excludes those.
const DISCARDS_MAX: usize = 1024;

/// Streams have no deadline, so they have their own memory and cannot starve other requests.
pub(super) struct Uploads {
    unary: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    discards: Arc<Semaphore>,
}

/// The body of a request that is not a gRPC call. Clones read from the same body.
#[derive(Clone)]
pub(super) struct Upload {
    chunks: Arc<Mutex<Fuse<BodyDataStream<Incoming>>>>,
    discards: Arc<Semaphore>,
    deadline: Instant,
    /// Whether the client has announced the length of the body.
    pub(super) has_length: bool,
}

/// The memory of one call's requests. A stream's buffer never shrinks, so the reservation stays at
/// the largest amount that was buffered.
#[derive(Clone)]
pub(super) struct Meter(Arc<Mutex<Usage>>);

#[derive(Default)]
struct Usage {
    buffered: usize,
    reserved: Option<OwnedSemaphorePermit>,
}

impl Uploads {
    pub(super) fn new(limits: Limits) -> Self {
        let [unary, streams] = [limits.request_bytes, limits.stream_bytes]
            .map(|bytes| Arc::new(Semaphore::new(bytes)));
        Self { unary, streams, discards: Arc::new(Semaphore::new(DISCARDS_MAX)) }
    }

    pub(super) fn begin(&self, body: Incoming) -> Upload {
        Upload {
            has_length: body.size_hint().exact().is_some(),
            chunks: Arc::new(Mutex::new(BodyDataStream::new(body).fuse())),
            discards: Arc::clone(&self.discards),
            deadline: Instant::now() + UPLOAD_TIMEOUT,
        }
    }

    /// The chunks of a request body, which fail once the node's memory for requests is used up.
    pub(super) fn meter<B: Stream<Item = hyper::Result<Bytes>> + Unpin>(
        &self,
        method: Method,
        body: B,
    ) -> (impl Stream<Item = Result<Bytes, Status>> + Unpin + use<B>, Meter) {
        let free = if method.has_request_stream() { &self.streams } else { &self.unary };
        let (free, meter) = (Arc::clone(free), Meter(Arc::default()));
        let usage = meter.clone();
        let chunks = body.map(move |chunk| {
            let chunk = chunk.map_err(|error| Status::new(Code::Cancelled, error.to_string()))?;
            lock(&usage.0).add(chunk.len(), &free).ok_or(Error::TooManyRequests)?;
            Ok(chunk)
        });
        (chunks, meter)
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
    type Item = hyper::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        lock(&self.chunks).poll_next_unpin(cx)
    }
}

impl Meter {
    /// Records that a message has left the buffer.
    pub(super) fn consume(&self, bytes: usize) {
        let mut usage = lock(&self.0);
        usage.buffered = usage.buffered.saturating_sub(bytes);
    }
}

impl Usage {
    fn add(&mut self, bytes: usize, free: &Arc<Semaphore>) -> Option<()> {
        self.buffered += bytes;
        let covered =
            FREE_BYTES + self.reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if self.buffered > covered {
            let needed = u32::try_from(self.buffered - covered).ok()?;
            let more = Arc::clone(free).try_acquire_many_owned(needed).ok()?;
            match &mut self.reserved {
                Some(reserved) => reserved.merge(more),
                None => self.reserved = Some(more),
            }
        }
        Some(())
    }
}
