//! Tells a storage engine when to end a query, or a wait for disk space.
//!
//! The traits of a state machine have no parameter for this, and a type that wraps an engine would
//! not pass one on. The driver therefore sets it for the thread that calls the state machine.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

thread_local! {
    static CURRENT: RefCell<Option<Interrupt>> = const { RefCell::new(None) };
}

/// The conditions that end a call of the state machine. Internal; not a stable API.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    is_stopping: Arc<AtomicBool>,
    deadline: Option<Instant>,
}

/// Restores the previous value also after a panic, because the thread may serve another node next.
struct Restore(Option<Interrupt>);

impl Interrupt {
    /// The interrupt of the call on this thread; `None` unless a node made that call.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Whether the node is stopping, or the caller's deadline has passed.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.is_stopping.load(Relaxed) || self.deadline.is_some_and(|at| at <= Instant::now())
    }

    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// The same interrupt, which is also due at `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self { is_stopping: Arc::clone(&self.is_stopping), deadline: Some(deadline) }
    }

    /// Makes this the [current](Self::current) interrupt while `call` runs.
    pub(crate) fn during<T>(&self, call: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        call()
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}
