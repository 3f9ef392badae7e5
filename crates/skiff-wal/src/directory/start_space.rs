//! Keeps space for the next start of a standalone node.
//!
//! A start rewrites `IDENTITY` through a temporary file, and after a crash it copies the last
//! batch. It returns that space before it ends, but cannot begin on a volume that another program
//! has filled. So the directory has one file without data, which such a start deletes and then
//! creates again. A host has a [larger reserve](crate::journal) for the same purpose.
//!
//! The file does not cover every case:
//!
//! - A start needs more space if the last write before a crash was larger than the file.
//! - A start that finds the last segment full keeps 16 KiB for a small segment.
//! - A start keeps a smaller file if another program takes some of the space meanwhile, or if the
//!   start must rewrite a file that a power cut has emptied. The next start with enough free space
//!   restores the full size.
//! - A node without space exits instead of waiting if it is quarantining its files to rejoin, or
//!   bootstrapping a cluster with a large initial state. On a copy-on-write file system, it also
//!   exits at its first write as a member, or during a large write.

use std::sync::{Arc, Once};

use skiff_storage::StoreError;

use crate::{
    disk::{Disk, DiskFile},
    format::location::PAGE,
    journal::create_reserve_file,
};

/// The file's name.
pub const NAME: &str = "START-SPACE";
/// The file has this fraction of a segment: 2 MiB by default, which holds a last batch of ordinary
/// commands. A larger batch can be copied only if the volume has further space.
const SEGMENT_DIVISOR: u64 = 8;

/// Runs `open`. If the volume is full, deletes the file to free its space and runs `open` again.
pub(crate) fn lend<D: Disk, T>(
    disk: &D,
    mut open: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    match open() {
        Err(StoreError::Full { .. }) if disk.remove(NAME).is_ok() => open(),
        opened => opened,
    }
}

/// Creates the file again, at most once in a run.
///
/// Opening a log may request the next segment, whose zeros would fill the space that the deleted
/// file has freed. The thread that writes them must therefore call [`keep`](Self::keep) first.
#[derive(Clone)]
pub(crate) struct StartSpace<D> {
    disk: D,
    size: u64,
    kept: Arc<Once>,
}

impl<D: Disk> StartSpace<D> {
    pub(crate) fn new(disk: D, segment_size: u64) -> Self {
        Self { disk, size: segment_size / SEGMENT_DIVISOR, kept: Arc::new(Once::new()) }
    }

    /// Keeps the space, or as much of it as the volume has. The node runs without it too.
    pub(crate) fn keep(&self) {
        self.kept.call_once(|| {
            let mut size = self.size;
            if self.disk.open(NAME).and_then(|file| file.size()).unwrap_or(0) >= size {
                return;
            }
            let _absent_or_too_small = self.disk.remove(NAME);
            // Another program may have taken some of the space while the start used it.
            while size >= PAGE && create_reserve_file(&self.disk, NAME, size).is_err() {
                size /= 2;
            }
        });
    }
}
