//! A queue of signals awaiting delivery to an inbox.
//!
//! Signals are delivered one at a time in FIFO order, by the first thread that finds no delivery in
//! progress. No lock is held during delivery, so an inbox may call `send` and `close`.

use std::{
    collections::VecDeque,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::transport::{Inbox, Signal};

/// The undelivered signals of one inbox. Embedded in a mutex-protected state.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    inbox: Option<Inbox>,
    waiting: VecDeque<Signal>,
    /// A thread is delivering signals, and will also deliver those queued in the meantime.
    delivering: bool,
    closed: bool,
}

/// A state that contains a signal queue.
pub(crate) trait HasPending {
    fn pending(&mut self) -> &mut Pending;
}

impl Pending {
    pub(crate) fn listen(&mut self, to: Inbox) {
        if !self.closed {
            self.inbox = Some(to);
        }
    }

    /// Queues `signal`. The caller delivers it with [`deliver`] once the lock can be released.
    pub(crate) fn put(&mut self, signal: Signal) {
        if !self.closed {
            self.waiting.push_back(signal);
        }
    }

    /// Dequeues the next signal and returns it with the inbox, if one is registered.
    fn next(&mut self) -> Option<(Inbox, Signal)> {
        let inbox = self.inbox.as_ref()?;
        self.waiting.pop_front().map(|signal| (inbox.clone(), signal))
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) const fn is_closed(&self) -> bool {
        self.closed
    }

    /// Stops all further delivery. Drop the result with no lock held, because its destructors may
    /// run user code.
    #[must_use]
    pub(crate) fn close(&mut self) -> Leftover {
        self.closed = true;
        Leftover { _inbox: self.inbox.take(), _waiting: mem::take(&mut self.waiting) }
    }
}

/// The inbox and undelivered signals of a closed [`Pending`].
#[derive(Debug)]
pub(crate) struct Leftover {
    _inbox: Option<Inbox>,
    _waiting: VecDeque<Signal>,
}

/// Locks `state`, ignoring poisoning. Code must not panic while it holds the lock.
pub(crate) fn lock<S>(state: &Mutex<S>) -> MutexGuard<'_, S> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Delivers the queued signals, unless a delivery is already in progress.
pub(crate) fn deliver<'a, S: HasPending>(mutex: &'a Mutex<S>, mut state: MutexGuard<'a, S>) {
    if state.pending().delivering {
        return;
    }
    while let Some((inbox, signal)) = state.pending().next() {
        state.pending().delivering = true;
        drop(state);
        let guard = PanicGuard(mutex);
        inbox.tell(signal);
        drop(inbox);
        // The inbox did not panic. `delivering` must stay set until the queue is empty, or another
        // thread could deliver at the same time.
        mem::forget(guard);
        state = lock(mutex);
    }
    state.pending().delivering = false;
}

/// Clears `delivering` if an inbox panics, so that the next caller can resume delivery.
struct PanicGuard<'a, S: HasPending>(&'a Mutex<S>);

impl<S: HasPending> Drop for PanicGuard<'_, S> {
    fn drop(&mut self) {
        lock(self.0).pending().delivering = false;
    }
}
