//! An in-memory disk with deterministic fault injection.
//!
//! The disk keeps two images: the *visible* one, which a running process reads, and the *durable*
//! one, which survives a power failure. A write changes the visible image, and a sync copies the
//! change to the durable one. [`SimDisk::crash`] lets the caller choose which unsynced operations
//! and sectors survive. Nothing depends on randomness or time.

mod content;
mod corruption;
mod faults;
mod file;
mod image;
mod state;
mod unsynced;

use std::{
    fmt, io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use skiff_storage::LockHolder;

use self::state::{DirOp, Pending, State};
pub use self::{
    file::SimFile,
    image::Image,
    state::Counts,
    unsynced::{CrashOutcome, PAGE, SECTOR, Unsynced, UnsyncedCount},
};
use super::{Disk, LockError, Space};

/// A simulated directory. Clones refer to the same directory.
#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

impl SimDisk {
    /// Creates an empty directory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an independent copy with the same unsynced operations and unreadable sectors. The
    /// copy is unlocked and has no scheduled faults.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut state = self.state().clone();
        state.end_process();
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Simulates a power failure. Synced data survives, and `fate` decides the outcome of each
    /// unsynced operation, in order. Open files become invalid, the lock is released and scheduled
    /// faults are cleared.
    pub fn crash(&self, fate: impl FnMut(&Unsynced) -> CrashOutcome) {
        self.crash_destroying_pages(fate, |_, _| None);
    }

    /// Like [`crash`](Self::crash), on a drive without power-loss protection. `destroy` is called
    /// for each [page](PAGE) that an unsynced write touches, counted from the write's first. If it
    /// returns a byte, the whole page is filled with it, including data that was synced earlier.
    pub fn crash_destroying_pages(
        &self,
        mut fate: impl FnMut(&Unsynced) -> CrashOutcome,
        mut destroy: impl FnMut(&Unsynced, usize) -> Option<u8>,
    ) {
        let mut state = self.state();
        for pending in state.pending() {
            let described = pending.describe();
            state.persist_surviving(&pending, &fate(&described));
            if let Pending::WriteOp(file, written) = &pending
                && let Some(content) = state.files.get_mut(file)
            {
                content.destroy_pages(written, |page| destroy(&described, page));
            }
        }
        state.drop_cache();
    }

    /// Like [`crash`](Self::crash), with reordering. `order` receives all unsynced operations and
    /// returns their indexes in the order in which they reach the disk. Omitted operations are
    /// lost.
    pub fn crash_in_order(
        &self,
        order: impl FnOnce(&[Unsynced]) -> Vec<usize>,
        mut fate: impl FnMut(&Unsynced) -> CrashOutcome,
    ) {
        let mut state = self.state();
        let pending = state.pending();
        let described: Vec<Unsynced> = pending.iter().map(Pending::describe).collect();
        for index in order(&described) {
            if let (Some(pending), Some(described)) = (pending.get(index), described.get(index)) {
                state.persist_surviving(pending, &fate(described));
            }
        }
        state.drop_cache();
    }

    /// Simulates killing the process without a power failure. All writes remain visible.
    pub fn kill(&self) {
        self.state().end_process();
    }

    /// Returns the unsynced operations, in order.
    #[must_use]
    pub fn unsynced(&self) -> Vec<Unsynced> {
        self.state().pending().iter().map(Pending::describe).collect()
    }

    /// Counts the unsynced operations in constant time.
    #[must_use]
    pub fn unsynced_count(&self) -> UnsyncedCount {
        self.state().unsynced_count()
    }

    /// Returns the operation counters.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        let unsynced = state.unsynced_count();
        f.debug_struct("SimDisk").field("names", &state.names).field("unsynced", &unsynced).finish()
    }
}

impl Disk for SimDisk {
    type File = SimFile;
    type Lock = SimLock;

    fn lock(&self) -> Result<SimLock, LockError> {
        let mut state = self.state();
        if state.holder.is_some() {
            return Err(LockError::Held(LockHolder::Other("another simulated node".to_owned())));
        }
        state.is_removed = false;
        state.holders += 1;
        state.holder = Some(state.holders);
        Ok(SimLock { disk: self.clone(), holder: state.holders })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().map(|name| name.as_ref().to_owned()).collect())
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let mut state = self.state();
        let (name, file) = state.names.get_key_value(name).ok_or(io::ErrorKind::NotFound)?;
        let name = Arc::clone(name);
        let file = *file;
        Ok(SimFile::open(self, &mut state, name, file))
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        let mut state = self.state();
        state.change_directory()?;
        // An existing file of this name is replaced by a new one. This is equivalent to truncating
        // it, which a crash could also undo.
        let file = state.new_file();
        let name: Arc<str> = name.into();
        let opened = SimFile::open(self, &mut state, Arc::clone(&name), file);
        state.record_dir_op(DirOp::Create { name, file });
        Ok(opened)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.change_directory()?;
        let file = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.record_dir_op(DirOp::Rename { from: from.into(), to: to.into(), file });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.change_directory()?;
        let file = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        state.record_dir_op(DirOp::Remove { name: name.into(), file });
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.state();
        state.change_directory()?;
        state.counts.dir_syncs += 1;
        state.sync_names()
    }

    fn space(&self) -> io::Result<Option<Space>> {
        let state = self.state();
        let used = state.used();
        let space = |limit: u64| Space { free: limit.saturating_sub(used), total: limit.max(used) };
        Ok(state.faults.capacity.map(space))
    }

    fn is_in_place(&self) -> io::Result<bool> {
        Ok(!self.state().is_removed)
    }

    fn is_same_file(&self, name: &str, file: &SimFile) -> io::Result<bool> {
        Ok(self.state().names.get(name) == Some(&file.file))
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("sim").join(name)
    }
}

/// The lock on a [`SimDisk`], released on drop.
#[derive(Debug)]
pub struct SimLock {
    disk: SimDisk,
    holder: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.holder == Some(self.holder) {
            state.holder = None;
        }
    }
}
