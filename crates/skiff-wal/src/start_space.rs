//! Keeps space for the next start of a standalone node.
//!
//! A start rewrites `IDENTITY` through a temporary file, and after a crash it copies the last batch.
//! It returns that space before it ends, but cannot begin on a volume that another program has
//! filled. So the directory has one file without data, which such a start deletes and then creates
//! again. A host has a [larger reserve](crate::journal) for the same purpose.

use skiff_storage::StoreError;

use crate::{
    disk::{Disk, DiskFile},
    journal::create_reserve_file,
    location::PAGE,
};

/// The file's name. Internal: it is not part of the API.
pub const NAME: &str = "START-SPACE";
/// The file has this fraction of a segment: 2 MiB by default, which holds a batch with the largest
/// default command.
const SEGMENT_DIVISOR: u64 = 8;

/// Runs `open`, and once more with the kept space if the volume is full.
pub(crate) fn lend<D: Disk, T>(
    disk: &D,
    mut open: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    match open() {
        Err(StoreError::Full { .. }) if disk.remove(NAME).is_ok() => open(),
        opened => opened,
    }
}

/// Keeps the space, or as much of it as the volume has. The node runs without it too.
pub(crate) fn keep<D: Disk>(disk: &D, segment_size: u64) {
    let kept = disk.open(NAME).and_then(|file| file.size()).unwrap_or(0);
    let mut size = segment_size / SEGMENT_DIVISOR;
    if kept >= size {
        return;
    }
    let _absent_or_too_small = disk.remove(NAME);
    // Another program may have taken some of the space while the start used it.
    while size >= PAGE && create_reserve_file(disk, NAME, size).is_err() {
        size /= 2;
    }
}
