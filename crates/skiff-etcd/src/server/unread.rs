//! Bounds the request data that HTTP/2 connections have received and no call has read.
//!
//! h2 queues such data without asking, up to the window of each stream. A call does not read while
//! it waits for a leader, a lock or a slow client, so the windows of all calls could take gigabytes.
//! A connection therefore measures its queues after it has read from its socket, and reserves what
//! they hold before it reads again. If that fails, the connection is closed.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use h2::{FlowControl, RecvStream, StreamId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::lock;

/// A connection may have this much unread without a reservation.
const FREE_BYTES: usize = 32 << 10;
/// A measurement visits every stream, so it waits until this much per stream has arrived.
const BYTES_PER_VISIT: usize = 64;

/// The unread data of one connection.
pub(super) struct Unread {
    pool: Arc<Semaphore>,
    /// The bytes from the socket since the last measurement.
    arrived: Arc<AtomicUsize>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    windows: HashMap<StreamId, FlowControl>,
    reserved: Option<OwnedSemaphorePermit>,
}

impl Unread {
    pub(super) fn new(pool: Arc<Semaphore>, arrived: Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self { pool, arrived, state: Mutex::default() })
    }

    pub(super) fn add(&self, stream: &mut RecvStream) {
        lock(&self.state).windows.insert(stream.stream_id(), stream.flow_control().clone());
    }

    /// Records that a call has read `bytes`.
    pub(super) fn release(&self, bytes: usize) {
        lock(&self.state).release(bytes);
    }

    /// Forgets a stream that is about to be dropped, and with it its queue.
    pub(super) fn remove(&self, stream: &RecvStream) {
        let mut state = lock(&self.state);
        let window = state.windows.remove(&stream.stream_id());
        if state.reserved.is_some() {
            state.release(window.map_or(0, |window| window.used_capacity()));
        }
    }

    /// Adjusts the reservation. Returns whether the connection may go on reading.
    pub(super) fn reserve(&self) -> bool {
        let mut state = lock(&self.state);
        let interval = FREE_BYTES.max(BYTES_PER_VISIT * state.windows.len());
        if self.arrived.load(Ordering::Relaxed) < interval {
            return true;
        }
        self.arrived.store(0, Ordering::Relaxed);
        state.reserved = None;
        let unread: usize = state.windows.values().map(FlowControl::used_capacity).sum();
        let needed = u32::try_from(unread.saturating_sub(FREE_BYTES)).unwrap_or(u32::MAX);
        if needed == 0 {
            return true;
        }
        state.reserved = Arc::clone(&self.pool).try_acquire_many_owned(needed).ok();
        state.reserved.is_some()
    }
}

impl State {
    fn release(&mut self, bytes: usize) {
        let Some(reserved) = &mut self.reserved else { return };
        if reserved.split(bytes).is_none() {
            self.reserved = None;
        }
    }
}
