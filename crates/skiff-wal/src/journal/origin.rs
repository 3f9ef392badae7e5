//! The file `GROUP`, which names the group that a directory was extracted from.
//!
//! A recovery of the copy needs the number to ask the other hosts for the group's leader.

use std::{fs, io::ErrorKind, path::Path};

use skiff_storage::StoreError;

use crate::{disk::files::FileDisk, format::identity, portable};

pub(crate) const NAME: &str = "GROUP";

pub(super) fn record(dir: &Path, group: u64) -> Result<(), StoreError> {
    identity::replace(&FileDisk::new(dir), NAME, &[group.to_string().as_bytes()])
}

/// The group that `dir` was extracted from; `None` for the directory of a standalone node.
///
/// # Errors
///
/// If the file is unreadable, or holds no number.
pub fn read(dir: &Path) -> Result<Option<u64>, StoreError> {
    let path = dir.join(NAME);
    match fs::read_to_string(&path) {
        Ok(text) => text.trim().parse().map(Some).map_err(|_| {
            StoreError::Other(format!("{} is corrupt: extract the group again", path.display()))
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreError::io("read", path, error)),
    }
}

/// Removes the file from a recovered directory, whose later members may be standalone nodes.
pub fn forget(dir: &Path) {
    let _usually_absent = portable::remove_file(dir.join(NAME));
}
