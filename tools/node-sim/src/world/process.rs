//! Runs futures inside the simulated processes, and keeps track of those that have not returned.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use skiff_sim_kernel::{Process, now};
use tokio::{
    runtime::{Builder, Handle},
    time::timeout,
};

use super::lock;

/// A killed process completes no future, so its callers poll.
const DEATH_POLL: Duration = Duration::from_millis(500);

/// Runs a program's main future on a new runtime with this many worker threads, or on this thread.
pub(crate) fn block_on(workers: usize, main: impl Future<Output = ()>) {
    let mut builder =
        if workers == 0 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    match builder.worker_threads(workers.max(1)).enable_all().build() {
        Ok(runtime) => runtime.block_on(main),
        Err(error) => note!("cannot create a runtime: {error}"),
    }
}

/// The process of a machine, and its program once that has started.
pub(crate) struct Slot<P> {
    process: Mutex<Option<Process>>,
    running: Mutex<Option<Running<P>>>,
}

struct Running<P> {
    runtime: Handle,
    program: Arc<P>,
}

impl<P: Send + Sync + 'static> Slot<P> {
    pub(super) const fn new() -> Self {
        Self { process: Mutex::new(None), running: Mutex::new(None) }
    }

    /// The process, if it is alive.
    pub(crate) fn process(&self) -> Option<Process> {
        let process = *lock(&self.process);
        process.filter(|process| process.is_alive())
    }

    pub(crate) fn set_process(&self, process: Process) {
        // Dropping the program of a killed process would run its destructors in the wrong process.
        std::mem::forget(lock(&self.running).take());
        *lock(&self.process) = Some(process);
    }

    /// The program calls this inside its runtime, and again with `None` before it exits.
    pub(crate) fn publish(&self, program: Option<&Arc<P>>) {
        let running =
            program.map(|it| Running { runtime: Handle::current(), program: Arc::clone(it) });
        let previous = std::mem::replace(&mut *lock(&self.running), running);
        drop(previous);
    }

    /// Runs a future inside the process. Returns `None` if the process is down, or ends meanwhile.
    pub(crate) async fn run<F>(
        &self,
        work: impl FnOnce(Arc<P>) -> F + Send + 'static,
    ) -> Option<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let process = self.process()?;
        let (runtime, program) = {
            let running = lock(&self.running);
            let running = running.as_ref()?;
            (running.runtime.clone(), Arc::downgrade(&running.program))
        };
        let mut task = runtime.spawn(async move { Some(work(program.upgrade()?).await) });
        loop {
            if let Ok(result) = timeout(DEATH_POLL, &mut task).await {
                return result.ok().flatten();
            }
            if !process.is_alive() {
                return None;
            }
        }
    }
}

/// The steps of the plan that have begun and not ended.
#[derive(Default)]
pub(crate) struct Calls(Mutex<BTreeMap<usize, String>>);

impl Calls {
    pub(crate) fn begin(&self, step: usize, description: &str) {
        lock(&self.0).insert(step, format!("{description}, begun at {:?}", now()));
    }

    pub(crate) fn end(&self, step: usize) {
        lock(&self.0).remove(&step);
    }

    pub(crate) fn oldest(&self) -> Option<String> {
        lock(&self.0).values().next().cloned()
    }
}
