//! Bounds the small responses that HTTP/2 streams queue for a socket that is not being read.
//!
//! h2 limits a stream's queue in bytes, but a small response takes several times its length there,
//! and has no reservation of its own. Each stream may therefore queue one response, and further
//! ones only while a pool for the whole node lasts. No stream ever waits for another.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of the node's pool.
pub(super) const POOL_BYTES: usize = 64 << 20;
/// The memory of a queued response besides its content.
const OVERHEAD: u32 = 512;
/// A longer response has a reservation for its content.
const CONTENT_MAX: u32 = 4 << 10;

/// The admission to the send queue of one stream.
pub(super) struct Queue {
    pool: Arc<Semaphore>,
    /// The place for one response. Each queued response has a reference to it.
    own: Arc<Semaphore>,
}

/// A response that has its place until h2 has written or dropped it.
struct Queued {
    response: Bytes,
    _place: OwnedSemaphorePermit,
    _queue: Arc<Semaphore>,
}

impl Queue {
    pub(super) fn new(pool: &Arc<Semaphore>) -> Self {
        Self { pool: Arc::clone(pool), own: Arc::new(Semaphore::new(1)) }
    }

    /// Whether h2 has written or dropped all admitted responses.
    pub(super) fn is_empty(&self) -> bool {
        Arc::strong_count(&self.own) == 1
    }

    /// Waits for a place, and ties it to the response.
    pub(super) async fn admit(&self, response: Bytes) -> Bytes {
        let content = u32::try_from(response.len()).unwrap_or(u32::MAX).min(CONTENT_MAX);
        // The stream's own place comes first, because all threads contend for the pool.
        let free = Arc::clone(&self.own).try_acquire_owned();
        let pooled = |_| Arc::clone(&self.pool).try_acquire_many_owned(OVERHEAD + content);
        let place = match free.or_else(pooled) {
            Ok(place) => place,
            Err(_) => Arc::clone(&self.own).acquire_owned().await.expect("it is never closed"),
        };
        Bytes::from_owner(Queued { response, _place: place, _queue: Arc::clone(&self.own) })
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn beyond_the_pool_each_stream_queues_one_response_at_a_time() {
        let pool = Arc::new(Semaphore::new(1000));
        let admit = |queue: &Queue| queue.admit("response".into()).now_or_never();
        let stalled = Queue::new(&pool);
        let own = admit(&stalled).unwrap();
        let pooled = admit(&stalled).unwrap();
        assert_eq!(admit(&stalled), None);
        assert!(admit(&Queue::new(&pool)).is_some());
        drop(own);
        assert!(admit(&stalled).is_some());
        assert!(!stalled.is_empty());
        drop(pooled);
        assert!(stalled.is_empty());
    }
}
