//! Runs the groups of one thread in batches.
//!
//! Tokio takes tasks that other threads wake one at a time, and runs the sockets' tasks in between.
//! Each message would then cost a system call. So one task wakes all waiting drivers together.
//! Their log writes likewise reach the journal together, as one *round*.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use skiff_wal::journal::Journal;
use tokio::{runtime::Handle, sync::mpsc, task::yield_now};

use crate::threads::requeue;

/// The sockets are served after at most this many wake-ups.
const BATCH_MAX: usize = 1024;

/// A thread's runtime, and the queue of the task that wakes its drivers in batches.
#[derive(Clone)]
pub(crate) struct Turns {
    pub(crate) runtime: Handle,
    woken: mpsc::UnboundedSender<Waker>,
}

impl Turns {
    pub(crate) fn spawn(runtime: &Handle, journal: Option<&Journal>) -> Self {
        let rounds = journal.map(Journal::rounds);
        let (woken, mut queue) = mpsc::unbounded_channel();
        runtime.spawn(async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
                batch.drain(..).for_each(Waker::wake);
                // Let the woken drivers run, and then the sockets, which send all that the drivers
                // have queued. Wake-ups that arrive meanwhile form the next batch.
                match &rounds {
                    Some(rounds) => rounds.run(requeue()).await,
                    None => requeue().await,
                }
                yield_now().await;
            }
        });
        Self { runtime: runtime.clone(), woken }
    }

    /// Awaits a future in these batches. It must stay in one task of the runtime.
    pub(crate) async fn run<F: Future + Unpin>(self, mut future: F) -> F::Output {
        let task = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let waker = Waker::from(Arc::new(Batched { task, woken: self.woken }));
        poll_fn(|_| Pin::new(&mut future).poll(&mut Context::from_waker(&waker))).await
    }
}

/// A waker that queues the task's own waker for the next batch, instead of waking it at once.
struct Batched {
    /// The task's own waker.
    task: Waker,
    /// The queue from which the batches are taken.
    woken: mpsc::UnboundedSender<Waker>,
}

impl Wake for Batched {
    fn wake(self: Arc<Self>) {
        let _runtime_has_ended = self.woken.send(self.task.clone());
    }
}
