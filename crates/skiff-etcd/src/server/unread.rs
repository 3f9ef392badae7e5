//! Bounds the request data that HTTP/2 connections have received and no call has read.
//!
//! h2 queues such data without asking, up to the window of each stream. A call does not read while
//! it waits for a leader, a lock or a slow client, so the windows of all calls could take gigabytes.
//! A connection therefore measures its queues after it has read from its socket, and reserves what
//! they hold before it reads again.
//!
//! Each queued frame also takes a slot in a table of h2, which never shrinks. So a connection
//! reserves the slots for the most frames that it has ever had unread, until it closes.
//!
//! A queued frame is also a slice of one of h2's read buffers, and keeps that whole buffer alive,
//! even if the rest was read long ago. Up to `FREE_FRAMES` frames are not charged for this. With
//! more, the connection has a *backlog*. Each further frame has arrived since the backlog began, so
//! the connection reserves the buffers for all the bytes that it has received since then.
//!
//! A call may never read again, for example a watch whose client takes no responses. So if the pool
//! is used up, the connections with the oldest reservations are closed. Only if those are too recent
//! or too small is the connection closed that needs the memory.
//!
//! `FREE_FRAMES` is 32,768, and one small frame can keep a buffer of about 16 KiB alive. Only the
//! limit on connections bounds that memory. A connection's other buffers are not charged either,
//! nor is its state for each stream, including a refused call whose error the client has not read.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use h2::{FlowControl, RecvStream, StreamId};
use tokio::{sync::Notify, time::Instant};

use crate::lock;

/// A connection that has held a reservation for longer can lose it to a more recent one.
const GRACE: Duration = Duration::from_secs(2);
/// A connection may have this much unread without a reservation.
const FREE_BYTES: usize = 32 << 10;
/// The memory of a queued frame besides its content, as h2 estimates it.
pub(super) const FRAME_OVERHEAD: usize = 256;
/// A connection may have this many frames unread without a reservation for their slots and buffers,
/// as h2's default budget allows. Otherwise every connection that once had a small burst would hold
/// a reservation, and could be evicted.
const FREE_FRAMES: usize = 32 << 10;
/// h2 replaces a read buffer only if the next frame does not fit. The unused space of a buffer is
/// thus less than that frame, and all buffers take at most twice the bytes that have arrived.
const BUFFER_BYTES_PER_BYTE: usize = 2;
/// A measurement visits every stream, so it waits until this much per stream has arrived.
const BYTES_PER_VISIT: usize = 64;

/// The memory that all connections share.
pub(super) struct Pool {
    free: usize,
    /// By ticket, and so from the oldest to the most recent.
    holders: BTreeMap<u64, Holder>,
    next_ticket: u64,
}

/// A connection that has had a reservation without interruption.
struct Holder {
    bytes: usize,
    since: Instant,
    evict: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(bytes: usize) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { free: bytes, holders: BTreeMap::new(), next_ticket: 0 }))
    }

    /// Adds an empty reservation, and returns its ticket.
    fn open(&mut self, evict: &Arc<Notify>, now: Instant) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.holders.insert(ticket, Holder { bytes: 0, since: now, evict: Arc::clone(evict) });
        ticket
    }

    /// Sets the size of a reservation, if necessary at the cost of older ones. Returns whether the
    /// reservation has that size now. If not, it has ended.
    fn resize(&mut self, ticket: u64, bytes: usize, now: Instant) -> bool {
        let Some(mut holder) = self.holders.remove(&ticket) else { return false };
        self.free += holder.bytes;
        while self.free < bytes {
            let Some(oldest) = self.holders.first_entry() else { return false };
            // Only an older reservation can be evicted, and only after its grace period.
            if *oldest.key() > ticket || now.duration_since(oldest.get().since) <= GRACE {
                return false;
            }
            // Its memory counts as free already, because its task ends at the next poll.
            let evicted = oldest.remove();
            evicted.evict.notify_one();
            self.free += evicted.bytes;
        }
        self.free -= bytes;
        holder.bytes = bytes;
        self.holders.insert(ticket, holder);
        true
    }

    /// Frees up to `bytes` of a reservation. Returns whether some of it remains.
    fn release(&mut self, ticket: u64, bytes: usize) -> bool {
        let Some(holder) = self.holders.get_mut(&ticket) else { return false };
        let released = bytes.min(holder.bytes);
        holder.bytes -= released;
        self.free += released;
        let remains = holder.bytes > 0;
        if !remains {
            self.holders.remove(&ticket);
        }
        remains
    }
}

/// The unread data of one connection.
pub(super) struct Unread {
    pool: Arc<Mutex<Pool>>,
    /// The bytes from the socket since the last measurement.
    arrived: Arc<AtomicUsize>,
    evict: Arc<Notify>,
    /// Locked before the pool.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By stream ID. Every request passes through this small map, where hashing would cost more.
    windows: BTreeMap<u32, FlowControl>,
    /// The ID of the most recent stream that was added.
    last_added: u32,
    frames: Frames,
    /// The bytes from the socket since the last measurement that found no backlog.
    backlog_bytes: usize,
    /// The connection's reservation in the pool. Most connections have none.
    ticket: Option<u64>,
}

/// The numbers of unread DATA frames.
#[derive(Default)]
struct Frames {
    by_stream: HashMap<u32, usize>,
    total: usize,
    /// The highest total so far.
    peak: usize,
}

impl Unread {
    pub(super) fn new(pool: Arc<Mutex<Pool>>, arrived: Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self { pool, arrived, evict: Arc::default(), state: Mutex::default() })
    }

    /// Completes when another connection has taken the reservation. This one must then close.
    pub(super) async fn evicted(&self) {
        self.evict.notified().await;
    }

    pub(super) fn add(&self, stream: &mut RecvStream) {
        let id = stream.stream_id().as_u32();
        let mut state = lock(&self.state);
        state.windows.insert(id, stream.flow_control().clone());
        state.last_added = id;
    }

    /// Records that a frame has arrived. Its stream may not have been added yet.
    pub(super) fn add_frame(&self, stream: u32) {
        let mut state = lock(&self.state);
        // h2 discards the frames of a stream that was removed.
        if stream > state.last_added || state.windows.contains_key(&stream) {
            state.frames.add(stream);
        }
    }

    /// Records that a call has read one frame of `bytes`.
    pub(super) fn release(&self, stream: StreamId, bytes: usize) {
        let mut state = lock(&self.state);
        if bytes > 0 {
            state.frames.remove(stream.as_u32(), 1);
        }
        state.release(&self.pool, bytes);
    }

    /// Forgets a stream that is about to be dropped, and with it its queue.
    pub(super) fn remove(&self, stream: &RecvStream) {
        let id = stream.stream_id().as_u32();
        let mut state = lock(&self.state);
        let window = state.windows.remove(&id);
        state.frames.remove(id, usize::MAX);
        if state.ticket.is_some() {
            state.release(&self.pool, window.map_or(0, |window| window.used_capacity()));
        }
    }

    /// Adjusts the reservation. Returns whether the connection may go on reading.
    pub(super) fn reserve(&self) -> bool {
        let mut state = lock(&self.state);
        let interval = FREE_BYTES.max(BYTES_PER_VISIT * state.windows.len());
        if self.arrived.load(Ordering::Relaxed) < interval {
            return true;
        }
        let arrived = self.arrived.swap(0, Ordering::Relaxed);
        let unread: usize = state.windows.values().map(FlowControl::used_capacity).sum();
        state.forget_refused_streams();
        if state.frames.total > FREE_FRAMES {
            state.backlog_bytes = state.backlog_bytes.saturating_add(arrived);
        } else {
            state.backlog_bytes = 0;
        }
        let buffers = state.backlog_bytes.saturating_mul(BUFFER_BYTES_PER_BYTE);
        let slots = state.frames.peak.saturating_sub(FREE_FRAMES).saturating_mul(FRAME_OVERHEAD);
        let needed =
            unread.saturating_sub(FREE_BYTES).saturating_add(slots).saturating_add(buffers);
        if needed == 0 {
            state.release(&self.pool, usize::MAX);
            return true;
        }
        let mut pool = lock(&self.pool);
        let now = Instant::now();
        let ticket = *state.ticket.get_or_insert_with(|| pool.open(&self.evict, now));
        pool.resize(ticket, needed, now)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        lock(&self.state).release(&self.pool, usize::MAX);
    }
}

impl Frames {
    fn add(&mut self, stream: u32) {
        *self.by_stream.entry(stream).or_default() += 1;
        self.total += 1;
        self.peak = self.peak.max(self.total);
    }

    /// Removes up to `count` frames of a stream.
    fn remove(&mut self, stream: u32, count: usize) {
        let Some(unread) = self.by_stream.get_mut(&stream) else { return };
        let removed = count.min(*unread);
        *unread -= removed;
        self.total -= removed;
        if *unread == 0 {
            self.by_stream.remove(&stream);
        }
    }
}

impl State {
    /// Forgets the frames of the streams that h2 has refused itself, and so were never added.
    fn forget_refused_streams(&mut self) {
        let Frames { by_stream, total, .. } = &mut self.frames;
        by_stream.retain(|id, _| *id > self.last_added || self.windows.contains_key(id));
        *total = by_stream.values().sum();
    }

    fn release(&mut self, pool: &Mutex<Pool>, bytes: usize) {
        let Some(ticket) = self.ticket else { return };
        if !lock(pool).release(ticket, bytes) {
            self.ticket = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_the_oldest_reservations_make_way_and_only_after_the_grace_period() {
        let pool = Pool::new(100);
        let mut pool = lock(&pool);
        let start = Instant::now();
        let connections: [Arc<Notify>; 3] = Default::default();
        let evicted = || connections.each_ref().map(|it| it.notified().now_or_never().is_some());
        let first = pool.open(&connections[0], start);
        let second = pool.open(&connections[1], start);
        assert!(pool.resize(first, 50, start));
        assert!(pool.resize(second, 40, start));

        let early = pool.open(&connections[2], start + GRACE);
        assert!(!pool.resize(early, 30, start + GRACE));
        assert_eq!(evicted(), [false; 3]);

        // A new measurement does not make a reservation more recent.
        let later = start + 2 * GRACE;
        assert!(pool.resize(first, 60, later));
        let third = pool.open(&connections[2], later);
        assert!(pool.resize(third, 30, later));
        assert_eq!(evicted(), [true, false, false]);
        assert!(!pool.release(first, 10));

        // The oldest cannot grow at the cost of a more recent one.
        assert!(!pool.resize(second, 80, later + 2 * GRACE));
        assert_eq!(evicted(), [false; 3]);
        assert!(!pool.release(third, usize::MAX));
        assert_eq!(pool.free, 100);
    }
}
