//! The type and free space of the file system that holds a directory.

use std::path::{Path, PathBuf};

use anyhow::Context;
use skiff_wal::disk::{Disk, files::FileDisk};

use crate::{error::Failure, platform};

const TMPFS: &str = "tmpfs";
const RAMFS: &str = "ramfs";

/// The kind of file system that this folder, or the nearest one above that exists, is on.
pub(crate) fn kind(folder: &Path) -> Result<String, Failure> {
    let folder = std::path::absolute(folder)?;
    let found = folder.ancestors().find(|folder| folder.exists()).unwrap_or(&folder);
    let context = || format!("cannot determine the file system of {}", found.display());
    Ok(platform::file_system(found).with_context(context)?)
}

/// A folder to put data in that must survive a crash, and its kind: the one asked for, or else the
/// first of the system's temporary folder and the current one that is on a disk.
pub(crate) fn durable_folder(asked: Option<&Path>) -> Result<(PathBuf, String), Failure> {
    let candidates = match asked {
        Some(asked) => vec![asked.to_owned()],
        None => vec![std::env::temp_dir(), std::env::current_dir()?],
    };
    let mut refused = Vec::new();
    for folder in candidates {
        let kind = kind(&folder)?;
        if kind != TMPFS && kind != RAMFS {
            return Ok((folder, kind));
        }
        refused.push(format!("{} is on {kind}", folder.display()));
    }
    Err(Failure::failed(format!(
        "{}, which lives in memory: nothing there is durable, and nothing measured there means \
         anything. Give a folder on a disk with --dir",
        refused.join(", and ")
    )))
}

/// Whether there is room for a node to go on here: somewhat more than it keeps for itself. Where that cannot be told
/// it is left to the node.
pub(crate) fn has_room(folder: &Path) -> bool {
    const RESERVE: u64 = 128 << 20;
    let space = FileDisk::new(folder).space().ok().flatten();
    space.is_none_or(|space| space.free >= RESERVE.min(space.total / 16))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_memory_is_known_and_refused() {
        let memory = Path::new("/dev/shm");
        if !memory.exists() || kind(memory).unwrap() != TMPFS {
            return;
        }
        let refused = durable_folder(Some(memory)).unwrap_err();
        assert!(refused.to_string().contains("/dev/shm is on tmpfs"), "{refused}");
        // Also one below it that is not there yet.
        assert!(durable_folder(Some(&memory.join("not/there"))).is_err());
    }

    #[test]
    fn proc_is_no_disk_known_by_name() {
        assert!(kind(Path::new("/proc")).unwrap().starts_with("file system 0x"));
    }
}
