//! An open data directory: its lock, its identity and its failure state.
//!
//! The log, the snapshots and the feed's files share one `Directory`, so the lock lasts until the
//! last of them is dropped. They also share its failure state. For example, a failed sync of a
//! snapshot *poisons* the directory, and the log then rejects every write until it is reopened.

pub(crate) mod file_watch;
pub(crate) mod files;
pub(crate) mod former_members;
pub(crate) mod monitor;
pub(crate) mod quarantine;
pub(crate) mod start_space;
pub(crate) mod stopped;
pub(crate) mod successor;

use std::{
    fmt,
    panic::RefUnwindSafe,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use skiff_storage::{Identity, Standing, StoreError};

use self::file_watch::FileWatch;
use crate::{
    disk::{Disk, LockError},
    format::{
        identity::{self, IdentityFile},
        synced::SyncedFile,
    },
};

/// A value that keeps an enclosing directory locked for as long as it exists.
type Claim = Arc<dyn Send + Sync + RefUnwindSafe>;

pub(crate) struct Directory<D: Disk> {
    disk: D,
    /// The contents of IDENTITY. Locked during each write, because all writes share a temporary
    /// file.
    stored: Mutex<IdentityFile>,
    /// The number of the last batch that was synced.
    synced: AtomicU64,
    /// `None` until a log is open in the directory.
    synced_file: Mutex<Option<SyncedFile<D>>>,
    watch: Arc<FileWatch<D>>,
    /// The first fatal error, which has poisoned the directory.
    failure: OnceLock<String>,
    _lock: Option<D::Lock>,
    /// For a group's directory, what keeps its host's directory locked.
    _claim: Option<Claim>,
}

impl<D: Disk> Directory<D> {
    /// Locks the directory or reports the holder. The caller then
    /// [sets the identity](Self::cache_identity).
    pub(crate) fn lock(disk: D) -> Result<Self, StoreError> {
        let lock = disk.lock().map_err(|error| match error {
            LockError::Held(holder) => StoreError::Locked { path: disk.path(""), holder },
            LockError::Io(error) => StoreError::io("open", disk.path(""), error),
        })?;
        Ok(Self::new(disk, Some(lock), None))
    }

    /// A directory inside a locked one. It keeps no file open.
    pub(crate) fn within(disk: D, claim: Claim) -> Self {
        Self::new(disk, None, Some(claim))
    }

    fn new(disk: D, lock: Option<D::Lock>, claim: Option<Claim>) -> Self {
        let (stored, synced, synced_file, failure) = Default::default();
        let watch = Arc::new(FileWatch::new(disk.clone()));
        Self { disk, stored, synced, synced_file, watch, failure, _lock: lock, _claim: claim }
    }

    /// Updates the in-memory state to `stored`, the current contents of IDENTITY.
    pub(crate) fn cache_identity(&self, stored: IdentityFile) {
        self.set_synced(stored.synced);
        self.watch.set_member(stored.identity.standing == Standing::Member);
        *self.stored.lock().unwrap_or_else(PoisonError::into_inner) = stored;
    }

    pub(crate) const fn disk(&self) -> &D {
        &self.disk
    }

    /// Fails if the store is poisoned. After a failure to persist data, the state on disk is
    /// unknown, and a later sync could falsely report success.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match self.failure.get() {
            Some(reason) => Err(StoreError::Poisoned { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Like [`check`](Self::check), and also fails while files are known to be missing.
    pub(crate) fn check_writable(&self) -> Result<(), StoreError> {
        self.check().and_then(|()| self.watch.check())
    }

    pub(crate) const fn watch(&self) -> &Arc<FileWatch<D>> {
        &self.watch
    }

    pub(crate) fn set_synced_file(&self, file: SyncedFile<D>) {
        *self.synced_file.lock().unwrap_or_else(PoisonError::into_inner) = Some(file);
    }

    /// Records the last synced batch in SYNCED. Returns whether anything was written.
    pub(crate) fn record_synced(&self) -> Result<bool, StoreError> {
        self.check()?;
        let mut file = self.synced_file.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = file.as_mut() else { return Ok(false) };
        let batch = self.synced.load(Ordering::Acquire);
        file.record(&self.disk, batch).map_err(|error| self.failed(error))
    }

    /// Records an error and poisons the store unless the error is recoverable.
    pub(crate) fn failed(&self, error: StoreError) -> StoreError {
        let error = self.watch.explain(error);
        if !error.is_recoverable() {
            self.poison(&error.to_string());
        }
        error
    }

    /// Makes every later `check` fail. Only the first reason is kept and logged.
    pub(crate) fn poison(&self, reason: &str) {
        self.failure.get_or_init(|| {
            tracing::error!(dir = %self.disk.path("").display(), reason, "the store has failed");
            reason.to_owned()
        });
    }

    /// Notes in memory that `batch` is synced. The sync must be complete, because SYNCED and
    /// IDENTITY copy the number, and recovery reports data loss if the log ends before that batch.
    pub(crate) fn set_synced(&self, batch: u64) {
        self.synced.store(batch, Ordering::Release);
    }

    /// Returns the contents of IDENTITY, updated with the last synced batch.
    pub(crate) fn stored(&self) -> IdentityFile {
        let stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner).clone();
        IdentityFile { synced: self.synced.load(Ordering::Acquire), ..stored }
    }

    /// Records the last synced batch in IDENTITY.
    pub(crate) fn mark_synced(&self) -> Result<(), StoreError> {
        let identity = self.stored.lock().unwrap_or_else(PoisonError::into_inner).identity.clone();
        self.identify(&identity)
    }

    /// Replaces the identity durably. The boot counter never decreases.
    pub(crate) fn identify(&self, identity: &Identity) -> Result<(), StoreError> {
        self.check()?;
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let boot = identity.boot.max(stored.identity.boot);
        let identity = Identity { boot, ..identity.clone() };
        let synced = self.synced.load(Ordering::Acquire);
        let new = IdentityFile { identity, log: stored.log, synced, aside: 0 };
        identity::write(&self.disk, &new).map_err(|error| self.failed(error))?;
        self.watch.set_member(new.identity.standing == Standing::Member);
        *stored = new;
        Ok(())
    }
}

impl<D: Disk> fmt::Debug for Directory<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Directory");
        out.field("path", &self.disk.path("")).field("failure", &self.failure);
        out.finish_non_exhaustive()
    }
}
