//! Runs the jobs of the disk lane in order, without blocking the driver's task.
//!
//! A blocking job takes the log store to a blocking thread and returns it with the result. Jobs
//! that arrive meanwhile, including writes, queue behind it. Otherwise writes go straight to the
//! store.

use std::{collections::VecDeque, future::pending, panic::resume_unwind, sync::Arc};

use skiff_replica::{
    Input,
    storage::{LogReader, LogStore},
};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

type DiskJob = Box<dyn FnOnce(&mut dyn LogStore) -> Option<Input> + Send>;

/// The place of the log store. While a job has it, `reader` keeps the log readable.
enum State {
    Idle(Box<dyn LogStore>),
    Busy { task: JoinHandle<Finished>, reader: Arc<dyn LogReader> },
}

/// What a job's thread returns.
struct Finished {
    /// The store, for the next job.
    log: Box<dyn LogStore>,
    /// The job's input for the replica, if it has one.
    result: Option<Input>,
}

pub(super) struct DiskLane {
    /// `None` only while `start` moves the store to a thread.
    state: Option<State>,
    /// Empty while the lane is idle.
    queue: VecDeque<DiskJob>,
    /// `false` for an in-memory store, whose jobs run inline.
    may_block: bool,
}

impl DiskLane {
    pub(super) fn new(log: Box<dyn LogStore>, may_block: bool) -> Self {
        Self { state: Some(State::Idle(log)), queue: VecDeque::new(), may_block }
    }

    pub(super) const fn may_block(&self) -> bool {
        self.may_block
    }

    pub(super) const fn is_busy(&self) -> bool {
        matches!(self.state, Some(State::Busy { .. }))
    }

    /// The log store, unless a job is running.
    pub(super) fn idle_log(&mut self) -> Option<&mut dyn LogStore> {
        let Some(State::Idle(log)) = &mut self.state else { return None };
        Some(&mut **log)
    }

    pub(super) fn reader(&self) -> Arc<dyn LogReader> {
        match self.state.as_ref().expect("`start` restores the state") {
            State::Idle(log) => log.reader(),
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
        self.queue.push_back(Box::new(job));
        self.start();
        None
    }

    /// Starts the next job, unless one is running.
    fn start(&mut self) {
        self.state = self.state.take().map(|state| match state {
            State::Idle(mut log) => match self.queue.pop_front() {
                Some(job) => State::Busy {
                    reader: log.reader(),
                    task: spawn_blocking(move || {
                        let result = job(&mut *log);
                        Finished { log, result }
                    }),
                },
                None => State::Idle(log),
            },
            busy @ State::Busy { .. } => busy,
        });
    }

    /// Waits for the running job, starts the next one, and returns the result. Never completes
    /// while the lane is idle. Cancel safe. A panic in the store resumes here and ends the node.
    pub(super) async fn completed(&mut self) -> Option<Input> {
        let Some(State::Busy { task, .. }) = &mut self.state else { return pending().await };
        let Finished { log, result } = match (&mut *task).await.map_err(JoinError::try_into_panic) {
            Ok(done) => done,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down and drops the driver too. Until then, the finished
            // handle must not be polled again.
            Err(Err(_cancelled)) => {
                *task = tokio::spawn(pending());
                return pending().await;
            }
        };
        self.state = Some(State::Idle(log));
        self.start();
        result
    }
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
