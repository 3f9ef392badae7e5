//! The threads on which the state machines of a host run.
//!
//! Any state machine may block. So unlike an async runtime's workers, a thread that makes no
//! progress is replaced, and the other groups go on.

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
    taken: usize,
    /// The threads of this generation take tasks. Those of earlier ones count as blocked.
    generation: u64,
    active: usize,
    /// The active threads that have yet to start or wake.
    called: usize,
    idle: usize,
    threads: usize,
    is_watched: bool,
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
    pub(super) fn spawn(self: Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let (runnable, task) = async_task::spawn(task, move |task| self.schedule(task));
        task.detach();
        runnable.schedule();
    }

    fn schedule(self: &Arc<Self>, task: Runnable) {
        let mut state = lock(&self.state);
        state.queue.push_back(task);
        if !mem::replace(&mut state.is_dispatching, true) {
            drop(state);
            let dispatch = Dispatcher(Arc::clone(self));
            self.watcher.spawn(async move { drop(dispatch) });
        }
    }

    fn dispatch(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_dispatching = false;
        let is_served = state.queue.is_empty()
            || (state.active == 0 && self.call(&mut state) && state.queue.len() == 1);
        if !is_served && !mem::replace(&mut state.is_watched, true) {
            drop(state);
            self.watcher.spawn(Arc::clone(self).watch());
        }
    }

    /// Activates a thread. Returns `false` if there is none.
    fn call(self: &Arc<Self>, state: &mut State) -> bool {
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

    async fn watch(self: Arc<Self>) {
        while let Some((taken, waiting)) = self.backlog() {
            sleep(WAIT_MAX).await;
            let mut state = lock(&self.state);
            if state.taken == taken {
                state.generation += 1;
                state.active = state.called;
            }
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

    fn work(&self) {
        let _entered = self.application.enter();
        let mut state = self.wait(lock(&self.state));
        while state.called > 0 {
            state.called -= 1;
            state.idle -= 1;
            let generation = state.generation;
            while generation == state.generation
                && let Some(task) = state.queue.pop_front()
            {
                state.taken = state.taken.wrapping_add(1);
                drop(state);
                let _reported_by_its_node = catch_unwind(AssertUnwindSafe(|| task.run()));
                state = lock(&self.state);
            }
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
