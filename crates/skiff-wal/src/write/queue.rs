//! The queue in front of a writer thread, for a node's log and for a host's journal.
//!
//! Each of the two decides what it queues, and how much of that shares a sync. This module has what
//! they must do alike:
//!
//! - **Waking.** A notification can cost a system call, so only the first write after the writer
//!   has gone idle sends one. For example, three writes that arrive during a sync send none.
//! - **Closing.** The writer finishes the queued writes before it ends.
//! - **Failing.** If the writer ends with an error or a panic, the queued writes fail and later
//!   ones are refused. One lock covers both, so no write stays in the queue without a writer.
//!
//! Callbacks are called with the queue unlocked, because a callback may queue the next write.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::Duration,
};

use skiff_storage::{Done, StoreError};

/// The writes that the writer has not taken yet.
pub(crate) trait Pending {
    fn is_empty(&self) -> bool;

    /// Whether a waiting writer should take the writes now.
    fn is_due(&self) -> bool {
        !self.is_empty()
    }

    /// Cancels all writes, because they may depend on a failed one. Returns their callbacks in
    /// order.
    fn revoke(&mut self) -> Vec<Done>;
}

pub(crate) struct WriterQueue<P> {
    waiting: Mutex<Waiting<P>>,
    wake: Condvar,
}

/// What the queue's lock protects.
pub(crate) struct Waiting<P> {
    pub(crate) pending: P,
    /// The failure that has ended the writer.
    failure: Option<StoreError>,
    is_closing: bool,
    /// The writer sleeps, or is about to. Only then does a new write need to wake it.
    is_idle: bool,
}

impl<P: Pending> Waiting<P> {
    /// Fails if the writer has failed. Call it before adding a write, under the same lock.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Records and returns whether the writer has nothing to do.
    fn update_idle(&mut self) -> bool {
        self.is_idle = !self.pending.is_due() && !self.is_closing;
        self.is_idle
    }
}

impl<P: Pending> WriterQueue<P> {
    pub(crate) const fn new(pending: P) -> Self {
        let waiting = Waiting { pending, failure: None, is_closing: false, is_idle: false };
        Self { waiting: Mutex::new(waiting), wake: Condvar::new() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Waiting<P>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Unlocks the queue after a write was added, and wakes the writer if it is idle.
    pub(crate) fn unlock_and_wake(&self, mut waiting: MutexGuard<'_, Waiting<P>>) {
        let was_idle = mem::take(&mut waiting.is_idle);
        // Unlocked first, so that the writer does not wake only to block on the lock.
        drop(waiting);
        if was_idle {
            self.wake.notify_one();
        }
    }

    /// Blocks the writer until a write is due or `timeout` has passed. `None` once the queue is
    /// closed and empty.
    pub(crate) fn wait<'a>(
        &self,
        mut waiting: MutexGuard<'a, Waiting<P>>,
        timeout: Option<Duration>,
    ) -> Option<MutexGuard<'a, Waiting<P>>> {
        if let Some(timeout) = timeout {
            let waited = self.wake.wait_timeout_while(waiting, timeout, Waiting::update_idle);
            (waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        } else {
            while waiting.update_idle() {
                waiting = self.wake.wait(waiting).unwrap_or_else(PoisonError::into_inner);
            }
        }
        if waiting.pending.is_empty() && waiting.is_closing {
            return None;
        }
        Some(waiting)
    }

    /// Calls the writer's loop `serve`. If that fails or panics, so do all queued and later writes.
    /// `on_panic` supplies the error for a panic, and is called before their callbacks.
    pub(crate) fn supervise(
        &self,
        serve: impl FnOnce() -> Result<(), StoreError>,
        on_panic: impl FnOnce() -> StoreError,
    ) {
        let error = match catch_unwind(AssertUnwindSafe(serve)) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(_) => on_panic(),
        };
        let mut waiting = self.lock();
        waiting.failure = Some(error.clone());
        let revoked = waiting.pending.revoke();
        drop(waiting);
        fail_all(revoked, &error);
    }

    /// Makes the writer finish the queued writes and end, and waits for its thread.
    pub(crate) fn close(&self, writer: JoinHandle<()>) {
        self.lock().is_closing = true;
        self.wake.notify_one();
        // A callback may drop the store on the writer thread, which cannot wait for itself.
        if writer.thread().id() != thread::current().id() {
            // `supervise` has already failed the queued writes if the writer panicked.
            let _ = writer.join();
        }
    }
}

/// Calls each callback with `error`, in order. The queue must be unlocked.
pub(crate) fn fail_all(callbacks: impl IntoIterator<Item = Done>, error: &StoreError) {
    for done in callbacks {
        done.call(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    impl Pending for Vec<Done> {
        fn is_empty(&self) -> bool {
            self.as_slice().is_empty()
        }

        fn revoke(&mut self) -> Vec<Done> {
            mem::take(self)
        }
    }

    #[test]
    fn a_panic_fails_the_queued_writes_in_order_and_refuses_later_ones() {
        let queue = WriterQueue::new(Vec::<Done>::new());
        let (sender, results) = mpsc::channel();
        for number in 0..2 {
            let sender = sender.clone();
            let done = Done::new(move |result| sender.send((number, result.is_err())).unwrap());
            queue.lock().pending.push(done);
        }
        let poisoned = || StoreError::Poisoned { reason: "a panic".to_owned() };
        queue.supervise(|| panic!("on purpose"), poisoned);
        assert_eq!(results.try_iter().collect::<Vec<_>>(), [(0, true), (1, true)]);
        assert!(matches!(queue.lock().check(), Err(StoreError::Poisoned { .. })));
    }
}
