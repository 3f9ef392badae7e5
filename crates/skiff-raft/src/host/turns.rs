//! Runs the groups of one thread in one loop.
//!
//! Tokio takes tasks that other threads wake one at a time, and runs the sockets' tasks in between.
//! Each message would then cost a system call. So the drivers are no tasks of tokio's. Waking one
//! queues it for a single task, which runs all waiting drivers as one batch. Their log writes
//! likewise reach the journal together, as one *round*.

use std::future::pending;

use async_task::{Builder, Runnable};
use skiff_wal::journal::Journal;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    task::{coop::unconstrained, yield_now},
};

/// The sockets are served after at most this many drivers.
const BATCH_MAX: usize = 1024;

/// A thread's runtime, and the queue of the task that runs its drivers in batches.
#[derive(Clone)]
pub(crate) struct Turns {
    pub(crate) runtime: Handle,
    woken: mpsc::UnboundedSender<Runnable>,
}

impl Turns {
    pub(crate) fn spawn(runtime: &Handle, journal: Option<&Journal>) -> Self {
        let rounds = journal.map(Journal::rounds);
        let (woken, mut queue) = mpsc::unbounded_channel::<Runnable>();
        // Tokio's budget for one task would not last for the timers of a whole batch.
        runtime.spawn(unconstrained(async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
                let run_batch = async {
                    for driver in batch.drain(..) {
                        driver.run();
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
        F: Future<Output: Send> + Send + 'static,
    {
        let schedule = move |runnable| {
            let _runtime_has_ended = self.woken.send(runnable);
        };
        let (runnable, task) = Builder::new().propagate_panic(true).spawn(|()| future, schedule);
        runnable.schedule();
        match task.fallible().await {
            Some(output) => output,
            // The runtime is shutting down, and drops the caller too.
            None => pending().await,
        }
    }
}
