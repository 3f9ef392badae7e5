//! Wakes the callers of a batch together.
//!
//! Waking a task from outside its runtime costs a system call. A node's threads therefore pass a
//! batch of wake-ups to one task on the application's runtime, which performs them there.

use std::{mem, task::Waker};

use tokio::{runtime::Handle, sync::mpsc};

/// Wakes a task when it is dropped, so a wake-up can be delayed but not lost.
pub(crate) struct Wakeup(pub(crate) Option<Waker>);

impl Drop for Wakeup {
    fn drop(&mut self) {
        if let Some(waker) = self.0.take() {
            waker.wake();
        }
    }
}

/// A task that performs wake-ups on the application's runtime. It ends with its last handle.
#[derive(Clone)]
pub(crate) struct Relay(mpsc::UnboundedSender<Vec<Wakeup>>);

impl Relay {
    pub(crate) fn spawn(runtime: &Handle) -> Self {
        let (sender, mut batches) = mpsc::unbounded_channel();
        runtime.spawn(async move { while batches.recv().await.is_some() {} });
        Self(sender)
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

    pub(crate) fn push(&mut self, wakeup: Wakeup) {
        if self.relay.is_some() && wakeup.0.is_some() {
            self.pending.push(wakeup);
        }
    }

    /// Performs the collected wake-ups. A single one skips the relay, which would only delay it.
    pub(crate) fn flush(&mut self) {
        match &self.relay {
            Some(Relay(relay)) if self.pending.len() > 1 => {
                let next = Vec::with_capacity(self.pending.len());
                let _woken_here = relay.send(mem::replace(&mut self.pending, next));
            }
            _ => self.pending.clear(),
        }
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
    fn a_batch_goes_through_the_relay_unless_that_is_gone() {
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
}
