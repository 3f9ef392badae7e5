//! Wakes the callers of a batch together.
//!
//! Waking a task from outside its runtime costs a system call. A node's threads therefore pass a
//! batch of wake-ups to one task on the application's runtime, which performs them there.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
};

use tokio::{runtime::Handle, sync::mpsc};

/// Wakes a task when it is dropped, so a wake-up can be delayed but not lost.
pub(crate) struct Wakeup(pub(crate) Option<Waker>);

impl Drop for Wakeup {
    #[inline]
    fn drop(&mut self) {
        if let Some(waker) = self.0.take() {
            waker.wake();
        }
    }
}

/// A task that performs wake-ups on the application's runtime. It ends with its last handle.
#[derive(Clone)]
pub(crate) struct Relay {
    queue: Arc<Mutex<Queue>>,
    task: mpsc::Sender<()>,
}

#[derive(Default)]
struct Queue {
    wakeups: Vec<Wakeup>,
    /// The task has not run since wake-ups were found waiting for it. Callers may be on another
    /// runtime, so they are woken directly meanwhile.
    is_late: bool,
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Relay {
    pub(crate) fn spawn(runtime: &Handle) -> Self {
        let queue = Arc::default();
        let (task, mut requests) = mpsc::channel(1);
        let shared = Arc::downgrade(&queue);
        runtime.spawn(async move {
            while requests.recv().await.is_some()
                && let Some(queue) = shared.upgrade()
            {
                let _woken = mem::take(&mut *lock(&queue));
            }
        });
        Self { queue, task }
    }

    /// Takes the wake-ups, unless the task is late or gone.
    fn offer(&self, wakeups: &mut Vec<Wakeup>) {
        let mut queue = lock(&self.queue);
        if !queue.is_late && !self.task.is_closed() {
            queue.wakeups.append(wakeups);
            drop(queue);
            let _already_requested = self.task.try_send(());
        }
    }
}

/// Collects wake-ups until [`flush`](Self::flush).
#[derive(Default)]
pub(crate) struct Wakeups {
    /// `None` on the application's runtime, where wake-ups are cheap and happen at once.
    relay: Option<Relay>,
    pending: Vec<Wakeup>,
}

impl Wakeups {
    pub(crate) const fn new(relay: Option<Relay>) -> Self {
        Self { relay, pending: Vec::new() }
    }

    /// Keeps a wake-up for the next flush. Without a relay it is dropped, which performs it at
    /// once.
    #[inline]
    pub(crate) fn push(&mut self, wakeup: Wakeup) {
        if self.relay.is_some() && wakeup.0.is_some() {
            self.pending.push(wakeup);
        }
    }

    /// Performs the collected wake-ups. A single one skips the relay, which would only delay it.
    pub(crate) fn flush(&mut self) {
        if let Some(relay) = self.relay.as_ref().filter(|_| self.pending.len() > 1) {
            relay.offer(&mut self.pending);
        }
        // Dropping the wake-ups that the relay did not take performs them.
        self.pending.clear();
    }

    /// Performs the wake-ups that wait for the relay. Called periodically, because the relay's
    /// runtime may be blocked or not driven at all.
    pub(crate) fn bypass_relay(&self) {
        let Some(relay) = &self.relay else { return };
        let mut queue = lock(&relay.queue);
        let woken = mem::take(&mut queue.wakeups);
        queue.is_late |= !woken.is_empty();
        drop(queue);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    /// Counts how often it is woken.
    #[derive(Default)]
    pub(crate) struct Count(AtomicUsize);

    impl Count {
        pub(crate) fn get(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
    }

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn wakeup_batch_uses_relay_unless_its_runtime_is_dropped() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut wakeups = Wakeups::new(Some(Relay::spawn(runtime.handle())));
        let count = Arc::new(Count::default());
        let mut wake = |callers| {
            (0..callers).for_each(|_| wakeups.push(Wakeup(Some(Arc::clone(&count).into()))));
            wakeups.flush();
            count.get()
        };
        assert_eq!((wake(1), wake(10)), (1, 1));
        runtime.block_on(tokio::task::yield_now());
        assert_eq!(count.get(), 11);
        drop(runtime);
        assert_eq!(wake(10), 21);
    }

    #[test]
    fn a_relay_that_does_not_run_is_bypassed() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut wakeups = Wakeups::new(Some(Relay::spawn(runtime.handle())));
        let count = Arc::new(Count::default());
        for woken_at_once in [0, 4] {
            (0..2).for_each(|_| wakeups.push(Wakeup(Some(Arc::clone(&count).into()))));
            wakeups.flush();
            assert_eq!(count.get(), woken_at_once);
            wakeups.bypass_relay();
        }
    }
}
