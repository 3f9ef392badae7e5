//! The owner and the use of a directory, and the properties of its file system.

use std::{
    io,
    path::{self, Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::Context;
use skiff_wal::{
    backup::Backup,
    disk::{Disk, files::FileDisk},
    inspect::inspect,
};

use crate::{error::Failure, output, platform};

const TMPFS: &str = "tmpfs";
const RAMFS: &str = "ramfs";

/// When dropped, gives root's files in a data directory to the directory's owner, so that the
/// service can still open them after a command was run with `sudo`. Foreign files stay as they are.
pub(crate) struct KeepOwner {
    dir: PathBuf,
    since: SystemTime,
}

impl KeepOwner {
    pub(crate) fn of(dir: &Path) -> Self {
        // File times are coarse.
        Self { dir: dir.to_owned(), since: SystemTime::now() - Duration::from_secs(2) }
    }
}

impl Drop for KeepOwner {
    fn drop(&mut self) {
        let foreign = || Ok(inspect(&self.dir).map_err(io::Error::other)?.strangers().to_vec());
        if let Err(error) = platform::give_files_to_owner(&self.dir, self.since, foreign) {
            let dir = self.dir.display();
            output::note(format_args!(
                "cannot give the files in {dir} to its owner: {error}; use `chown`"
            ));
        }
    }
}

/// Refuses a path that cannot become a data directory.
pub(crate) fn check_directory(dir: &Path) -> Result<(), Failure> {
    let existing = dir.ancestors().find(|path| path.exists());
    if let Some(file) = existing.filter(|path| !path.is_dir()) {
        let dir = dir.display();
        let file = file.display();
        return Err(Failure::failed(format!(
            "cannot use {dir} as a data directory: {file} is not a directory; choose another path"
        )));
    }
    Ok(())
}

/// Whether `dir` belongs to a node or to a host of groups, which need not be running.
pub(crate) fn is_data_directory(dir: &Path) -> bool {
    // A running node may have lost that file.
    dir.join("IDENTITY").is_file() || platform::lock_holder(dir).is_some()
}

/// Refuses an output name that Windows does not treat as a file: a device such as `NUL`, or a name
/// with a colon, which NTFS takes for a hidden stream of another file.
pub(crate) fn check_output_name(file: &Path) -> Result<(), Failure> {
    if !cfg!(windows) {
        return Ok(());
    }
    // The reserved names differ between versions of Windows. The system resolves each of them to a
    // path without a file name, such as `\\.\NUL`.
    let problem = match path::absolute(file)?.file_name() {
        None => "this path names a device, a drive or a share",
        Some(name) if name.to_string_lossy().contains(':') => "a file name cannot contain a colon",
        Some(_) => return Ok(()),
    };
    Err(Failure::failed(format!(
        "cannot write {}: on Windows, {problem}; choose another name, or `-` for stdout",
        file.display()
    )))
}

/// Refuses to replace a file in or below a data directory, unless the file is a backup. A state
/// machine chooses the names of its own files, so a name does not show whether a node needs it.
pub(crate) fn check_replaceable(file: &Path) -> Result<(), Failure> {
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    // A rename follows the links in the directory's path, but not a link that it replaces.
    let parent = directory_of(file)?.canonicalize()?;
    let Some(dir) = parent.ancestors().find(|dir| is_data_directory(dir)) else { return Ok(()) };
    // A node's snapshot has the same format, but no cluster name.
    if file.is_file() && Backup::open(file).is_ok_and(|found| found.cluster().is_some()) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "cannot replace {}: it is in the data directory {}, and may be one of the node's own \
         files; choose a path outside that directory",
        file.display(),
        dir.display()
    )))
}

pub(crate) fn directory_of(file: &Path) -> io::Result<PathBuf> {
    Ok(path::absolute(file)?.with_file_name(""))
}

/// The warning for a complete file in a directory that cannot be synced.
pub(crate) fn unsynced_warning(file: &Path) -> String {
    format!(
        "{} is complete, but its file system cannot sync a directory, so a crash could still lose \
         its name; check that the file exists after a crash",
        file.display()
    )
}

/// The type of the file system that holds `dir` or its nearest existing ancestor.
pub(crate) fn kind(dir: &Path) -> Result<String, Failure> {
    let dir = path::absolute(dir)?;
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(&dir);
    let context = || format!("cannot determine the file system of {}", existing.display());
    Ok(platform::file_system(existing).with_context(context)?)
}

/// Returns a disk-backed directory and its file system type: `requested` if given, otherwise the
/// system's temporary directory or, if that is in memory, the current directory.
pub(crate) fn durable_dir(requested: Option<&Path>) -> Result<(PathBuf, String), Failure> {
    let candidates = match requested {
        Some(requested) => vec![requested.to_owned()],
        None => vec![std::env::temp_dir(), std::env::current_dir()?],
    };
    let mut rejected = Vec::new();
    for dir in candidates {
        let kind = kind(&dir)?;
        if kind != TMPFS && kind != RAMFS {
            return Ok((dir, kind));
        }
        rejected.push(format!("{} is on {kind}", dir.display()));
    }
    Err(Failure::failed(format!(
        "{}, which is in memory, so writes are not durable and measurements are meaningless; use \
         --dir to choose a directory on a disk",
        rejected.join(", and ")
    )))
}

/// Whether `dir` has somewhat more free space than a node reserves. Returns `true` if the free
/// space is unknown, which leaves the decision to the node.
pub(crate) fn has_free_space(dir: &Path) -> bool {
    const RESERVE: u64 = 128 << 20;
    let space = FileDisk::new(dir).space().ok().flatten();
    space.is_none_or(|space| space.free >= RESERVE.min(space.total / 16))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn tmpfs_directory_is_detected_and_rejected() {
        let memory = Path::new("/dev/shm");
        if !memory.exists() || kind(memory).unwrap() != TMPFS {
            return;
        }
        let rejected = durable_dir(Some(memory)).unwrap_err();
        assert!(rejected.to_string().contains("/dev/shm is on tmpfs"), "{rejected}");
        // A subdirectory that does not exist yet is also rejected.
        assert!(durable_dir(Some(&memory.join("not/there"))).is_err());
    }

    #[test]
    fn unknown_file_system_is_shown_by_its_magic_number() {
        assert!(kind(Path::new("/proc")).unwrap().starts_with("file system 0x"));
    }
}
