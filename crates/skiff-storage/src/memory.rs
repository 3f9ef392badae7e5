//! A store that keeps everything in memory.

mod snapshots;

use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use skiff_core::{Entry, HardState, Index, Position, Run, RunQueue, Write};

use self::snapshots::{MemorySnapshots, Snapshots};
use crate::{
    error::{LockHolder, StoreError},
    feed::{FeedStore, MemoryFeed},
    identity::{Identity, Opening, Successor},
    recovered::Recovered,
    span::Span,
    store::{Done, LogReader, LogStore, Persistence, Store, Written},
};

/// Stores one node's data in memory for the lifetime of this value.
///
/// Dropping the store and opening it again acts as a restart: the data is kept and the boot counter
/// is incremented. A new `MemoryPersistence` yields a new node. Nothing outlives the process.
#[derive(Default)]
pub struct MemoryPersistence {
    node: Arc<Node>,
}

impl MemoryPersistence {
    /// Creates an empty provider.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl fmt::Debug for MemoryPersistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = lock(&self.node.identity).clone();
        f.debug_struct("MemoryPersistence").field("identity", &identity).finish_non_exhaustive()
    }
}

impl Persistence for MemoryPersistence {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let held = Arc::new(Held::of(&self.node)?);
        let identity = {
            let mut kept = lock(&self.node.identity);
            let identity = match kept.as_ref() {
                Some(removed) if opening.rejoin && removed.standing.is_out() => {
                    let fresh_name = opening.reopen(removed)?.name;
                    self.node.forget();
                    Opening { fresh_name, ..opening.clone() }.fresh()
                }
                Some(identity) => opening.reopen(identity)?,
                None => opening.fresh(),
            };
            kept.insert(identity).clone()
        };
        let log = Box::new(MemoryLog(Arc::clone(&held)));
        Ok(Store { identity, log, snapshots: Arc::new(MemorySnapshots(held)) })
    }
}

/// A node's data. It outlives each opened store, which is how it survives a restart.
#[derive(Default)]
struct Node {
    is_open: AtomicBool,
    identity: Mutex<Option<Identity>>,
    successor: Mutex<Option<Successor>>,
    log: RwLock<Log>,
    snapshots: Mutex<Snapshots>,
    feed: Arc<MemoryFeed>,
}

impl Node {
    /// Drops everything except the identity. A store in memory has no place for quarantined data.
    fn forget(&self) {
        *self.log.write().unwrap_or_else(PoisonError::into_inner) = Log::default();
        *lock(&self.snapshots) = Snapshots::default();
        *lock(&self.successor) = None;
        self.feed.segments().clear();
    }
}

#[derive(Default)]
struct Log {
    hard_state: HardState,
    base: Position,
    last: Index,
    entries: RunQueue,
}

impl Log {
    fn span(&self) -> Span {
        Span { base: self.base.index, last: self.last }
    }

    fn write(&mut self, write: Write, run: Run) -> Result<(), StoreError> {
        // The whole write is validated before the first change, so an invalid write has no effect.
        self.last = self.span().after(&write)?.after_run(&run)?.last;
        if let Some(base) = write.begin_after {
            self.base = base;
            self.entries = RunQueue::default();
        }
        if let Some(base) = write.compact_to {
            self.entries.discard(base.index, 0);
            self.base = base;
        }
        if let Some(from) = write.truncate_from {
            self.entries.truncate(from);
        }
        self.entries.push_run(write.entries.into());
        self.entries.push_run(run);
        self.hard_state = write.hard_state;
        Ok(())
    }

    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        self.span().check(from)?;
        let mut read = Vec::new();
        let mut bytes = 0_usize;
        let wanted = to.0.saturating_sub(from.0).max(1);
        for entry in self.entries.iter_from(from).take(clamp(wanted)) {
            bytes = bytes.saturating_add(entry.size());
            if bytes > bytes_max && !read.is_empty() {
                break;
            }
            read.push(entry.clone());
        }
        Ok(read)
    }
}

/// The exclusive lock on a node's data. The log, the snapshot store and unfinished snapshots share
/// it, so the store can be opened again only once all of them are dropped.
struct Held(Arc<Node>);

impl Held {
    fn of(node: &Arc<Node>) -> Result<Self, StoreError> {
        if node.is_open.swap(true, Ordering::AcqRel) {
            let holder = LockHolder::Other("another node in this process".to_owned());
            return Err(StoreError::Locked { path: PathBuf::from("the in-memory store"), holder });
        }
        Ok(Self(Arc::clone(node)))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.is_open.store(false, Ordering::Release);
    }
}

struct MemoryLog(Arc<Held>);

impl LogStore for MemoryLog {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        let log = self.0.0.log.read().unwrap_or_else(PoisonError::into_inner);
        let mut recovered = Recovered { hard_state: log.hard_state, ..Recovered::default() };
        recovered.begin_after(log.base);
        log.entries.iter_from(Index::ZERO).for_each(|entry| recovered.append(entry));
        Ok(recovered)
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.write_run(write, Run::default(), done)
    }

    fn write_run(&mut self, write: Write, entries: Run, _: Done) -> Result<Written, StoreError> {
        self.0.0.log.write().unwrap_or_else(PoisonError::into_inner).write(write, entries)?;
        Ok(Written::Done)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(MemoryReader(Arc::clone(&self.0.0)))
    }

    fn feed(&self) -> Arc<dyn FeedStore> {
        Arc::clone(&self.0.0.feed) as _
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        *lock(&self.0.0.identity) = Some(identity.clone());
        Ok(())
    }

    fn begin_anew(&mut self, identity: &Identity) -> Result<Recovered, StoreError> {
        self.0.0.forget();
        self.identify(identity)?;
        self.load()
    }

    fn successor(&self) -> Result<Option<Successor>, StoreError> {
        Ok(*lock(&self.0.0.successor))
    }

    fn set_successor(&mut self, successor: Successor) -> Result<(), StoreError> {
        *lock(&self.0.0.successor) = Some(successor);
        Ok(())
    }
}

struct MemoryReader(Arc<Node>);

impl LogReader for MemoryReader {
    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        let log = self.0.log.read().unwrap_or_else(PoisonError::into_inner);
        log.read(from, to, bytes_max)
    }
}

/// Ignores poisoning. A panic cannot leave the data half changed, because each change is a single
/// assignment or was validated before it began.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn clamp(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
