//! Bounds the memory of responses that clients have not read yet.
//!
//! A response reserves its size before it is encoded, and keeps the reservation until it has been
//! written to the socket. While responses wait for memory, the connections of clients that do not
//! read are closed.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};
use tonic::Code;

use crate::{error::Error, lock};

const LIMIT: u32 = 256 << 20;
/// A smaller response needs no reservation. The limit on calls bounds those.
const RESERVED_MIN: usize = 4 << 10;
/// A client must read a response within this time, plus its size at [`READ_RATE_MIN`].
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// In bytes per second.
const READ_RATE_MIN: u64 = 4 << 20;
/// The most responses that wait for memory.
const WAITERS_MAX: usize = 2048;
const EVICTION_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Memory {
    free: Arc<Semaphore>,
    waiters: Semaphore,
    /// The eviction of each unread response, by the response's ID.
    unread: Mutex<HashMap<u64, Eviction>>,
    next_id: AtomicU64,
}

/// When and how to disconnect a client that does not read a response.
#[derive(Debug)]
struct Eviction {
    /// The time by which the client must have read the response.
    deadline: Instant,
    /// Closes the client's connection when it is notified.
    connection: Arc<Notify>,
}

/// Memory for a response that is about to be encoded.
#[derive(Debug)]
pub(crate) struct Reservation(Option<Reserved>);

/// The reservation of a response that is large enough to need one.
#[derive(Debug)]
struct Reserved {
    /// The budget from which the bytes were taken.
    memory: Arc<Memory>,
    /// Has one permit for each reserved byte.
    permit: OwnedSemaphorePermit,
}

/// An encoded response that returns its memory when it is dropped.
struct Unread {
    bytes: Vec<u8>,
    id: u64,
    memory: Arc<Memory>,
    _permit: OwnedSemaphorePermit,
}

impl Memory {
    pub(crate) fn new() -> Arc<Self> {
        let free = Arc::new(Semaphore::new(LIMIT as usize));
        let waiters = Semaphore::new(WAITERS_MAX);
        Arc::new(Self { free, waiters, unread: Mutex::default(), next_id: AtomicU64::new(0) })
    }

    /// `None` if the response would have to wait.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        if bytes < RESERVED_MIN {
            return Some(Reservation(None));
        }
        let permit = Arc::clone(&self.free).try_acquire_many_owned(share(bytes)).ok()?;
        Some(Reservation(Some(Reserved { memory: Arc::clone(self), permit })))
    }

    pub(crate) async fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Reservation, Error> {
        match self.try_reserve(bytes) {
            Some(reservation) => Ok(reservation),
            // Boxed, because most responses do not get here.
            None => Box::pin(self.acquire(bytes)).await,
        }
    }

    async fn acquire(self: &Arc<Self>, bytes: usize) -> Result<Reservation, Error> {
        // Clients resume a watch only after `Unavailable`.
        let busy =
            |_| Error::other(Code::Unavailable, "skiff: too many unread responses; try again");
        let _waiting = self.waiters.try_acquire().map_err(busy)?;
        let mut acquire = pin!(Arc::clone(&self.free).acquire_many_owned(share(bytes)));
        loop {
            match timeout(EVICTION_INTERVAL, &mut acquire).await {
                Ok(Ok(permit)) => {
                    return Ok(Reservation(Some(Reserved { memory: Arc::clone(self), permit })));
                }
                Ok(Err(_)) => return Err(Error::Stopped),
                Err(_) => self.evict(),
            }
        }
    }

    fn evict(&self) {
        let now = Instant::now();
        let mut unread = lock(&self.unread);
        for (_, eviction) in unread.extract_if(|_, eviction| eviction.deadline <= now) {
            eviction.connection.notify_one();
        }
    }
}

/// The part of the limit that a response takes. A huge one must not hold up all others.
fn share(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).min(LIMIT / 2)
}

impl Reservation {
    /// Ties the reservation to the encoded response. `evict` is notified if the client is too slow.
    pub(crate) fn attach(self, bytes: Vec<u8>, evict: &Arc<Notify>) -> Bytes {
        let Some(Reserved { memory, mut permit }) = self.0 else { return bytes.into() };
        // The rest was needed only for the encoding.
        drop(permit.split(permit.num_permits().saturating_sub(bytes.capacity())));
        let id = memory.next_id.fetch_add(1, Ordering::Relaxed);
        let transfer = Duration::from_secs(bytes.len() as u64 / READ_RATE_MIN);
        let deadline = Instant::now() + READ_TIMEOUT + transfer;
        lock(&memory.unread).insert(id, Eviction { deadline, connection: Arc::clone(evict) });
        Bytes::from_owner(Unread { bytes, id, memory, _permit: permit })
    }
}

impl AsRef<[u8]> for Unread {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        lock(&self.memory.unread).remove(&self.id);
    }
}
