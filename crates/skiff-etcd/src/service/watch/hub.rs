//! Wakes the streams that a write concerns.
//!
//! If every watch examined every change, the cost of a write would grow with the number of watches.
//! The hub instead looks up each new change once, in an index of the watched ranges. It queues no
//! events: it records only the position of each watch's first new change, and wakes that stream.
//! The stream then reads the events from a `View` of the history.
//!
//! The *history* is the store's list of puts and deletes, called *changes*. The changes of one
//! write share a *revision*, and a *position* counts the changes since the store was created. After
//! an etcd compaction, the store frees the oldest changes, so the history's first position rises.

use std::{
    collections::{BTreeMap, HashMap},
    mem,
    sync::{Arc, Mutex},
};

use slab::Slab;
use tokio::sync::Notify;

use super::{
    blocks::Blocks,
    events::SharedEvents,
    index::{Bounds, Index, WatchId},
};
use crate::{
    Store,
    error::Error,
    key_range::KeyRange,
    lock,
    service::Backend,
    store::{Auth, Change, History},
};

/// The memory for the watches of one node.
const WATCH_BYTES_MAX: usize = 256 << 20;
/// The approximate memory of a watch, besides the copies of its range.
const WATCH_BYTES: usize = 1024;
/// More new changes at once than this probably come from a snapshot.
const RESTORED_CHANGES_MIN: u64 = 65_536;

/// The part of the store that watches read. It shares the store's memory, and never changes.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(super) history: History,
    pub(super) blocks: Arc<Blocks>,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) auth: Arc<Auth>,
    /// The events since the previous view, each encoded only once. Present if they concern several
    /// watches.
    pub(super) events: Option<SharedEvents>,
}

#[derive(Debug, Default)]
pub(crate) struct Hub(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Every watch has been told of its changes in this view.
    view: Arc<View>,
    index: Index,
    /// One for each `Subscription`, by its ID.
    subscribers: Slab<Subscriber>,
    /// The cost of all watches, which `WATCH_BYTES_MAX` bounds.
    bytes: usize,
}

#[derive(Debug, Default)]
struct Subscriber {
    wake: Arc<Notify>,
    ranges: HashMap<i64, Bounds>,
    /// The position of the first change for each watch, since the last [`Subscription::take`].
    changed: BTreeMap<i64, u64>,
}

impl Subscriber {
    fn notify(&mut self, id: i64, position: u64) {
        if self.changed.is_empty() {
            self.wake.notify_one();
        }
        self.changed.entry(id).or_insert(position);
    }
}

const fn cost(Bounds { key, end }: &Bounds) -> usize {
    WATCH_BYTES + 4 * (key.len() + end.len())
}

impl Hub {
    /// Advances after each applied batch and each restore, until the node stops.
    pub(crate) async fn follow(&self, backend: &Backend) {
        let mut changes = backend.node.changes();
        while changes.next().await.is_some() {
            if let Ok(store) = backend.local().await {
                self.advance(&store);
            }
        }
    }

    /// Replaces the view with one of `store`, if that is newer, and wakes the watches that the new
    /// changes concern. Both happen under one lock, so a stream never gets a position without a
    /// view that contains it.
    pub(super) fn advance(&self, store: &Store) {
        let State { view, index, subscribers, .. } = &mut *lock(&self.0);
        let history = store.keys().history();
        let from = view.history.end();
        // Several tasks call this, each with its own clone, so `store` can be older than the view.
        // None of these four numbers ever falls. The revision alone would miss a compaction, the
        // freeing of history, and a change to the users or roles.
        let newer = (store.revision(), store.compacted(), history.first(), store.auth().changes());
        if newer <= (view.revision, view.compacted, view.history.first(), view.auth.changes()) {
            return;
        }
        let auth = Arc::clone(store.auth());
        // Every stream must check the permissions of its watches again, even an idle one.
        if auth.changes() != view.auth.changes() {
            subscribers.iter().for_each(|(_, subscriber)| subscriber.wake.notify_one());
        }
        // In a *jump*, the new changes are not all looked up: either some are gone, as after the
        // restore of a snapshot, or the lookup takes so long that it would stall the runtime. Every
        // watch then resumes at `from`, and searches the history for its own changes.
        let has_gap = from < history.first();
        let mut is_jump = has_gap;
        let mut matches = 0_usize;
        if !has_gap && !index.is_empty() {
            // `find` reports a watch once, with the position of its first match.
            let keys = (from..).zip(history.between(from..history.end()).map(Change::key));
            let is_complete = index.find(keys, |WatchId { subscription, id }, position| {
                subscribers[subscription].notify(id, position);
                matches += 1;
            });
            is_jump = !is_complete;
        }
        if is_jump {
            for (_, subscriber) in subscribers {
                let ids: Vec<i64> = subscriber.ranges.keys().copied().collect();
                ids.into_iter().for_each(|id| subscriber.notify(id, from));
            }
        }
        // A single watch would gain nothing from a shared encoding.
        let events = (matches > 1).then(|| SharedEvents::new(history, from));
        let blocks = Arc::clone(&view.blocks);
        if history.first() > view.history.first() {
            blocks.release(history.first());
        }
        // A snapshot may also bring many changes that continue the history without a gap.
        let may_be_restored = has_gap || history.end() - from > RESTORED_CHANGES_MIN;
        let history = history.clone();
        let revision = newer.0;
        let compacted = newer.1;
        let next = View { history, blocks, revision, compacted, auth, events };
        let previous = mem::replace(view, Arc::new(next));
        if may_be_restored {
            // After a snapshot, this is usually the last reference to the old history. Freeing all
            // of that here would stall the runtime, with the hub locked.
            tokio::task::spawn_blocking(|| drop(previous));
        }
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> Subscription {
        let subscriber = Subscriber::default();
        let wake = Arc::clone(&subscriber.wake);
        let id = lock(&self.0).subscribers.insert(subscriber);
        Subscription { hub: Arc::clone(self), id, wake }
    }
}

/// The watches of one stream. Dropping it removes them.
#[derive(Debug)]
pub(crate) struct Subscription {
    hub: Arc<Hub>,
    id: usize,
    wake: Arc<Notify>,
}

impl Subscription {
    /// Adds a watch under an unused ID. It is told of all changes after the returned view.
    pub(crate) fn add(&mut self, id: i64, range: KeyRange<'_>) -> Result<Arc<View>, Error> {
        let bounds = Bounds { key: range.key.into(), end: range.end.into() };
        let state = &mut *lock(&self.hub.0);
        if state.bytes + cost(&bounds) > WATCH_BYTES_MAX {
            return Err(Error::TooManyRequests);
        }
        state.bytes += cost(&bounds);
        state.index.insert(&bounds, WatchId { subscription: self.id, id });
        state.subscribers[self.id].ranges.insert(id, bounds);
        Ok(Arc::clone(&state.view))
    }

    pub(super) fn remove(&mut self, id: i64) {
        let state = &mut *lock(&self.hub.0);
        let subscriber = &mut state.subscribers[self.id];
        subscriber.changed.remove(&id);
        if let Some(bounds) = subscriber.ranges.remove(&id) {
            state.bytes -= cost(&bounds);
            state.index.remove(&bounds, WatchId { subscription: self.id, id });
        }
    }

    /// Waits until [`take`](Self::take) may have something new. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.wake.notified().await;
    }

    /// The current view, and the position of the first new change for each watch that has one.
    pub(crate) fn take(&mut self) -> (Arc<View>, BTreeMap<i64, u64>) {
        let state = &mut *lock(&self.hub.0);
        (Arc::clone(&state.view), mem::take(&mut state.subscribers[self.id].changed))
    }

    /// Waits for a change. Returns a position before it that is not before `seen`.
    pub(crate) async fn next_change(&mut self, seen: u64) -> u64 {
        loop {
            if let Some(position) = self.take().1.into_values().min() {
                return position.max(seen);
            }
            self.changed().await;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let state = &mut *lock(&self.hub.0);
        for (id, bounds) in state.subscribers.remove(self.id).ranges {
            state.bytes -= cost(&bounds);
            state.index.remove(&bounds, WatchId { subscription: self.id, id });
        }
    }
}
