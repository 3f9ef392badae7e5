//! Runs the calls of a connection on the connection's task.
//!
//! This saves a task for each call. It also means that another thread wakes a connection once,
//! however many of its calls have become ready. Each such wake-up costs a system call.
//!
//! A call gets no budget from the runtime, so a loop that may always be ready must yield by itself.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::task::unconstrained;

/// After this many polls of calls, the connection and the other ready tasks get a turn.
const TURN_POLLS: usize = 64;

/// The work for one request. It can end with a smaller future that takes its place, so that a
/// long-lived stream does not keep the memory that its start needed.
pub(super) struct Work(BoxFuture<'static, Option<Self>>);

impl Work {
    pub(super) fn new(work: impl Future<Output = Option<Self>> + Send + 'static) -> Self {
        Self(Box::pin(work))
    }
}

#[derive(Default)]
pub(super) struct Calls {
    running: FuturesUnordered<Running>,
    /// The polls in the current turn.
    polls: Arc<AtomicUsize>,
}

struct Running {
    call: Work,
    polls: Arc<AtomicUsize>,
}

impl Calls {
    pub(super) fn len(&self) -> usize {
        self.running.len()
    }

    pub(super) fn push(&self, call: Work) {
        self.running.push(Running { call, polls: Arc::clone(&self.polls) });
    }

    /// Polls the calls that are ready, and wakes the task if some are left for another turn.
    pub(super) fn turn(&mut self, cx: &mut Context<'_>) {
        self.polls.store(0, Ordering::Relaxed);
        // A busy socket can use up the task's budget, and a call that is next in line for the state
        // machine's lock would then hold up the node.
        while unconstrained(self.running.next()).poll_unpin(cx) == Poll::Ready(Some(())) {}
    }
}

impl Future for Running {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.polls.fetch_add(1, Ordering::Relaxed) >= TURN_POLLS {
            // `FuturesUnordered` yields when its futures do.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            match catch_unwind(AssertUnwindSafe(|| self.call.0.poll_unpin(cx))) {
                Ok(Poll::Pending) => return Poll::Pending,
                Ok(Poll::Ready(Some(rest))) => self.call = rest,
                // A panic drops the call, which resets only its own stream.
                Ok(Poll::Ready(None)) | Err(_) => return Poll::Ready(()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_turn_is_bounded_and_survives_a_panic() {
        let mut calls = Calls::default();
        calls.push(Work::new(async { panic!("in a call") }));
        (0..2 * TURN_POLLS).for_each(|_| calls.push(Work::new(async { None })));
        for left in [TURN_POLLS + 1, 1, 0] {
            calls.turn(&mut Context::from_waker(Waker::noop()));
            assert_eq!(calls.len(), left);
        }
    }
}
