//! Quarantines a directory's data in place, without deleting it, so a new node can use the
//! directory.
//!
//! IDENTITY is written first, with the new owner and the pending quarantine. That single write
//! transfers the directory to the new node; after an interruption, the next open resumes from it.

use std::io;

use skiff_storage::{Identity, StoreError};

use crate::{
    directory::files,
    disk::Disk,
    format::{
        identity::{self, IdentityFile},
        location::LogId,
    },
};

/// The file name prefix of quarantined files.
pub(crate) const QUARANTINE: &str = "aside-";

/// Assigns the directory to `next`, with the log ID `log`. Keeps a copy of the old IDENTITY.
pub(crate) fn begin<D: Disk>(
    disk: &D,
    next: &Identity,
    log: LogId,
) -> Result<IdentityFile, StoreError> {
    let number = |name: &String| {
        let rest = name.strip_prefix(QUARANTINE)?;
        rest.split_once('-')?.0.parse::<u64>().ok()
    };
    let names = disk.list().map_err(|error| failed(disk, error))?;
    let aside = names.iter().filter_map(number).max().unwrap_or(0) + 1;
    let old = name(aside, identity::NAME);
    // An unreadable IDENTITY cannot be copied. The old file stays until the new one replaces it,
    // because a directory without IDENTITY would look new.
    if let Ok(bytes) = identity::content(disk) {
        identity::replace(disk, &old, &[&bytes])?;
    }
    let identity = Identity { boot: 0, ..next.clone() };
    let stored = IdentityFile { identity, log, synced: 0, aside };
    identity::write(disk, &stored)?;
    Ok(stored)
}

/// Renames Skiff's and the state machine's files. Returns the prefix of the new names.
pub(crate) fn finish<D: Disk>(disk: &D, number: u64) -> Result<String, StoreError> {
    finish_except(disk, number, |_| false)
}

/// Like [`finish`], but leaves the files in place for which `stays` holds.
pub(crate) fn finish_except<D: Disk>(
    disk: &D,
    number: u64,
    stays: impl Fn(&str) -> bool,
) -> Result<String, StoreError> {
    let done = || {
        let mut names = disk.list()?;
        names.sort_unstable();
        names.retain(|name| files::holds_node_data(name) && name != identity::NAME && !stays(name));
        for file in &names {
            disk.rename(file, &name(number, file))?;
        }
        // The renames must be durable before IDENTITY stops recording the quarantine. Otherwise a
        // power cut could return the old node's files to a directory that the new node uses.
        disk.sync_dir()
    };
    done().map_err(|error| failed(disk, error))?;
    Ok(format!("{QUARANTINE}{number}-"))
}

fn name(number: u64, name: &str) -> String {
    format!("{QUARANTINE}{number}-{name}")
}

fn failed<D: Disk>(disk: &D, error: io::Error) -> StoreError {
    StoreError::io("quarantine the files in", disk.path(""), error)
}
