//! Polls a source of rare events only after it has woken its task.
//!
//! A stream's loop runs for each response, and also waits for requests, for its deadline and for the
//! end of the node's service. Polling those takes several locks, and almost never finds anything.
//! `Woken` gives such a source a waker of its own, so the loop only has to read a flag.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt, Stream, StreamExt, task::AtomicWaker};

/// A future or a stream that is not polled again between `Pending` and its next wake-up.
pub(super) struct Woken<T> {
    source: T,
    signal: Arc<Signal>,
}

struct Signal {
    /// Whether the source may be ready.
    is_due: AtomicBool,
    task: AtomicWaker,
}

impl<T> Woken<T> {
    pub(super) fn new(source: T) -> Self {
        let signal = Signal { is_due: AtomicBool::new(true), task: AtomicWaker::new() };
        Self { source, signal: Arc::new(signal) }
    }

    fn poll_if_due<R>(
        &mut self,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut T, &mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        // The task is registered first, so that a wake-up from another thread is never lost.
        self.signal.task.register(cx.waker());
        if !self.signal.is_due.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(&self.signal));
        let result = poll(&mut self.source, &mut Context::from_waker(&waker));
        if result.is_ready() {
            // A stream that has returned an item promises no wake-up for the next.
            self.signal.is_due.store(true, Ordering::Release);
        }
        result
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl<F: Future + Unpin> Future for Woken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.poll_if_due(cx, F::poll_unpin)
    }
}

impl<S: Stream + Unpin> Stream for Woken<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        self.poll_if_due(cx, S::poll_next_unpin)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::stream;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn an_idle_source_is_polled_once_and_then_delivers_every_item() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let polls = Cell::new(0);
        let mut items = Woken::new(stream::poll_fn(|cx| {
            polls.set(polls.get() + 1);
            receiver.poll_recv(cx)
        }));
        for _ in 0..10 {
            assert_eq!(items.next().now_or_never(), None);
        }
        assert_eq!(polls.get(), 1);

        sender.send(1).unwrap();
        sender.send(2).unwrap();
        drop(sender);
        assert_eq!(items.collect().now_or_never(), Some(vec![1, 2]));
    }
}
