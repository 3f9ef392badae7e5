//! Runs the groups of one thread in one loop.
//!
//! Tokio takes tasks that other threads wake one at a time, and runs the sockets' tasks in between.
//! Each message would then cost a system call. So the drivers are no tasks of tokio's. Waking one
//! queues it for a single task, which runs all waiting drivers as one batch. Their log writes
//! likewise reach the journal together, as one *round*.

use std::{
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::AcqRel},
    },
    task::{Context, Poll, Wake, Waker},
    thread,
};

use skiff_wal::journal::Journal;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::{coop::unconstrained, yield_now},
};

use crate::threads::lock;

/// The sockets are served after at most this many drivers.
const BATCH_MAX: usize = 1024;

/// A thread's runtime, and the queue of the task that runs its drivers in batches.
#[derive(Clone)]
pub(crate) struct Turns {
    pub(crate) runtime: Handle,
    woken: mpsc::UnboundedSender<Arc<dyn TakeTurn>>,
}

impl Turns {
    pub(crate) fn spawn(runtime: &Handle, journal: Option<&Journal>) -> Self {
        let rounds = journal.map(Journal::rounds);
        let (woken, mut queue) = mpsc::unbounded_channel::<Arc<dyn TakeTurn>>();
        // Tokio's budget for one task would not last for the timers of a whole batch.
        runtime.spawn(unconstrained(async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
                let run_batch = async {
                    for driver in batch.drain(..) {
                        driver.take_turn();
                    }
                };
                match &rounds {
                    Some(rounds) => rounds.run(run_batch).await,
                    None => run_batch.await,
                }
                // The sockets now send all that the drivers have queued. Wake-ups that arrive
                // meanwhile form the next batch.
                yield_now().await;
            }
        }));
        Self { runtime: runtime.clone(), woken }
    }

    /// Runs a future in these batches. Its panic resumes in the caller, and harms no other future.
    pub(crate) async fn run<F>(self, future: F) -> F::Output
    where
        F: Future<Output: Send> + Send + Unpin + 'static,
    {
        let (end, ended) = oneshot::channel();
        let owner = Owner(Arc::new(Batched {
            is_queued: AtomicBool::new(false),
            running: Mutex::new(Some(Running { future, end })),
            woken: self.woken,
        }));
        owner.0.wake_by_ref();
        match ended.await {
            Ok(Ok(output)) => output,
            Ok(Err(panic)) => resume_unwind(panic),
            // Only `owner` drops the sender without a result.
            Err(_) => pending().await,
        }
    }
}

trait TakeTurn: Send + Sync {
    fn take_turn(self: Arc<Self>);
}

/// A future, and also its waker, which queues it for the next batch.
struct Batched<F: Future> {
    is_queued: AtomicBool,
    /// `None` once the future has ended, or its owner is gone.
    running: Mutex<Option<Running<F>>>,
    woken: mpsc::UnboundedSender<Arc<dyn TakeTurn>>,
}

struct Running<F: Future> {
    future: F,
    end: oneshot::Sender<thread::Result<F::Output>>,
}

/// Drops the future with the caller of [`Turns::run`], as when the runtime shuts down. Otherwise the
/// last waker would do that, on any thread and after the host has announced its end.
struct Owner<F: Future>(Arc<Batched<F>>);

impl<F: Future> Drop for Owner<F> {
    fn drop(&mut self) {
        lock(&self.0.running).take();
    }
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> Wake for Batched<F> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, AcqRel) {
            let _runtime_has_ended = self.woken.send(Arc::clone(self) as _);
        }
    }
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> TakeTurn for Batched<F> {
    fn take_turn(self: Arc<Self>) {
        // A wake-up during this turn queues another.
        self.is_queued.swap(false, AcqRel);
        let mut running = lock(&self.running);
        let Some(Running { future, .. }) = &mut *running else { return };
        let waker = Waker::from(Arc::clone(&self));
        let poll = || Pin::new(future).poll(&mut Context::from_waker(&waker));
        let result = match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Pending) => return,
            Ok(Poll::Ready(output)) => Ok(output),
            Err(panic) => Err(panic),
        };
        if let Some(Running { end, .. }) = running.take() {
            let _owner_is_gone = end.send(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn a_panic_reaches_only_its_own_caller() {
        let turns = Turns::spawn(&Handle::current(), None);
        let panicking = poll_fn(|_| -> Poll<()> { panic!("on purpose") });
        assert!(tokio::spawn(turns.clone().run(panicking)).await.unwrap_err().is_panic());
        turns.run(Box::pin(yield_now())).await;
    }

    #[test]
    fn the_runtime_drops_a_future_although_its_waker_remains() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (wakers, mut received) = mpsc::unbounded_channel();
        let future = poll_fn(move |context| {
            wakers.send(context.waker().clone()).unwrap();
            Poll::<()>::Pending
        });
        runtime.spawn(Turns::spawn(runtime.handle(), None).run(future));
        let waker = runtime.block_on(received.recv()).unwrap();
        drop(runtime);
        assert!(received.is_closed());
        waker.wake();
    }
}
