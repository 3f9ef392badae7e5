//! Gives a verified backup its final name.
//!
//! A name is durable only once its directory is synced, so a new backup is normally deleted if that
//! sync fails. But some network shares can never sync a directory. There the backup is only renamed,
//! with a warning, because the alternative is to have no backup at all.

use std::path::Path;

use skiff_replica::storage::StoreError;
use skiff_wal::{backup::CompleteBackup, portable};
use tracing::warn;

/// Renames `backup` from its temporary path `from` to its target `to`, replacing any file there.
pub(crate) fn publish(backup: CompleteBackup, from: &Path, to: &Path) -> Result<(), StoreError> {
    let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty());
    let dir = parent.unwrap_or_else(|| Path::new("."));
    if can_sync_directory(dir) {
        return backup.place();
    }
    // Dropping `backup` afterwards removes only the temporary name, if that still exists.
    portable::rename(from, to).map_err(|error| StoreError::io("replace", to, error))?;
    warn!(
        target: "skiff::backup",
        ?dir,
        "the backup is complete, but its file system cannot sync a directory, so a crash could \
         still lose its name; check that the file exists after a crash"
    );
    Ok(())
}

/// Whether the file system can sync the directory `dir`.
///
/// A failure of the disk counts as `true`, and is left for the real sync to report.
#[must_use]
pub fn can_sync_directory(dir: &Path) -> bool {
    !portable::sync_directory(dir).is_err_and(|error| portable::is_unsupported(&error))
}
