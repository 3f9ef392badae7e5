//! Bounds the memory of the frames that all sockets are receiving.
//!
//! A socket has a small buffer of its own. For a frame that exceeds it, the reader first reserves
//! the whole length from a pool, and stops reading while it waits for that. No reader holds a part
//! of a frame's memory while it waits for the rest, so readers cannot block each other. A sender
//! that is too slow while others wait loses its connection.
//!
//! Nodes and clients have a pool each, so uploads of clients delay no replication.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

const POOL_BYTES: usize = 128 << 20;
/// The sockets of a pool that may read far ahead, and keep a large buffer between frames.
const LARGE_READERS: usize = 32;
/// While others wait, a frame must arrive at this many bytes per second, after [`GRACE`].
const RATE_MIN: usize = 1 << 20;
const GRACE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    large_readers: Arc<Semaphore>,
    /// A waiting reader shows at this interval that its link is alive.
    heartbeat: Duration,
}

/// The memory of one frame, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    since: Instant,
}

impl Pool {
    pub(crate) fn new(idle_timeout: Duration) -> Self {
        Self {
            free: Arc::new(Semaphore::new(POOL_BYTES)),
            large_readers: Arc::new(Semaphore::new(LARGE_READERS)),
            heartbeat: idle_timeout / 4,
        }
    }

    /// Waits for the memory of a frame. A frame larger than the pool takes all of it.
    ///
    /// The wait counts in `reads`, because it must not look like a silent peer.
    pub(crate) async fn reserve(&self, length: usize, reads: &AtomicU64) -> Reservation {
        let bytes = u32::try_from(length.min(POOL_BYTES)).unwrap_or(u32::MAX);
        let mut acquire = std::pin::pin!(Arc::clone(&self.free).acquire_many_owned(bytes));
        loop {
            if let Ok(permit) = timeout(self.heartbeat, &mut acquire).await {
                let permit = permit.expect("the semaphore is never closed");
                return Reservation { permit, since: Instant::now() };
            }
            reads.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A place among the large readers, if one is free.
    pub(crate) fn large_reader(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.large_readers).try_acquire_owned().ok()
    }
}

impl Reservation {
    /// Whether the frame, of which `received` bytes have arrived, holds up others for too long.
    pub(crate) fn is_overdue(&self, received: usize) -> bool {
        // The first waiter takes all that is free.
        let is_exhausted = self.permit.semaphore().available_permits() == 0;
        let earned = Duration::from_secs((received / RATE_MIN) as u64);
        is_exhausted && self.since.elapsed() > GRACE + earned
    }
}
