//! The threads on which the state machines of a host run.
//!
//! Any state machine may block. So unlike an async runtime's workers, a thread that makes no
//! progress is replaced, and the other groups go on.
//!
//! The pool uses as few threads as it can. A task that finds no *active* thread *calls* one, which
//! wakes or starts, and runs tasks until the queue is empty. While tasks wait, `watch` checks the
//! queue every `WAIT_MAX`, and calls further threads.
//!
//! For example, group 1 blocks in `apply` on the only active thread, and group 2 has a batch.
//! `watch` sees that no task was taken, starts a new *generation*, and calls another thread, which
//! serves group 2. When the first thread returns, it finds its generation outdated and becomes
//! idle.

use std::{
    collections::VecDeque,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_task::Runnable;
use tokio::{runtime::Handle, time::sleep};
use tracing::Dispatch;

use crate::threads::{self, lock};

/// A task that has waited for this long gets another thread.
const WAIT_MAX: Duration = Duration::from_millis(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// With this many blocked state machines, the others wait.
const THREADS_MAX: usize = 256;

pub(crate) struct Pool {
    /// The current runtime for the state machines' code.
    application: Handle,
    /// The runtime that watches the queue.
    watcher: Handle,
    subscriber: Option<Dispatch>,
    /// The most threads that take tasks at once.
    parallelism: usize,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Runnable>,
    /// The number of tasks taken from the queue so far. It wraps around.
    taken: usize,
    /// The threads of this generation take tasks. Those of earlier ones count as blocked.
    generation: u64,
    /// The threads of this generation, including the called ones. Blocked threads do not count.
    active: usize,
    /// The active threads that have yet to start or wake.
    called: usize,
    /// The threads that wait for a call, and the called ones.
    idle: usize,
    threads: usize,
    /// Whether a `watch` task is running.
    is_watched: bool,
    /// Whether a `Dispatcher` is waiting to run.
    is_dispatching: bool,
}

/// Wakes a thread once for a batch of drivers. It acts when dropped, so also if the runtime has ended.
struct Dispatcher(Arc<Pool>);

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.0.dispatch();
    }
}

impl Pool {
    pub(crate) fn new(application: Handle, watcher: Handle, parallelism: usize) -> Arc<Self> {
        let subscriber = threads::subscriber();
        let (state, wake) = Default::default();
        Arc::new(Self { application, watcher, subscriber, parallelism, state, wake })
    }

    /// A task that panics is dropped.
    pub(crate) fn spawn(self: Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let (runnable, task) = async_task::spawn(task, move |task| self.schedule(task));
        task.detach();
        runnable.schedule();
    }

    /// Queues a task that has been woken.
    fn schedule(self: &Arc<Self>, task: Runnable) {
        let mut state = lock(&self.state);
        state.queue.push_back(task);
        // The dispatcher runs behind the drivers that are runnable, so that one thread wake-up
        // serves all tasks that they queue.
        if !mem::replace(&mut state.is_dispatching, true) {
            drop(state);
            let dispatch = Dispatcher(Arc::clone(self));
            self.watcher.spawn(async move { drop(dispatch) });
        }
    }

    /// Makes sure that the queued tasks will run.
    fn dispatch(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_dispatching = false;
        // Only a single task with a thread called for it is sure to run. Any other could wait
        // behind a state machine that blocks, so it needs the watch.
        let is_served = state.queue.is_empty()
            || (state.active == 0 && self.call(&mut state) && state.queue.len() == 1);
        if !is_served && !mem::replace(&mut state.is_watched, true) {
            drop(state);
            self.watcher.spawn(Arc::clone(self).watch());
        }
    }

    /// Activates a thread. Returns `false` if there is none.
    fn call(self: &Arc<Self>, state: &mut State) -> bool {
        // Start a thread only if every idle one has been called already.
        if state.idle <= state.called {
            let pool = Arc::clone(self);
            let spawn =
                || threads::spawn("skiff-machine", self.subscriber.clone(), move || pool.work());
            if state.threads == THREADS_MAX || spawn().is_err() {
                return false;
            }
            state.threads += 1;
            state.idle += 1;
        }
        state.active += 1;
        state.called += 1;
        self.wake.notify_one();
        true
    }

    /// Calls further threads while tasks wait for longer than `WAIT_MAX`. Ends with an empty queue.
    async fn watch(self: Arc<Self>) {
        while let Some((taken, waiting)) = self.backlog() {
            sleep(WAIT_MAX).await;
            let mut state = lock(&self.state);
            // If no task was taken, the running threads count as blocked. They stop counting
            // towards `parallelism`, and only the threads that have yet to wake stay active.
            if state.taken == taken {
                state.generation += 1;
                state.active = state.called;
            }
            // Add a thread if some of the tasks that waited before the sleep are still queued.
            if state.taken.wrapping_sub(taken) < waiting && state.active < self.parallelism {
                self.call(&mut state);
            }
        }
    }

    /// The tasks taken so far, and those that wait. Ends the watch if none does.
    fn backlog(&self) -> Option<(usize, usize)> {
        let mut state = lock(&self.state);
        state.is_watched = !state.queue.is_empty();
        state.is_watched.then_some((state.taken, state.queue.len()))
    }

    /// The body of a thread. It serves one call after another, and ends after `IDLE_TIMEOUT`
    /// without a call.
    fn work(&self) {
        let _entered = self.application.enter();
        let mut state = self.wait(lock(&self.state));
        while state.called > 0 {
            state.called -= 1;
            state.idle -= 1;
            let generation = state.generation;
            // A thread that was replaced while it blocked takes no further task.
            while generation == state.generation
                && let Some(task) = state.queue.pop_front()
            {
                state.taken = state.taken.wrapping_add(1);
                drop(state);
                let _reported_by_its_node = catch_unwind(AssertUnwindSafe(|| task.run()));
                state = lock(&self.state);
            }
            // For an outdated generation, `watch` has already removed this thread from the count.
            state.active -= usize::from(generation == state.generation);
            state.idle += 1;
            state = self.wait(state);
        }
        state.threads -= 1;
        state.idle -= 1;
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let waited = self.wake.wait_timeout_while(state, IDLE_TIMEOUT, |state| state.called == 0);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}
