//! Directory creation, atomic file replacement and the lock of a tree.
//!
//! Commands on the same tree wait up to 30 s for each other. None changes a holder's `mode` file.
//!
//! A command syncs its changes, and fails if the disk reports an error. It only warns if a
//! directory allows no sync: on some network shares, if the directory is unreadable, or if another
//! program on Windows has it open.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind, Write},
    path::Path,
    sync::Once,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Error, Result, bail};
use skiff_wal::portable;

use super::platform::{keep_owner, private_dir, with_mode};
use crate::{encoding, logging};

pub(super) const CA: &str = "ca.crt";
pub(super) const CERT: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
pub(super) const CRL: &str = "crl.pem";

const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Creates `dir` and its missing ancestors, accessible only to their owner.
pub(super) fn create_dir(dir: &Path) -> Result<()> {
    let created = private_dir().recursive(true).create(dir);
    created.with_context(|| format!("cannot create the directory {}", dir.display()))?;
    // An existing directory is synced too, because an interrupted command may have created it.
    sync_parent(dir).with_context(|| format!("cannot sync the path of {}", dir.display()))
}

/// Makes the path of a new tree durable. A crash that loses an outer directory loses the CA.
pub(super) fn sync_ancestors(root: &Path) -> Result<()> {
    let context = || format!("cannot sync the path of {}", root.display());
    portable::sync_ancestors(root).with_context(context)
}

/// Whether anything is at `path`, including a dangling symbolic link.
pub(super) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Reads a text file, without byte-order marks and with Unix line endings.
pub(super) fn read(path: &Path) -> Result<String> {
    let context = || format!("cannot read {}", path.display());
    let bytes = fs::read(path).with_context(context)?;
    let text = encoding::decode(&bytes).map_err(Error::msg).with_context(context)?;
    // Concatenated files have a mark at the start of each part.
    Ok(text.replace('\u{feff}', "").replace("\r\n", "\n"))
}

/// Atomically and durably gives `path` the contents `text`. The caller holds the tree's lock.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    if read(path).is_ok_and(|current| current == text) {
        return Ok(());
    }
    replace(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    // The name is fixed, so that a rerun removes what an interrupted command left.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let temporary = path.with_file_name(format!(".{name}.new"));
    ignore_missing(portable::remove_file(&temporary))?;
    // Set the mode at creation, so that a key is never readable by others.
    let mode = if name.ends_with(".key") { 0o600 } else { 0o644 };
    let mut file = with_mode(mode).write(true).create_new(true).open(&temporary)?;
    keep_owner(&file, path);
    file.write_all(text.as_bytes())?;
    // Without this sync, a crash could leave the final name on an empty file.
    portable::sync_all(&file)?;
    drop(file);
    portable::rename(&temporary, path)?;
    sync_parent(path)
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    let moved = portable::rename(from, to).and_then(|()| sync_parent(to));
    moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

/// Durably removes a file or a directory, if it exists.
pub(super) fn remove(path: &Path) -> Result<()> {
    let removed =
        if path.is_dir() { portable::remove_dir_all(path) } else { portable::remove_file(path) };
    // Without the sync, a crash could bring back a deleted key.
    let synced = removed.and_then(|()| sync_parent(path));
    ignore_missing(synced).with_context(|| format!("cannot remove {}", path.display()))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Makes the name of `path` durable. Where that is impossible, as on some network shares, the
/// command only warns: stopping could leave a new key beside an old certificate.
fn sync_parent(path: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();

    // The parent of a bare name is the empty path, which cannot be opened.
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or_else(|| Path::new("."));
    let Err(error) = portable::sync_directory(parent) else { return Ok(()) };
    let is_tolerated = portable::may_be_held(&error)
        || portable::is_unsupported(&error)
        || error.kind() == ErrorKind::PermissionDenied;
    if !is_tolerated {
        return Err(error);
    }
    WARNING.call_once(|| {
        logging::warning(format!(
            "cannot sync the directory {}: {error}; a crash could undo all or part of this command, \
             so check the tree with `skiff cert show` after a crash",
            parent.display()
        ));
    });
    Ok(())
}

/// Waits for an exclusive lock, which lasts until the file is closed or the process ends.
pub(super) fn lock(path: &Path) -> Result<File> {
    let context = || format!("cannot lock {}", path.display());
    let file = with_mode(0o644).write(true).create(true).open(path).with_context(context)?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error).with_context(context),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                thread::park_timeout(LOCK_RETRY);
            }
            Err(TryLockError::WouldBlock) => bail!(
                "another `skiff cert` command has held {} for {LOCK_TIMEOUT:?}; try again when it \
                 has ended",
                path.display()
            ),
        }
    }
}
