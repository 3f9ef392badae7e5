//! The traits that a storage provider implements.

use std::{fmt, path::PathBuf, sync::Arc};

use skiff_core::{Entry, Index, Membership, Position, Run, Write};

use crate::{
    error::StoreError,
    feed::{FeedStore, MemoryFeed},
    identity::{Identity, Opening, Successor},
    recovered::Recovered,
    snapshot::SnapshotStore,
};

/// A storage provider, called a persistence provider in the 2014 API.
pub trait Persistence: Send + Sync {
    /// Opens a node's store. Further calls fail until all parts of the returned [`Store`] are
    /// dropped.
    ///
    /// An existing identity is checked against `opening`. An empty provider creates a store with
    /// the identity [`Opening::fresh`]. The boot counter is incremented durably before this
    /// returns. May block.
    ///
    /// With [`OnLostData::Mend`](crate::OnLostData::Mend), a member's store that is too corrupt or
    /// incomplete to load is locked and returned unchanged, with the status
    /// [`Lost`](crate::Standing::Lost). Its log is empty except for a remark that gives the reason,
    /// and can only be [reset](LogStore::begin_anew).
    ///
    /// # Errors
    ///
    /// If the store is in use, corrupt or incomplete, has a newer format, or belongs to another
    /// node or cluster.
    fn open(&self, opening: &Opening) -> Result<Store, StoreError>;
}

impl<P: Persistence + ?Sized> Persistence for Arc<P> {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        (**self).open(opening)
    }
}

/// An open store: all persistent state of one node.
pub struct Store {
    /// The owner's identity, with the current boot counter.
    pub identity: Identity,
    /// The log, with term and vote.
    pub log: Box<dyn LogStore>,
    /// The snapshots.
    pub snapshots: Arc<dyn SnapshotStore>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The durable term, vote and log entries of one node (`saveMeta` and `loadMeta` in the 2014 API).
///
/// A store that wraps another must also forward the methods that have defaults, or it loses repair,
/// the feed's history and the checks after a recovery: `write_run`, `feed`, `mend`, `end_with`,
/// `begin_anew`, `successor`, `set_successor`, `former_members`, `stopped_at` and `set_stopped_at`.
pub trait LogStore: Send {
    /// Returns a summary of the log. Called before any other method, and again after
    /// [`mend`](Self::mend). May block.
    ///
    /// # Errors
    ///
    /// If acknowledged data is corrupt or missing and cannot be reported as repairable
    /// [`holes`](Recovered::holes). Such data must never be omitted silently.
    #[doc(alias = "loadMeta")]
    fn load(&mut self) -> Result<Recovered, StoreError>;

    /// Makes `write` durable. Its steps, in order: if `begin_after` is given, everything is dropped
    /// and the log begins after it; the entries up to `compact_to` are compacted; the entries from
    /// `truncate_from` on are dropped; each entry is appended; term and vote are replaced together.
    ///
    /// - A write is confirmed by returning [`Written::Done`] or by calling `done` with `Ok`.
    /// - After a crash, [`load`](Self::load) returns every confirmed write, followed by a prefix,
    ///   possibly empty, of the unconfirmed steps. Making each write atomic satisfies this.
    /// - `load` never returns a term below that of the log's last position. If a prefix leaves
    ///   such a term, the store returns the term of the last position, with no vote.
    /// - The store must accept a write while earlier ones are outstanding, and confirm them in
    ///   order. A node normally has one outstanding and batches what arrives meanwhile.
    /// - A write that fails with a [recoverable](StoreError::is_recoverable) error has no effect,
    ///   and the writes queued behind it fail too. Any other failure of the medium is final.
    ///
    /// For example, suppose that the log ends with entries 8 and 9 of term 2. One write truncates
    /// the log from index 8, appends a new entry 8 of term 3, and stores term 3. After a crash, the
    /// log may be unchanged, end at entry 7, or end with the new entry 8. The log must never hold
    /// the new entry 8 followed by the old entry 9. If the new entry 8 survives while the stored
    /// term is still 2, `load` returns term 3 and no vote.
    ///
    /// Never blocks on a disk: a store that needs one returns [`Written::Later`] and calls `done`
    /// from its own thread.
    ///
    /// # Errors
    ///
    /// [`StoreError::Misuse`] if the write does not continue the log contiguously, or a storage
    /// error. `done` is not called if this method returns an error.
    #[doc(alias = "saveMeta")]
    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError>;

    /// Like [`write`](Self::write), with `entries` after those of `write`. The default copies them
    /// into `write`; a store can keep the shared run instead.
    ///
    /// # Errors
    ///
    /// As for `write`.
    fn write_run(
        &mut self,
        mut write: Write,
        entries: Run,
        done: Done,
    ) -> Result<Written, StoreError> {
        write.entries.extend_from_slice(&entries);
        self.write(write, done)
    }

    /// Returns a handle that reads entries concurrently with writes.
    fn reader(&self) -> Arc<dyn LogReader>;

    /// Returns the store for the change feed's history. Called once; it must stay usable after a
    /// [reset](Self::begin_anew), and after this log is dropped.
    ///
    /// The default keeps the history in memory. After a restart, a feed then reports a gap for the
    /// session commands and items up to the checkpoint or snapshot that the node started from.
    /// For example, after a restart from a snapshot at index 100, a consumer at index 90 gets a gap
    /// instead of the item that entry 95 emitted. The history in memory also grows with the log.
    fn feed(&self) -> Arc<dyn FeedStore> {
        Arc::new(MemoryFeed::default())
    }

    /// Repairs the end of a gap. `entries` must follow `prev` and end at the gap's last position.
    /// Allowed only before the first write; call [`load`](Self::load) for the resulting state.
    /// Durable on return. May block.
    ///
    /// A store that never reports [`holes`](Recovered::holes) need not implement this.
    ///
    /// # Errors
    ///
    /// [`StoreError::Misuse`] after the first write or if `entries` are not contiguous, or a
    /// storage error.
    #[doc(alias = "repair")]
    fn mend(&mut self, prev: Position, entries: &[Entry]) -> Result<(), StoreError> {
        let _ = (prev, entries);
        Err(StoreError::Misuse("this store does not support log repair".to_owned()))
    }

    /// Truncates the log at the index of `entry` and appends `entry`. Used when a gap ends with an
    /// uncommitted entry and the cluster committed `entry` instead. Allowed only before the first
    /// write. Durable on return. May block.
    ///
    /// # Errors
    ///
    /// The same as for [`mend`](Self::mend).
    fn end_with(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let _ = entry;
        Err(StoreError::Misuse("this store does not support log repair".to_owned()))
    }

    /// Replaces the identity atomically. Durable on return. May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    #[doc(alias = "set_identity")]
    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError>;

    /// Quarantines the store's data without deleting it, and creates an empty store for `identity`.
    /// Returns the summary of the empty log, with any remarks. Allowed only before the first write.
    /// May block.
    ///
    /// Durable on return. After an earlier crash, the store is either unchanged or belongs to the
    /// new node, in which case the next open completes the reset.
    ///
    /// # Errors
    ///
    /// [`StoreError::Misuse`] after the first write or if the store does not support this, or a
    /// storage error.
    #[doc(alias = "reset")]
    fn begin_anew(&mut self, identity: &Identity) -> Result<Recovered, StoreError> {
        let _ = identity;
        Err(StoreError::Misuse("this store does not support quarantining its data".to_owned()))
    }

    /// The position passed to [`set_stopped_at`](Self::set_stopped_at), only if that happened during
    /// the previous opening of the store. A later run may have applied more. May block.
    fn stopped_at(&self) -> Option<Position> {
        None
    }

    /// Records the last entry that a node has applied before a graceful stop. May block.
    ///
    /// Without this method, a restarted node serves local reads only once it has found a leader.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn set_stopped_at(&mut self, position: Position) -> Result<(), StoreError> {
        let _ = position;
        Ok(())
    }

    /// The last value passed to [`set_successor`](Self::set_successor). May block.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn successor(&self) -> Result<Option<Successor>, StoreError> {
        Ok(None)
    }

    /// Records that the node is superseded. Durable on return. May block.
    ///
    /// Without this method, a superseded node serves after a restart until it meets its successor
    /// again.
    ///
    /// # Errors
    ///
    /// [`StoreError::Misuse`] if the store does not support this, or a storage error.
    fn set_successor(&mut self, successor: Successor) -> Result<(), StoreError> {
        let _ = successor;
        Err(StoreError::Misuse("this store does not implement `set_successor`".to_owned()))
    }

    /// The members of the cluster that this store was restored or recovered from. May block.
    ///
    /// The node uses them to detect a second restore of the same cluster. Only Skiff's own restore
    /// and recovery write this record, so other stores keep the default, `None`.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn former_members(&self) -> Result<Option<Membership>, StoreError> {
        Ok(None)
    }
}

/// Reads durable log entries.
///
/// A reader that wraps another must also forward the methods that have defaults, or the node misses
/// a full disk and lost files: `room`, `check_present`, `corrupt_through`, `reserve` and
/// `missing_data`.
pub trait LogReader: Send + Sync {
    /// Reads consecutive entries in the range `from..to`. Stops before their total [`Entry::size`]
    /// would exceed `bytes_max`, but returns at least one entry. May block.
    ///
    /// # Errors
    ///
    /// [`Compacted`](StoreError::Compacted) if `from` precedes the log,
    /// [`Missing`](StoreError::Missing) if it follows the log, or a storage error. A reader must
    /// never hide an error by skipping entries.
    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError>;

    /// Returns the space available to the log; `None` if it is unknown or unlimited. May block.
    /// Called periodically, concurrently with all other methods.
    #[doc(alias = "free_space")]
    fn room(&self) -> Option<DiskSpace> {
        None
    }

    /// Checks that a restart would still find the store's data. May block. Called about once a
    /// second, concurrently with all other methods.
    ///
    /// # Errors
    ///
    /// [`StoreError::Detached`] if the data was deleted, moved or replaced while the store was
    /// open. The store then refuses writes with the same error until the data is back.
    fn check_present(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Returns the last entry still in the log that the store has found unreadable by itself, for
    /// example while it copied the entry. A restart would lose that entry, so the node takes a
    /// snapshot that covers it, and compacts the log past it. May block. Called about once a
    /// second, concurrently with all other methods.
    fn corrupt_through(&self) -> Option<Index> {
        None
    }

    /// Describes the space that the store has reserved, which [`room`](Self::room) does not report.
    /// Must not block.
    fn reserve(&self) -> StoreReserve {
        StoreReserve::default()
    }

    /// Like [`check_present`](Self::check_present), but never answers from an earlier check, and
    /// tells how much is missing. May block. Called when the node stops, with the log still open.
    fn missing_data(&self) -> Option<MissingData> {
        // A store that cannot tell must still let a program delete its data and then stop the node.
        self.check_present().err().map(MissingData::Directory)
    }
}

/// The state of a store's own [reserve](LogReader::reserve) of disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreReserve {
    /// The store has no reserve.
    #[default]
    Absent,
    /// The store accepts small writes even without free space.
    Intact {
        /// The size of the entries that one such write may have.
        write_bytes: usize,
    },
    /// The store has nearly used up the part for writes, and cannot replace it. Ordinary commands
    /// must stop, however much space is free.
    Draining,
}

/// What a restart would not find, according to [`LogReader::missing_data`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MissingData {
    /// The directory itself was deleted, moved or replaced.
    Directory(StoreError),
    /// The directory is in place, and can take a snapshot, but lacks some files.
    Files(StoreError),
}

impl MissingData {
    /// Describes what is missing.
    #[must_use]
    pub const fn error(&self) -> &StoreError {
        match self {
            Self::Directory(error) | Self::Files(error) => error,
        }
    }
}

/// The disk space used by a log and available to it.
#[doc(alias = "free space")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The log's location, for messages.
    pub path: PathBuf,
    /// The bytes that can still be written, including space preallocated for the log.
    pub free: u64,
    /// The part of `free` that is preallocated for the log and unavailable to other files.
    pub own: u64,
    /// The capacity of the disk in bytes.
    pub total: u64,
    /// The bytes allocated at once when the log grows.
    pub step: u64,
    /// The bytes that the log occupies, including preallocated space.
    pub log: u64,
}

/// Indicates whether a write completed synchronously.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The write is durable. The `done` callback was dropped and will not be called.
    Done,
    /// The write is in flight. Another thread will call `done` with its result.
    Later,
}

/// A callback that runs when a write is durable or has failed.
pub struct Done(Box<dyn FnOnce(Result<(), StoreError>) + Send>);

impl Done {
    /// Creates a callback that passes the result of the write to `then`.
    pub fn new(then: impl FnOnce(Result<(), StoreError>) + Send + 'static) -> Self {
        Self(Box::new(then))
    }

    /// Reports the result of the write.
    pub fn call(self, result: Result<(), StoreError>) {
        (self.0)(result);
    }
}

impl fmt::Debug for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Done")
    }
}
