//! Publishes the state machine's progress to the node's handles.

use std::sync::{
    Mutex, OnceLock,
    atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Acquire, Release, SeqCst},
    },
};

use skiff_replica::{At, ClusterSecret, Index, LogTime, Position, Sessions};
use tokio::sync::Notify;

use crate::{error::Exclusion, feed::history::History, threads::lock};

/// What the state machine's task shares with handles and feeds, which read it without a message to
/// the driver.
#[derive(Debug, Default)]
pub(crate) struct AppliedLog {
    index: AtomicU64,
    visible: AtomicU64,
    quota_usage: AtomicU64,
    is_closed: AtomicBool,
    exclusion: OnceLock<Exclusion>,
    has_diverged: AtomicBool,
    secret: Mutex<Option<ClusterSecret>>,
    changed: Notify,
    pub(crate) history: History,
    /// Whether the state machine emits items.
    pub(crate) emits: bool,
}

impl AppliedLog {
    pub(crate) fn new(emits: bool) -> Self {
        Self { emits, ..Self::default() }
    }

    /// The last index applied. It changes only while the state machine is locked for writing.
    pub(crate) fn index(&self) -> Index {
        Index(self.index.load(SeqCst))
    }

    /// The index of the state that reads see. It is ahead of [`index`](Self::index) once a read has
    /// seen the committed part of the current batch.
    pub(crate) fn visible(&self) -> Index {
        Index(self.visible.load(Acquire))
    }

    pub(crate) fn record_visible(&self, index: Index) {
        self.visible.fetch_max(index.0, Release);
    }

    /// Whether the state is known to be wrong. The state machine itself learns that only after the
    /// batches in flight.
    pub(crate) fn has_diverged(&self) -> bool {
        self.has_diverged.load(Acquire)
    }

    pub(crate) fn record_divergence(&self) {
        self.has_diverged.store(true, Release);
    }

    pub(crate) fn quota_usage(&self) -> u64 {
        self.quota_usage.load(Acquire)
    }

    pub(crate) fn record_usage(&self, bytes: u64) {
        self.quota_usage.store(bytes, Release);
    }

    pub(crate) fn record_index(&self, applied: Index) {
        self.visible.store(applied.0, Release);
        self.index.store(applied.0, SeqCst);
    }

    /// Call it before the history lets a feed deliver the entries that `sessions` reflect.
    pub(crate) fn record_secret(&self, sessions: &Sessions) {
        *lock(&self.secret) = sessions.secret().copied();
    }

    /// The context that the command at `position` was applied with.
    pub(crate) fn context_of(&self, position: Position, time: LogTime) -> At {
        let instance = self.history.bounds().instance;
        At::in_cluster(instance, lock(&self.secret).as_ref(), position, time)
    }

    pub(crate) fn notify(&self) {
        self.changed.notify_waiters();
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.notify();
    }

    /// Ends all waits, because the node has applied its last entry, although it keeps running.
    pub(crate) fn exclude(&self, exclusion: Exclusion) {
        if self.exclusion.set(exclusion).is_ok() {
            self.notify();
        }
    }

    /// Why a wait has ended without a value; `None` if the node has stopped.
    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        self.exclusion.get().copied().filter(|_| !self.is_closed.load(SeqCst))
    }

    /// Waits until `check` returns a value; `None` if the node stops or is
    /// [excluded](Self::exclude) first. Cancel safe.
    pub(crate) async fn wait_for<T>(&self, check: impl Fn(&Self) -> Option<T>) -> Option<T> {
        loop {
            // Subscribe before the check, or a change between the check and the wait would be lost.
            // Likewise, read the flag first, so that the check sees all that preceded the close.
            let changed = self.changed.notified();
            let is_closed = self.is_closed.load(SeqCst) || self.exclusion.get().is_some();
            match check(self) {
                None if !is_closed => changed.await,
                found => return found,
            }
        }
    }

    /// Waits until `index` is applied. Returns `false` if the node stops or is excluded first.
    pub(crate) async fn reached(&self, index: Index) -> bool {
        self.wait_for(|log| (log.index() >= index).then_some(())).await.is_some()
    }
}
