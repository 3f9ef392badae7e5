//! Runs the jobs of the disk lane in order, without blocking the driver's task.
//!
//! A blocking job takes the log store to a blocking thread and returns it with the result. Jobs
//! that arrive meanwhile, including writes, queue behind it. Otherwise writes go straight to the
//! store.
//!
//! The replica stops if it cannot store its first state or its identity. Such a job therefore waits
//! for free space or a descriptor. It keeps its place in the lane, but no thread: a host's groups
//! share their threads.

use std::{
    collections::VecDeque, future::pending, panic::resume_unwind, sync::Arc, time::Duration,
};

use skiff_replica::{
    Input,
    storage::{LogReader, LogStore, StoreCause, StoreError},
};
use tokio::{
    task::{JoinError, JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};
use tracing::warn;

/// The pause before a job is retried after a shortage.
const RETRY_DELAY: Duration = Duration::from_millis(500);

type DiskJob = Box<dyn FnOnce(&mut dyn LogStore) -> Attempt + Send>;
/// Makes the replica's input from a job's result.
type Report = fn(Result<(), String>) -> Input;

enum Attempt {
    /// The job's input for the replica, if it has one.
    Done(Option<Input>),
    /// The job lacked space or a descriptor, and had no effect.
    Short { retry: DiskJob, error: StoreError, report: Report },
}

/// The place of the log store. While a job has it, `reader` keeps the log readable.
enum State {
    Idle(Box<dyn LogStore>),
    Busy {
        task: JoinHandle<Finished>,
        reader: Arc<dyn LogReader>,
    },
    /// The first job of the queue waits for its retry.
    Waiting {
        log: Box<dyn LogStore>,
        until: Instant,
    },
}

/// What a job's thread returns.
struct Finished {
    /// The store, for the next job.
    log: Box<dyn LogStore>,
    attempt: Attempt,
}

pub(super) struct DiskLane {
    /// `None` only while the store moves between two states.
    state: Option<State>,
    /// Empty while the lane is idle.
    queue: VecDeque<DiskJob>,
    /// `false` for an in-memory store, whose jobs run inline.
    may_block: bool,
    /// `false` once the node stops.
    may_retry: bool,
    /// Whether the current shortage has been logged.
    has_warned: bool,
}

impl DiskLane {
    pub(super) fn new(log: Box<dyn LogStore>, may_block: bool) -> Self {
        let state = Some(State::Idle(log));
        Self { state, queue: VecDeque::new(), may_block, may_retry: true, has_warned: false }
    }

    pub(super) const fn may_block(&self) -> bool {
        self.may_block
    }

    pub(super) const fn is_busy(&self) -> bool {
        matches!(self.state, Some(State::Busy { .. } | State::Waiting { .. }))
    }

    /// The log store, unless a job is running.
    pub(super) fn idle_log(&mut self) -> Option<&mut dyn LogStore> {
        let Some(State::Idle(log)) = &mut self.state else { return None };
        Some(&mut **log)
    }

    pub(super) fn reader(&self) -> Arc<dyn LogReader> {
        match self.state.as_ref().expect("`start` restores the state") {
            State::Idle(log) | State::Waiting { log, .. } => log.reader(),
            State::Busy { reader, .. } => Arc::clone(reader),
        }
    }

    /// Runs a job after all earlier ones. Returns its result if it ran inline; otherwise the result
    /// comes from [`completed`](Self::completed).
    pub(super) fn run(
        &mut self,
        job: impl FnOnce(&mut dyn LogStore) -> Option<Input> + Send + 'static,
    ) -> Option<Input> {
        if !self.may_block
            && let Some(log) = self.idle_log()
        {
            return job(log);
        }
        self.queue.push_back(Box::new(|log| Attempt::Done(job(log))));
        self.start();
        None
    }

    /// Like [`run`](Self::run), but repeats a blocking job while it lacks space or a descriptor.
    pub(super) fn run_when_possible(
        &mut self,
        job: impl Fn(&mut dyn LogStore) -> Result<(), StoreError> + Send + 'static,
        report: Report,
    ) -> Option<Input> {
        if !self.may_block {
            return self.run(move |log| Some(report(job(log).map_err(|error| error.to_string()))));
        }
        self.queue.push_back(repeatable(job, report));
        self.start();
        None
    }

    /// From now on, a shortage fails a job. A job that is waiting gets one more attempt.
    pub(super) const fn stop_retrying(&mut self) {
        self.may_retry = false;
    }

    /// Starts the next job, unless one is running or waiting.
    fn start(&mut self) {
        self.state = self.state.take().map(|state| match state {
            State::Idle(mut log) => match self.queue.pop_front() {
                Some(job) => State::Busy {
                    reader: log.reader(),
                    task: spawn_blocking(move || {
                        let attempt = job(&mut *log);
                        Finished { log, attempt }
                    }),
                },
                None => State::Idle(log),
            },
            busy @ (State::Busy { .. } | State::Waiting { .. }) => busy,
        });
    }

    /// Waits for the running job, starts the next one, and returns the result. Never completes
    /// while the lane is idle. Cancel safe. A panic in the store resumes here and ends the node.
    pub(super) async fn completed(&mut self) -> Option<Input> {
        if let Some(State::Waiting { until, .. }) = self.state {
            // Boxed, because the driver creates this future in each turn.
            Box::pin(sleep_until(until)).await;
            self.retry();
        }
        let Some(State::Busy { task, .. }) = &mut self.state else { return pending().await };
        match (&mut *task).await.map_err(JoinError::try_into_panic) {
            Ok(finished) => self.finish(finished),
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down and drops the driver too. Until then, the finished
            // handle must not be polled again.
            Err(Err(_cancelled)) => {
                *task = tokio::spawn(pending());
                pending().await
            }
        }
    }

    fn retry(&mut self) {
        self.state = self.state.take().map(|state| match state {
            State::Waiting { log, .. } => State::Idle(log),
            other => other,
        });
        self.start();
    }

    /// Takes the store back, and returns the job's input for the replica.
    fn finish(&mut self, Finished { log, attempt }: Finished) -> Option<Input> {
        let result = match attempt {
            Attempt::Short { retry, error, .. } if self.may_retry => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn!(target: "skiff::driver", %error, "cannot store the node's state; retrying");
                }
                self.queue.push_front(retry);
                self.state = Some(State::Waiting { log, until: Instant::now() + RETRY_DELAY });
                return None;
            }
            Attempt::Short { error, report, .. } => Some(report(Err(error.to_string()))),
            Attempt::Done(result) => result,
        };
        self.has_warned = false;
        self.state = Some(State::Idle(log));
        self.start();
        result
    }
}

/// Whether the same job can succeed later.
const fn is_shortage(error: &StoreError) -> bool {
    use StoreCause::{
        Corrupt, Failed, FilesGone, HeldOpen, NoDescriptors, NoSpace, Poisoned, Unavailable,
    };
    match error.classify() {
        NoSpace | NoDescriptors | HeldOpen => true,
        FilesGone | Unavailable | Corrupt | Poisoned | Failed => false,
    }
}

/// A job that returns itself after a shortage.
fn repeatable(
    job: impl Fn(&mut dyn LogStore) -> Result<(), StoreError> + Send + 'static,
    report: Report,
) -> DiskJob {
    Box::new(move |log| match job(log) {
        Err(error) if is_shortage(&error) => {
            Attempt::Short { retry: repeatable(job, report), error, report }
        }
        result => Attempt::Done(Some(report(result.map_err(|error| error.to_string())))),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use std::{sync::mpsc, thread};

    use skiff_replica::{
        core::NodeId,
        storage::{MemoryPersistence, OnLostData, Opening, Persistence, Store},
    };

    use super::*;

    pub(crate) fn store() -> Store {
        let opening = Opening {
            cluster: "skiff".to_owned(),
            name: None,
            fresh_name: "a".to_owned(),
            fresh_node: NodeId(1),
            on_lost_data: OnLostData::Refuse,
            rejoin: false,
        };
        MemoryPersistence::new().open(&opening).unwrap()
    }

    #[test]
    fn an_in_memory_store_runs_jobs_inline() {
        let mut lane = DiskLane::new(store().log, false);
        assert!(matches!(lane.run(|_| Some(Input::Stop)), Some(Input::Stop)));
    }

    #[tokio::test]
    async fn blocking_jobs_run_in_order_on_another_thread() {
        let mut lane = DiskLane::new(store().log, true);
        let (release, gate) = mpsc::channel();
        let driver = thread::current().id();
        lane.run(move |_| {
            assert_ne!(thread::current().id(), driver);
            gate.recv().ok()
        });
        lane.run(|_| Some(Input::Stop));
        assert!(lane.idle_log().is_none());
        release.send(Input::Leave).unwrap();
        assert!(matches!(lane.completed().await, Some(Input::Leave)));
        assert!(matches!(lane.completed().await, Some(Input::Stop)));
        assert!(!lane.is_busy());
    }

    #[tokio::test]
    #[should_panic(expected = "store bug")]
    async fn a_panic_in_the_store_reaches_the_driver() {
        let mut lane = DiskLane::new(store().log, true);
        lane.run(|_| panic!("store bug"));
        lane.completed().await;
    }
}
