//! The way to JavaScript: jobs wait here until its thread takes them, all at once.

use std::{
    collections::{HashMap, VecDeque},
    fmt, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
};

use napi::{
    Status,
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode},
};
use serde_json::value::RawValue;
use skiff::{Cursor, MachineError};

use super::job::Job;

/// The most jobs per batch, and entries per job, so that the event loop is not blocked.
const AT_ONCE: usize = 1_000;

/// The most lines of the log that wait for the event loop. Further ones are dropped.
const LOG_LINES_MAX: usize = 1_000;

/// Notifies JavaScript of queued jobs, and keeps its process alive.
pub(crate) type Wake = ThreadsafeFunction<(), (), (), Status, false>;

type CursorSource = Arc<dyn Fn() -> Cursor + Send + Sync>;

pub(crate) struct Link(Mutex<State>);

struct State {
    jobs: VecDeque<Job>,
    /// `None` once JavaScript wants to hear nothing more.
    wake: Option<Wake>,
    /// The recipients of answers: `None` is the state machine, and a ticket a deferred query, a
    /// snapshot in parts or the screen.
    answers: HashMap<Option<u32>, mpsc::Sender<String>>,
    last_ticket: u32,
    /// Whether answers are no longer awaited.
    is_abandoned: bool,
    /// Whether JavaScript has looked for jobs since the last probe.
    has_turned: bool,
    /// The lines of the log among `jobs`, and those that were dropped since the last of them.
    log_lines: usize,
    dropped_lines: u64,
    cursor: Option<CursorSource>,
    /// Why this program cannot read its cluster's data, with the remedy.
    incompatibility: Option<String>,
}

/// An answer that JavaScript has yet to give.
pub(crate) struct Awaited(mpsc::Receiver<String>);

impl Awaited {
    pub(crate) fn wait(self) -> Result<String, MachineError> {
        self.0.recv().map_err(|_| MachineError::new("the JavaScript state machine is closed"))
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    pub(crate) fn new(wake: Wake) -> Self {
        Self(Mutex::new(State {
            jobs: VecDeque::new(),
            wake: Some(wake),
            answers: HashMap::new(),
            last_ticket: 0,
            is_abandoned: false,
            has_turned: true,
            log_lines: 0,
            dropped_lines: 0,
            cursor: None,
            incompatibility: None,
        }))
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

    pub(crate) fn log(&self, line: Box<RawValue>) {
        let mut state = self.state();
        if state.log_lines >= LOG_LINES_MAX {
            state.dropped_lines += 1;
            return;
        }
        state.log_lines += 1;
        let dropped = mem::take(&mut state.dropped_lines);
        drop(state);
        self.put(Job::Log { line, dropped });
    }

    /// The next jobs, as JSON. JavaScript is not woken again until this finds the queue empty.
    pub(crate) fn take(&self) -> Option<String> {
        let mut state = self.state();
        state.has_turned = true;
        let count = state.jobs.len().min(AT_ONCE);
        let jobs: Vec<Job> = state.jobs.drain(..count).collect();
        state.log_lines -= jobs.iter().filter(|job| matches!(job, Job::Log { .. })).count();
        drop(state);
        if jobs.is_empty() {
            return None;
        }
        Some(serde_json::to_string(&jobs).expect("the jobs are plain data"))
    }

    /// Has JavaScript do something for the machine, and waits for its answer.
    pub(crate) fn ask(&self, job: Job) -> Result<String, MachineError> {
        let answer = self.expect(None);
        self.put(job);
        answer.wait()
    }

    pub(crate) fn next_ticket(&self) -> u32 {
        let mut state = self.state();
        state.last_ticket = state.last_ticket.wrapping_add(1);
        state.last_ticket
    }

    pub(crate) fn expect(&self, ticket: Option<u32>) -> Awaited {
        let (sender, answer) = mpsc::channel();
        let mut state = self.state();
        if !state.is_abandoned {
            state.answers.insert(ticket, sender);
        }
        Awaited(answer)
    }

    pub(crate) fn answer(&self, ticket: Option<u32>, text: String) {
        if let Some(answer) = self.state().answers.remove(&ticket) {
            let _gone = answer.send(text);
        }
    }

    /// Fails all present and future waits for an answer.
    pub(crate) fn abandon(&self) {
        let mut state = self.state();
        state.is_abandoned = true;
        state.answers.clear();
    }

    /// Returns whether the event loop has turned since the last probe, and makes it turn again.
    pub(crate) fn probe(&self) -> bool {
        let mut state = self.state();
        let has_turned = mem::take(&mut state.has_turned);
        if has_turned && let Some(wake) = &state.wake {
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
        has_turned
    }

    /// The error for data that needs another program. The node stops with exactly this message,
    /// because the usual remedy for a failed state machine would drop a valid entry.
    pub(crate) fn incompatible(&self, message: String) -> MachineError {
        self.state().incompatibility = Some(message.clone());
        MachineError::new(message)
    }

    pub(crate) fn incompatibility(&self) -> Option<String> {
        self.state().incompatibility.clone()
    }

    pub(crate) fn set_cursor(&self, source: CursorSource) {
        let mut state = self.state();
        // The source refers to this link, and only `close` breaks that cycle.
        if state.wake.is_some() {
            state.cursor = Some(source);
        }
    }

    pub(crate) fn cursor(&self) -> Option<Cursor> {
        let source = self.state().cursor.clone()?;
        Some(source())
    }

    /// Stops delivering jobs, and fails the pending state machine job.
    pub(crate) fn close(&self) {
        self.abandon();
        let mut state = self.state();
        state.jobs.clear();
        let callbacks = (state.wake.take(), state.cursor.take());
        drop(state);
        drop(callbacks);
    }
}
