//! Bounds the memory of the frames that all sockets are receiving.
//!
//! A socket has a small buffer of its own. For a frame that exceeds it, the reader first reserves
//! the whole length from a pool, and stops reading while it waits for that. No reader holds a part
//! of a frame's memory while it waits for the rest, so readers cannot block each other. A sender
//! that is too slow while others wait loses its connection, and so does one that waits too long.
//!
//! Nodes and clients have a pool each, so uploads of clients delay no replication. Within a pool,
//! huge frames have their own budget and queue, so they delay no ordinary frame.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use crate::frame::Frames;

/// A longer frame is huge.
const ORDINARY_FRAME_MAX: usize = 2 << 20;
const ORDINARY_BYTES: u32 = 32 << 20;
const HUGE_BYTES: u32 = 96 << 20;
/// The longest wait for the memory of a frame.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The sockets of a pool that may read far ahead, and keep a large buffer between frames.
const LARGE_READERS: usize = 32;
/// A large reader loses its place after this time without a busy read.
const LARGE_READER_IDLE: Duration = Duration::from_secs(1);
/// While others wait, a frame must arrive at this many bytes per second, after [`GRACE`].
const RATE_MIN: usize = 1 << 20;
const GRACE: Duration = Duration::from_secs(2);
/// How often the reader of a silent socket checks whether its frame is overdue.
pub(crate) const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Pool {
    ordinary: Arc<Budget>,
    huge: Arc<Budget>,
    large_readers: Arc<Semaphore>,
    /// A waiting reader shows at this interval that its link is alive.
    heartbeat: Duration,
    wait_max: Duration,
}

/// The memory for frames of one range of lengths. Readers receive it in the order of their arrival.
#[derive(Debug)]
struct Budget {
    bytes: u32,
    free: Arc<Semaphore>,
    waiters: AtomicUsize,
}

/// Counts a reader among the waiters of a budget, until it is dropped.
struct Waiter<'a>(&'a Budget);

/// The memory of one frame, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    since: Instant,
    _permit: OwnedSemaphorePermit,
}

/// A socket's place among the large readers, which it has only while it is busy.
#[derive(Debug, Default)]
pub(crate) struct LargeReader(Option<Place>);

#[derive(Debug)]
struct Place {
    last_busy: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    pub(crate) fn new(idle_timeout: Duration) -> Self {
        Self {
            ordinary: Budget::new(ORDINARY_BYTES),
            huge: Budget::new(HUGE_BYTES),
            large_readers: Arc::new(Semaphore::new(LARGE_READERS)),
            heartbeat: idle_timeout / 4,
            wait_max: WAIT_MAX,
        }
    }

    /// Waits for the memory of a frame; `None` if that takes too long. A frame larger than its
    /// budget takes all of it.
    ///
    /// The wait counts in `reads`, because it must not look like a silent peer.
    pub(crate) async fn reserve(&self, length: usize, reads: &AtomicU64) -> Option<Reservation> {
        let budget = if length <= ORDINARY_FRAME_MAX { &self.ordinary } else { &self.huge };
        let bytes = u32::try_from(length).unwrap_or(u32::MAX).min(budget.bytes);
        let permit = match Arc::clone(&budget.free).try_acquire_many_owned(bytes) {
            Ok(permit) => permit,
            Err(_) => timeout(self.wait_max, self.wait(budget, bytes, reads)).await.ok()?,
        };
        Some(Reservation { budget: Arc::clone(budget), since: Instant::now(), _permit: permit })
    }

    async fn wait(&self, budget: &Budget, bytes: u32, reads: &AtomicU64) -> OwnedSemaphorePermit {
        let _waiter = Waiter::new(budget);
        let mut acquire = std::pin::pin!(Arc::clone(&budget.free).acquire_many_owned(bytes));
        loop {
            if let Ok(permit) = timeout(self.heartbeat, &mut acquire).await {
                return permit.expect("the semaphore is never closed");
            }
            reads.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Budget {
    fn new(bytes: u32) -> Arc<Self> {
        let free = Arc::new(Semaphore::new(bytes as usize));
        Arc::new(Self { bytes, free, waiters: AtomicUsize::new(0) })
    }
}

impl<'a> Waiter<'a> {
    fn new(budget: &'a Budget) -> Self {
        budget.waiters.fetch_add(1, Ordering::Relaxed);
        Self(budget)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Reservation {
    /// Whether the frame, of which `received` bytes have arrived, holds up others for too long.
    pub(crate) fn is_overdue(&self, received: usize) -> bool {
        let has_waiters = self.budget.waiters.load(Ordering::Relaxed) > 0;
        let earned = Duration::from_secs((received / RATE_MIN) as u64);
        has_waiters && self.since.elapsed() > GRACE + earned
    }
}

impl LargeReader {
    /// Keeps the place of a busy socket, or takes one if one is free.
    pub(crate) fn claim(&mut self, pool: &Pool, frames: &mut Frames) {
        if let Some(place) = &mut self.0 {
            place.last_busy = Instant::now();
        } else if let Ok(permit) = Arc::clone(&pool.large_readers).try_acquire_owned() {
            self.0 = Some(Place { last_busy: Instant::now(), _permit: permit });
            frames.allow_large_reads();
        }
    }

    /// Frees the place and the large buffer, if the socket has not been busy for a while.
    pub(crate) fn release_if_idle(&mut self, frames: &mut Frames) {
        if self.0.take_if(|place| place.last_busy.elapsed() > LARGE_READER_IDLE).is_some() {
            frames.end_large_reads();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn huge_frames_delay_no_ordinary_one_and_their_wait_ends() {
        let pool = Pool { wait_max: Duration::from_millis(1), ..Pool::new(GRACE) };
        let reads = AtomicU64::new(0);
        let mut all = pool.reserve(usize::MAX, &reads).await.unwrap();
        assert!(pool.reserve(ORDINARY_FRAME_MAX + 1, &reads).await.is_none());
        assert!(pool.reserve(ORDINARY_FRAME_MAX, &reads).await.is_some());

        all.since -= 2 * GRACE;
        assert!(!all.is_overdue(0), "the budget is used up, but no reader waits");
        let _waiter = Waiter::new(&pool.huge);
        assert!(all.is_overdue(0));
    }

    #[test]
    fn an_idle_socket_frees_its_place_and_its_large_buffer() {
        let pool = Pool::new(GRACE);
        let mut frames = Frames::new(usize::MAX);
        let mut reader = LargeReader::default();
        frames.took(1 << 20);
        assert!(frames.is_busy());
        reader.claim(&pool, &mut frames);
        assert_eq!(pool.large_readers.available_permits(), LARGE_READERS - 1);
        frames.buffer().reserve(1 << 20);

        // The start of a keepalive arrives.
        frames.buffer().extend_from_slice(&[0; 4]);
        frames.took(4);
        assert!(!frames.is_busy());
        reader.0.as_mut().unwrap().last_busy -= 2 * LARGE_READER_IDLE;
        reader.release_if_idle(&mut frames);
        assert_eq!(pool.large_readers.available_permits(), LARGE_READERS);
        assert!(frames.buffer().capacity() <= 16 << 10);
        assert_eq!(frames.buffer()[..], [0; 4]);
    }
}
