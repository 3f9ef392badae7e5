//! Lets reads in while a batch is applied.
//!
//! SQLite's readers see the last commit, whatever the write connection does. But the closure of a
//! node's read may take several views, and ask for their index, so no commit may fall inside it.
//! Nor may it run while the files are replaced, or after the state machine has failed.
//!
//! The gate is therefore open only during a batch or a checkpoint, and not during their commits. A
//! read holds a [`Pass`], for which the next commit and the end of the batch wait. A view that the
//! read returns needs no pass, because its transaction has begun.
//!
//! If the write-ahead log is over 16 MiB and waits to restart, reads also wait for the first second
//! of a batch.

use std::{
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::{Duration, Instant},
};

use crate::file::lock;

#[derive(Debug, Default)]
pub(crate) struct Gate {
    state: Mutex<State>,
    pass_dropped: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// When the current batch or checkpoint began; `None` while the gate is closed.
    opened_at: Option<Instant>,
    passes: usize,
}

impl Gate {
    /// Admits reads while `write` runs.
    pub(crate) fn open_during<T>(&self, write: impl FnOnce() -> T) -> T {
        lock(&self.state).opened_at = Some(Instant::now());
        let _also_after_a_panic = CloseOnDrop(self);
        write()
    }

    /// Runs a commit, or a replacement of the files, while no pass exists.
    pub(crate) fn closed_during<T>(&self, change: impl FnOnce() -> T) -> T {
        let opened_at = self.close();
        let result = change();
        lock(&self.state).opened_at = opened_at;
        result
    }

    /// Returns `None` while the gate is closed.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<Pass> {
        let mut state = lock(&self.state);
        let write_time = state.opened_at?.elapsed();
        state.passes += 1;
        Some(Pass { gate: Arc::clone(self), write_time })
    }

    /// Waits for all passes, and returns the previous `opened_at`.
    fn close(&self) -> Option<Instant> {
        let mut state = lock(&self.state);
        // Closing comes first, or reads that overlap would keep the writer waiting.
        let opened_at = state.opened_at.take();
        while state.passes > 0 {
            state = self.pass_dropped.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        opened_at
    }
}

/// Keeps the last commit current.
pub(crate) struct Pass {
    gate: Arc<Gate>,
    /// How long the batch or checkpoint had run when the pass was issued.
    pub(crate) write_time: Duration,
}

impl Drop for Pass {
    fn drop(&mut self) {
        lock(&self.gate.state).passes -= 1;
        self.gate.pass_dropped.notify_all();
    }
}

struct CloseOnDrop<'a>(&'a Gate);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}
