//! Tells a storage engine when to end a query, or a wait for disk space. In return, the engine
//! can report the entry that it is applying.
//!
//! The traits of a state machine have no parameter for this, and a type that wraps an engine would
//! not pass one on. The driver therefore sets it for the thread that calls the state machine.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use skiff_replica::Index;

thread_local! {
    static CURRENT: RefCell<Option<Interrupt>> = const { RefCell::new(None) };
}

/// The conditions that end a call of the state machine.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    node: Arc<Shared>,
    deadline: Option<Instant>,
}

/// The part that all calls of one node share.
#[derive(Debug, Default)]
struct Shared {
    is_stopping: AtomicBool,
    entry: AtomicU64,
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
        self.node.is_stopping.load(Relaxed) || self.deadline.is_some_and(|at| at <= Instant::now())
    }

    /// Records the entry that this thread begins to apply, for the status of its node.
    pub fn report_entry(index: Index) {
        CURRENT.with_borrow(|current| {
            if let Some(current) = current {
                current.node.entry.store(index.0, Relaxed);
            }
        });
    }

    pub(crate) fn reported_entry(&self) -> Index {
        Index(self.node.entry.load(Relaxed))
    }

    pub(crate) fn stop(&self) {
        self.node.is_stopping.store(true, Relaxed);
    }

    /// The same interrupt, which is also due at `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self { node: Arc::clone(&self.node), deadline: Some(deadline) }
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
