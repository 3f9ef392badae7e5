//! Removes the snapshots that a new one has made obsolete.
//!
//! A file system frees all blocks of a removed file at once. For a file of several GiB, the log's
//! syncs then wait for hundreds of milliseconds. A large snapshot is therefore kept open while its
//! name is removed, and is then truncated in small steps.
//!
//! Truncation would also take the content from a reader, such as a state machine that is still
//! restoring the snapshot. A snapshot with a reader is therefore only removed.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use skiff_core::Index;
use skiff_storage::StoreError;

use super::name::{Name, names};
use crate::{
    directory::Directory,
    disk::{Disk, DiskFile, remove_obsolete},
    platform,
};

/// Snapshots to retain: the newest, and its predecessor in case the newest proves corrupt.
const RETAINED: usize = 2;
/// A snapshot above this size is freed in steps.
const LARGE_BYTES: u64 = 16 << 20;

/// Knows the readers of a directory's snapshots. Clones share that knowledge.
#[derive(Clone, Debug, Default)]
pub(super) struct Retention {
    readers: Arc<Mutex<Vec<Weak<Name>>>>,
}

/// Protects the content of a snapshot until it is dropped.
pub(super) struct ReadGuard {
    _name: Arc<Name>,
}

impl Retention {
    /// Must precede the opening of the file. A removal then either sees the guard, or has already
    /// removed the name.
    pub(super) fn protect(&self, name: Name) -> ReadGuard {
        let name = Arc::new(name);
        let mut readers = self.readers();
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::downgrade(&name));
        ReadGuard { _name: name }
    }

    /// Removes all but the newest snapshots and the bootstrap snapshot, on a best-effort basis.
    /// `published` is always kept, because newer snapshots may be left over from another cluster.
    ///
    /// Its `size` stands for that of the old snapshots, so that small ones need not be opened.
    pub(super) fn remove_old<D: Disk>(&self, directory: &Directory<D>, published: Name, size: u64) {
        let disk = directory.disk();
        let names = names(disk).unwrap_or_default();
        let old = names.into_iter().filter(|name| name.index > Index(1)).rev().skip(RETAINED);
        for name in old.filter(|name| *name != published) {
            let large = if size > LARGE_BYTES { disk.open(&name.file()).ok() } else { None };
            let is_removed = remove_obsolete(disk, &name.file()).is_ok();
            if let Some(file) = large
                && is_removed
                && !self.has_reader(name)
            {
                free(directory, file);
            }
        }
    }

    fn has_reader(&self, name: Name) -> bool {
        self.readers().iter().filter_map(Weak::upgrade).any(|read| *read == name)
    }

    fn readers(&self) -> MutexGuard<'_, Vec<Weak<Name>>> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Frees a removed file in steps where possible. Otherwise, dropping the file frees it at once.
fn free<D: Disk>(directory: &Directory<D>, file: D::File) {
    let disk = directory.disk();
    // On a nearly full volume, the log needs the space more than it needs short syncs.
    let Ok(Some(space)) = disk.space() else { return };
    if space.free < file.size().unwrap_or(u64::MAX) {
        return;
    }
    // Without this sync, a power cut could bring back the name with a truncated file.
    match disk.sync_dir() {
        Ok(()) => file.free_gradually(),
        // A group opens its directory for each sync. If it cannot, no sync has failed.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || platform::is_too_many_files(&error) => {}
        Err(error) => {
            let _fails_the_next_write =
                directory.failed(StoreError::io("sync", disk.path(""), error));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn a_nearly_full_volume_gets_the_space_without_waiting_for_a_sync() {
        for (capacity, syncs) in [(999, 0), (1_000, 1)] {
            let disk = SimDisk::new();
            let directory = Directory::lock(disk.clone()).unwrap();
            let file = disk.create("obsolete").unwrap();
            file.write_at(&[7; 1_000], 0).unwrap();
            disk.remove("obsolete").unwrap();
            disk.limit(Some(capacity));
            free(&directory, file);
            assert_eq!(disk.counts().dir_syncs, syncs, "with {capacity} bytes");
        }
    }
}
