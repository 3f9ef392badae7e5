//! Bounds the memory of the requests that are being received or served.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::BodyDataStream;
use hyper::body::Incoming;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Code, Status};

use crate::{error::Error, lock, service::method::Method};

const UNARY_LIMIT: usize = 256 << 20;
const STREAM_LIMIT: usize = 128 << 20;
/// A call may buffer this much without a reservation. The limit on calls bounds those.
const FREE_BYTES: usize = 4 << 10;

/// Streams have no deadline, so they have their own memory and cannot starve other requests.
pub(super) struct Uploads {
    unary: Arc<Semaphore>,
    streams: Arc<Semaphore>,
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
    pub(super) fn new() -> Self {
        let [unary, streams] =
            [UNARY_LIMIT, STREAM_LIMIT].map(|bytes| Arc::new(Semaphore::new(bytes)));
        Self { unary, streams }
    }

    /// The chunks of a request body, which fail once the node's memory for requests is used up.
    pub(super) fn meter(
        &self,
        method: Method,
        body: Incoming,
    ) -> (impl Stream<Item = Result<Bytes, Status>> + Unpin + use<>, Meter) {
        let free = if method.has_request_stream() { &self.streams } else { &self.unary };
        let (free, meter) = (Arc::clone(free), Meter(Arc::default()));
        let usage = meter.clone();
        let chunks = BodyDataStream::new(body).map(move |chunk| {
            let chunk = chunk.map_err(|error| Status::new(Code::Cancelled, error.to_string()))?;
            lock(&usage.0).add(chunk.len(), &free).ok_or(Error::TooManyRequests)?;
            Ok(chunk)
        });
        (chunks, meter)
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
