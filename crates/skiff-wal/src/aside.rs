//! Setting all that a folder holds aside, in the folder itself and never deleted, so that it can be a new
//! node's.
//!
//! First IDENTITY says whose the folder is to be, and that all else in it is to be set aside: by that one
//! write it is the new node's, and whatever comes between, the next opening goes on from there.

use std::io;

use skiff_storage::{Identity, StoreError};

use crate::{
    disk::Disk,
    files,
    identity::{self, Kept},
    place::LogId,
};

/// What the names of files begin with that were set aside.
pub(crate) const ASIDE: &str = "aside-";

/// Makes the folder that of `next`, who is to have the log `log`. What IDENTITY said is kept beside.
pub(crate) fn begin<D: Disk>(disk: &D, next: &Identity, log: LogId) -> Result<Kept, StoreError> {
    let number = |name: &String| {
        let rest = name.strip_prefix(ASIDE)?;
        rest.split_once('-')?.0.parse::<u64>().ok()
    };
    let names = disk.list().map_err(|error| failed(disk, error))?;
    let aside = names.iter().filter_map(number).max().unwrap_or(0) + 1;
    let old = name(aside, identity::NAME);
    // One that cannot be read says nothing that could be kept. It stays until the new one replaces it: a folder
    // without any would be a new one.
    if let Ok(bytes) = identity::content(disk) {
        identity::replace(disk, &old, &[&bytes])?;
    }
    let identity = Identity { boot: 0, ..next.clone() };
    let kept = Kept { identity, log, synced: 0, aside };
    identity::write(disk, &kept)?;
    Ok(kept)
}

/// Renames Skiff's and the state machine's files. Returns what the new names begin with.
pub(crate) fn finish<D: Disk>(disk: &D, number: u64) -> Result<String, StoreError> {
    let done = || {
        let mut names = disk.list()?;
        names.sort_unstable();
        names.retain(|name| files::holds_node_data(name) && name != identity::NAME);
        for held in &names {
            disk.rename(held, &name(number, held))?;
        }
        disk.sync_dir()
    };
    done().map_err(|error| failed(disk, error))?;
    Ok(format!("{ASIDE}{number}-"))
}

fn name(number: u64, name: &str) -> String {
    format!("{ASIDE}{number}-{name}")
}

fn failed<D: Disk>(disk: &D, error: io::Error) -> StoreError {
    StoreError::io("quarantine the files in", disk.path(""), error)
}
