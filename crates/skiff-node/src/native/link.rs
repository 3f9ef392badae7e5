//! The way to JavaScript: jobs wait here until its thread takes them, all at once.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
};

use napi::{
    Status,
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode},
};
use skiff::MachineError;

use super::job::Job;

/// The most jobs per batch, and entries per job, so that the event loop is not blocked.
const AT_ONCE: usize = 1_000;

/// Notifies JavaScript of queued jobs, and keeps its process alive.
pub(crate) type Wake = ThreadsafeFunction<(), (), (), Status, false>;

pub(crate) struct Link(Mutex<State>);

struct State {
    jobs: VecDeque<Job>,
    /// `None` once JavaScript wants to hear nothing more.
    wake: Option<Wake>,
    /// Where the answer to the machine's question goes.
    answer: Option<mpsc::Sender<String>>,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    pub(crate) const fn new(wake: Wake) -> Self {
        Self(Mutex::new(State { jobs: VecDeque::new(), wake: Some(wake), answer: None }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts a job behind the others.
    pub(crate) fn put(&self, job: Job) {
        let mut state = self.state();
        let Some(wake) = &state.wake else { return };
        if state.jobs.is_empty() {
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
        if let (Some(Job::Applied { from: begin, to }), Job::Applied { from, to: end }) =
            (state.jobs.back_mut(), &job)
            && *from == *to + 1
            && *end - *begin < AT_ONCE as u64
        {
            *to = *end;
            return;
        }
        state.jobs.push_back(job);
    }

    /// The next jobs, as JSON. JavaScript is not woken again until this finds the queue empty.
    pub(crate) fn take(&self) -> Option<String> {
        let mut state = self.state();
        let count = state.jobs.len().min(AT_ONCE);
        let jobs: Vec<Job> = state.jobs.drain(..count).collect();
        drop(state);
        if jobs.is_empty() {
            return None;
        }
        Some(serde_json::to_string(&jobs).expect("the jobs are plain data"))
    }

    /// Has JavaScript do something for the machine, and waits for its answer.
    pub(crate) fn ask(&self, job: Job) -> Result<String, MachineError> {
        let (sender, answer) = mpsc::channel();
        let mut state = self.state();
        // After `close` no answer can come, so the sender is dropped.
        state.answer = state.wake.is_some().then_some(sender);
        drop(state);
        self.put(job);
        answer.recv().map_err(|_| MachineError::new("the JavaScript state machine is closed"))
    }

    /// Delivers the result of the pending state machine job.
    pub(crate) fn answer(&self, text: String) {
        if let Some(answer) = self.state().answer.take() {
            let _gone = answer.send(text);
        }
    }

    /// Stops delivering jobs, and fails the pending state machine job.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.answer = None;
        state.jobs.clear();
        let wake = state.wake.take();
        drop(state);
        drop(wake);
    }
}
