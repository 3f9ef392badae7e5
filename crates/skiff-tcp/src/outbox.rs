//! The send queue of one socket.
//!
//! A sender queues its bytes and wakes the writer, a task of the same runtime, which writes all
//! queued bytes at once. Writing from the sender is no faster with one caller, and four times
//! slower with many.
//!
//! The bytes of one such write are a *batch*. They consist of frames, each an envelope (one
//! message) or a marker for the transport itself, such as a keepalive. The socket can be replaced
//! between two batches, when TLS credentials change.
//!
//! The groups of a host share a socket, each on a numbered *channel*. Once the socket falls behind,
//! their frames wait in a [`FairQueue`].

mod fair_queue;

use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::{Buf, BytesMut};
use skiff_transport::{Body, Envelope, NotSent};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Notify,
};

use self::fair_queue::{FairQueue, QUIET_BYTES};
use crate::{
    frame::{self, Marker},
    lock::lock,
    settings::Settings,
    socket::Socket,
};

/// A buffer that has grown above this is kept only while the batches are about as large.
const KEPT: usize = 1 << 20;
/// The same limit for a socket that answers a client: there can be thousands.
const KEPT_FOR_CLIENT: usize = 16 << 10;

/// The most bytes of channels that are queued in their order of arrival.
const IN_ORDER_BYTES: usize = 256 << 10;
/// The queue's limit divided by this is kept free for quiet channels.
const QUIET_DIVISOR: usize = 8;

/// The bytes that wait to be sent on one socket.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug)]
struct State {
    /// The socket for the next batch.
    socket: Arc<Socket>,
    /// The socket that replaces it after that batch.
    next: Option<Arc<Socket>>,
    /// The encoded frames that the writer has not taken yet.
    waiting: BytesMut,
    /// The frames of channels that follow those.
    fair: FairQueue,
    /// Bytes that the writer has taken and not written yet.
    writing: usize,
    /// Size of the writer's buffer, which stays allocated until all of it is written.
    batch: usize,
    /// Whether the last envelope was of a kind that clients receive. Such a socket keeps only small
    /// buffers between batches.
    answers: bool,
    /// Whether the writer will check the queue again without being woken.
    busy: bool,
    /// All bytes that went out.
    written: u64,
    /// No further envelope is accepted.
    closed: bool,
}

impl State {
    fn unsent(&self) -> usize {
        self.waiting.len() + self.fair.bytes() + self.writing
    }

    /// Queues an envelope behind all others.
    fn put_in_order(&mut self, envelope: &Envelope, settings: &Settings) -> Result<(), NotSent> {
        let was_empty = self.unsent() == 0;
        let before = self.waiting.len();
        if !frame::put_envelope(envelope, settings.max_frame, &mut self.waiting) {
            return Err(NotSent::TooLarge);
        }
        // The size of an envelope is known only after its encoding, so it may have to be removed.
        if !was_empty && self.unsent() > settings.queue {
            self.waiting.truncate(before);
            return Err(NotSent::Full);
        }
        Ok(())
    }

    /// Queues an envelope behind the others of its channel.
    fn put_fairly(&mut self, envelope: &Envelope, settings: &Settings) -> Result<(), NotSent> {
        let mut frame = BytesMut::new();
        if !frame::put_envelope(envelope, settings.max_frame, &mut frame) {
            return Err(NotSent::TooLarge);
        }
        let is_quiet = self.fair.bytes_of(envelope.group) + frame.len() <= QUIET_BYTES;
        let reserved = if is_quiet { 0 } else { settings.queue / QUIET_DIVISOR };
        if self.unsent() + frame.len() + reserved > settings.queue {
            return Err(NotSent::Full);
        }
        self.fair.push(envelope.group, frame);
        Ok(())
    }
}

/// The byte counts by which a stalled socket is detected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) unsent: usize,
    pub(crate) written: u64,
    /// See [`Socket::encrypted_bytes`].
    pub(crate) encrypted: u64,
}

impl Outbox {
    pub(crate) fn new(socket: Arc<Socket>) -> Self {
        let state = State {
            socket,
            next: None,
            waiting: BytesMut::new(),
            fair: FairQueue::default(),
            writing: 0,
            batch: 0,
            answers: false,
            busy: false,
            written: 0,
            closed: false,
        };
        Self { state: Mutex::new(state), wake: Notify::new() }
    }

    pub(crate) fn socket(&self) -> Arc<Socket> {
        lock(&self.state).socket.clone()
    }

    /// Ends the current socket with a marker after the next batch, and continues on `socket`.
    pub(crate) fn switch_to(&self, socket: &Arc<Socket>) {
        let mut state = lock(&self.state);
        if !Arc::ptr_eq(&state.socket, socket) {
            state.next = Some(socket.clone());
            self.wake(state);
        }
    }

    /// Queues `envelope`. An empty queue accepts one of any allowed size.
    pub(crate) fn send(&self, envelope: &Envelope, settings: &Settings) -> Result<(), NotSent> {
        let mut state = lock(&self.state);
        if state.closed {
            return Err(NotSent::Down);
        }
        let unsent = state.unsent();
        if unsent >= settings.queue {
            return Err(NotSent::Full);
        }
        state.answers =
            matches!(envelope.body, Body::Answer(_) | Body::Hello(_) | Body::HostHello(..));
        let is_congested = state.fair.bytes() > 0 || unsent >= IN_ORDER_BYTES;
        if envelope.group != 0 && is_congested {
            state.put_fairly(envelope, settings)?;
        } else {
            state.put_in_order(envelope, settings)?;
        }
        self.wake(state);
        Ok(())
    }

    /// Queues a keepalive, unless other data is queued.
    pub(crate) fn ping(&self) {
        let mut state = lock(&self.state);
        if state.unsent() == 0 && !state.closed {
            Marker::Keepalive.put(&mut state.waiting);
            self.wake(state);
        }
    }

    pub(crate) fn send_marker(&self, marker: Marker) {
        let mut state = lock(&self.state);
        if !state.closed {
            marker.put(&mut state.waiting);
            self.wake(state);
        }
    }

    /// Releases the lock, and wakes the writer unless it is busy.
    fn wake(&self, mut state: MutexGuard<'_, State>) {
        let asleep = !std::mem::replace(&mut state.busy, true);
        drop(state);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// The writer task: writes the queued bytes until the socket fails, and returns that error. It
    /// has no timeout, because the link detects a stalled socket through `progress`.
    ///
    /// `reads` is `Lane::reads`, and shows whether a reply may have arrived on this lane since the
    /// previous batch.
    pub(crate) async fn write(&self, reads: &AtomicU64) -> io::Error {
        let has_workers = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
        // The value of `reads` when the previous batch was taken.
        let mut reads_at_write = None;
        // Two buffers alternate: senders fill one while the writer writes the other without the
        // lock.
        let mut spare = BytesMut::new();
        loop {
            // `try_write` never yields, so a busy socket would otherwise keep the runtime's worker
            // from other tasks.
            tokio::task::coop::consume_budget().await;
            let (batch, socket) = match self.take(spare) {
                Ok(batch) => batch,
                // Nothing is queued, and `take` has returned the buffer.
                Err(empty) => {
                    spare = empty;
                    self.wake.notified().await;
                    // A multi-thread runtime runs the writer right after the sender that woke it,
                    // which would cost one system call per message. If nothing was read since the
                    // previous batch, there may be several senders, and yielding lets the others
                    // add to the batch. A single sender that waits for each reply on this lane is
                    // not delayed.
                    if has_workers && reads_at_write == Some(reads.load(Ordering::Relaxed)) {
                        tokio::task::yield_now().await;
                    }
                    continue;
                }
            };
            reads_at_write = Some(reads.load(Ordering::Relaxed));
            let mut done = 0;
            // After `WouldBlock`, the same bytes are passed again, as a TLS socket requires. The
            // whole batch goes to `socket`, even if `take` has already switched to its replacement.
            while done < batch.len() {
                match socket.try_write(&batch[done..]) {
                    Ok(written) => {
                        done += written;
                        self.wrote(written);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        if let Err(error) = socket.stream().writable().await {
                            return error;
                        }
                    }
                    Err(error) => return error,
                }
            }
            spare = batch;
        }
    }

    /// Swaps the queued bytes for `spare`, or returns `spare` if there are none. In that case the
    /// next sender wakes the writer; the lock ensures that no wake-up is missed.
    fn take(&self, mut spare: BytesMut) -> Result<(BytesMut, Arc<Socket>), BytesMut> {
        spare.clear();
        let state = &mut *lock(&self.state);
        state.fair.fill(&mut state.waiting);
        let kept = if state.answers { KEPT_FOR_CLIENT } else { KEPT.max(2 * state.waiting.len()) };
        if spare.capacity() > kept {
            spare = BytesMut::new();
        }
        // The marker ends the batch, which still goes to the old socket. All later frames go to the
        // new socket, so the reader receives them in order.
        let next = state.next.take();
        if next.is_some() {
            Marker::Switch.put(&mut state.waiting);
        }
        state.batch = state.waiting.len();
        state.busy = !state.waiting.is_empty();
        if !state.busy {
            if state.waiting.capacity() > kept {
                state.waiting = BytesMut::new();
            }
            return Err(spare);
        }
        state.writing = state.waiting.len();
        let socket = state.socket.clone();
        if let Some(next) = next {
            state.socket = next;
        }
        Ok((std::mem::replace(&mut state.waiting, spare), socket))
    }

    fn wrote(&self, bytes: usize) {
        let mut state = lock(&self.state);
        state.writing -= bytes;
        state.written += bytes as u64;
    }

    /// The memory of the queued frames, including the written part of the current batch.
    pub(crate) fn queued_bytes(&self) -> usize {
        let state = lock(&self.state);
        state.waiting.len() + state.fair.bytes() + state.batch
    }

    pub(crate) fn progress(&self) -> Progress {
        let state = lock(&self.state);
        Progress {
            unsent: state.unsent(),
            written: state.written,
            encrypted: state.socket.encrypted_bytes(),
        }
    }

    /// Writes what the socket takes without waiting, and closes it. A socket that the writer is
    /// using closes when the writer ends.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.state);
        state.closed = true;
        // Writing here would put bytes into the middle of the writer's batch.
        if state.writing > 0 {
            return;
        }
        // The rest is lost, as any queued data may be. The writer must not send it a second time.
        let mut waiting = std::mem::take(&mut state.waiting);
        state.fair.fill(&mut waiting);
        while let Some(Ok(written)) =
            (!waiting.is_empty()).then(|| state.socket.try_write(&waiting))
        {
            waiting.advance(written);
        }
        state.socket.shut();
    }
}
