//! Request bodies: the bound on their memory, and the parts that no call reads.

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
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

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

type Body = BoxStream<'static, Result<Bytes, Error>>;

/// Streams have no deadline, so they have their own memory and cannot starve other requests.
pub(super) struct Uploads {
    unary: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    discards: Arc<Semaphore>,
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

/// The memory of one call's requests. A stream's buffer never shrinks, so the reservation stays at
/// the largest amount that was buffered.
pub(super) struct Meter {
    free: Arc<Semaphore>,
    buffered: usize,
    reserved: Option<OwnedSemaphorePermit>,
}

impl Uploads {
    pub(super) fn new(limits: Limits) -> Self {
        let [unary, streams] = [limits.request_bytes, limits.stream_bytes]
            .map(|bytes| Arc::new(Semaphore::new(bytes)));
        Self { unary, streams, discards: Arc::new(Semaphore::new(DISCARDS_MAX)) }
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
        let free = if method.has_request_stream() { &self.streams } else { &self.unary };
        Meter { free: Arc::clone(free), buffered: 0, reserved: None }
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

impl Meter {
    /// Records that a message has left the buffer.
    pub(super) const fn consume(&mut self, bytes: usize) {
        self.buffered = self.buffered.saturating_sub(bytes);
    }

    /// Records that a chunk enters the buffer. Fails if the node's memory for requests is used up.
    pub(super) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.buffered += bytes;
        let covered =
            FREE_BYTES + self.reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if self.buffered > covered {
            let needed =
                u32::try_from(self.buffered - covered).map_err(|_| Error::TooManyRequests)?;
            let more = Arc::clone(&self.free)
                .try_acquire_many_owned(needed)
                .map_err(|_| Error::TooManyRequests)?;
            match &mut self.reserved {
                Some(reserved) => reserved.merge(more),
                None => self.reserved = Some(more),
            }
        }
        Ok(())
    }
}
