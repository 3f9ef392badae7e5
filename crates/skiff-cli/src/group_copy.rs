//! Lets the commands for a node's data directory work on one group of a host.
//!
//! The groups of a host share one journal, but `skiff log`, `backup` and `recover` read the layout
//! of a single node. A `GroupCopy` extracts one group into a temporary directory with that layout,
//! and the command runs on the copy.
//!
//! For example, `skiff recover DIR --group 7` recovers the copy, and then imports the result into
//! the host's journal. The other commands only read the copy.

use std::path::{Path, PathBuf};

use skiff::{disk::journal::Inspection, storage::Standing};
use skiff_wal::journal::Journal;
use tempfile::TempDir;

use crate::{error::Failure, output, platform};

/// A temporary data directory with the data of one group.
pub(crate) struct GroupCopy {
    pub(crate) dir: TempDir,
    /// Whether the log may lack acknowledged writes.
    pub(crate) is_partial: bool,
    host: Inspection,
}

impl GroupCopy {
    pub(crate) fn of(dir: &Path, group: u64) -> Result<Self, Failure> {
        let usage = |text| Failure::usage(format!("{} {text}", dir.display()));
        require_stopped(dir)?;
        let host = Inspection::of(dir).map_err(Failure::store)?;
        let host =
            host.ok_or_else(|| usage("is not the directory of a host; omit --group".into()))?;
        let Some(stored) = host.groups().into_iter().find(|it| it.group == group) else {
            return Err(usage(format!(
                "holds no group {group}; `skiff log verify {} --json` lists its groups",
                output::quoted(dir)
            )));
        };
        let is_lost = stored.standing == Standing::Lost;
        if is_lost {
            for remark in host.remarks() {
                output::note(output::escaped(&remark.to_string()));
            }
            let mut files = dir.join("journal").read_dir()?.flatten();
            if files.any(|it| it.file_name().to_string_lossy().starts_with("aside-")) {
                output::note(format_args!(
                    "warning: the quarantined files {}/journal/aside-* may hold more writes of \
                     group {group}; see \"Save a last replica\" in docs/hosts.md",
                    dir.display()
                ));
            }
        }
        let copy =
            platform::private_directory(&format!("skiff-copy-of-group-{group}-")).tempdir()?;
        let gap = host.extract(group, copy.path()).map_err(Failure::store)?;
        if let Some(gap) = &gap {
            output::note(format_args!(
                "entry {} of group {group} is corrupt, so the copy ends before it and counts as stale",
                gap.first
            ));
        }
        // No lock is held, so a host that started meanwhile may have changed the files during the
        // copy.
        require_stopped(dir)?;
        Ok(Self { dir: copy, is_partial: is_lost || gap.is_some(), host })
    }

    /// Opens the host's journal for writing. Files of another user would lock the host out.
    pub(crate) fn open_journal(&self, dir: &Path) -> Result<Journal, Failure> {
        #[cfg(unix)]
        {
            use std::os::unix::fs::MetadataExt;
            // This process created the temporary directory, so its owner is the current user.
            let owner = dir.join("journal").metadata()?.uid();
            if owner != self.dir.path().metadata()?.uid() {
                let dir = dir.display();
                return Err(Failure::failed(format!(
                    "{dir} belongs to user {owner}; run this command as that user"
                )));
            }
        }
        Journal::open(dir, &self.host.opening()).map_err(Failure::store)
    }
}

/// The directory with the snapshots and the state machine's files of a host's group.
pub(crate) fn group_dir(host: &Path, group: u64) -> PathBuf {
    host.join("groups").join(group.to_string())
}

fn require_stopped(dir: &Path) -> Result<(), Failure> {
    let Some(pid) = platform::lock_holder(dir) else { return Ok(()) };
    Err(Failure::failed(format!("{} is in use by process {pid}: stop it first", dir.display())))
}
