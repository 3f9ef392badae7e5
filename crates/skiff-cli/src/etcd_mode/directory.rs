//! Takes a data directory over from etcd, and keeps etcd from starting in it afterwards.
//!
//! # The problem
//!
//! etcd's tools work on the data directory: a restore writes `member/`, and the operator then starts
//! the usual command. Each program ignores the other's files, so either could serve an empty or
//! outdated store without any error. And a move that fails must leave etcd able to start.
//!
//! # The design
//!
//! A directory belongs to etcd while `member/snap` is a directory; `etcd_layout` has the names. Only
//! when the members have agreed on the import does a node *fence* etcd out, by putting the marker in
//! that place. It does so before it becomes a member, so no write is acknowledged that a quorum of etcd
//! could overlook. An import never changes etcd's files:
//!
//! | Step | etcd's database is in | After a crash, Skiff | etcd |
//! |---|---|---|---|
//! | The node reads it, locks it, and waits for the others | `snap` | Reads it again | Starts |
//! | It trades places with the marker | `importing` | Reads it again from there | Exits |
//! | The node becomes a member, with its data | `importing` | Takes the last step | Exits |
//! | It is renamed, together with etcd's log | `imported` | Never reads it again | Exits |
//!
//! The last step keeps a node that later loses its store from returning to the imported data.

use std::{
    fmt::Display,
    fs::{self, File, TryLockError},
    io::{self, Write},
    path::Path,
};

use anyhow::Context;
use skiff_etcd::DirectoryImport;
use skiff_wal::portable;

use crate::{error::Failure, etcd_layout::Layout, logging, platform};

const MARKER: &str = "\
Skiff has its data in `skiff`, beside this file, which keeps etcd from starting with an empty store.

To return to etcd with the current data, run `etcdctl snapshot save` while Skiff runs. Then delete
`member` and run `etcdutl snapshot restore`, on each member.

If Skiff has imported etcd's files, they are unchanged in `imported` or `importing`. They lack all
later writes. To return to them, remove this file and `skiff`, and move `snap` and `wal` up from there.
";

/// etcd's data, and the lock that keeps etcd from changing its files.
pub(super) struct Found {
    pub(super) content: DirectoryImport,
    pub(super) lock: File,
}

/// The refusal of an import, before anything has changed.
pub(super) fn refusal(layout: &Layout, reason: impl Display) -> Failure {
    let dir = layout.0.display();
    Failure::failed(format!("cannot import etcd's data in {dir}, which is unchanged: {reason}"))
}

/// Reads etcd's data if there is any to import, and changes nothing. `wal_dir` is etcd's `--wal-dir`.
/// `has_store` is whether Skiff has data here.
pub(super) fn find(
    layout: &Layout,
    wal_dir: Option<&Path>,
    has_store: bool,
) -> Result<Option<Found>, Failure> {
    let files = if layout.has_etcd_files() {
        // The files of an earlier import count as a store too, and must not be replaced.
        let has_imported =
            layout.imported().join("snap").is_dir() || layout.beside_member("imported").is_dir();
        if has_store || has_imported || layout.is_importing() {
            return Err(two_stores(layout));
        }
        layout.member()
    } else if layout.importing().join("snap").is_dir() && !has_store {
        layout.importing()
    } else {
        return Ok(None);
    };
    let path = files.join("snap/db");
    let lock = File::open(&path).map_err(|error| {
        refusal(layout, format_args!("cannot open {}: {error}; restore a snapshot", path.display()))
    })?;
    // A file system without locks cannot run etcd either.
    if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(refusal(
            layout,
            "another process has its database open; stop etcd with SIGTERM",
        ));
    }
    let wal = match wal_dir {
        Some(dir) => dir.to_owned(),
        // Release 0.1.3 has moved the log together with the database.
        None if files.join("wal").exists() => files.join("wal"),
        None => layout.wal(),
    };
    let content =
        DirectoryImport::read(&lock, &path, &wal).map_err(|error| refusal(layout, error))?;
    if content.own.is_learner {
        return Err(refusal(
            layout,
            "this member is a learner, and only voters create the new cluster; once they run, add \
             this member again with an empty directory",
        ));
    }
    Ok(Some(Found { content, lock }))
}

fn two_stores(layout: &Layout) -> Failure {
    Failure::failed(format!(
        "{} holds two stores, and was not changed: etcd's in member/snap and member/wal, and Skiff's \
         in the other files. To keep Skiff's, move those two out of the directory. To import etcd's, \
         as after a restore, move everything else out, on every member",
        layout.0.display()
    ))
}

/// Discards the store of a node that has waited with other data, before etcd ran here again.
///
/// The others may have agreed on that earlier import meanwhile. Under its old ID, the node would be
/// one of their first members, and would replace etcd's newer writes with their initial state.
pub(super) fn forget_earlier_attempt(
    layout: &Layout,
    import: &DirectoryImport,
) -> Result<(), Failure> {
    let file = layout.importing().join("attempt");
    let attempt = format!("{:x} {:x?}\n", import.hash, import.other_voters.keys());
    if !layout.has_etcd_files() || fs::read_to_string(&file).is_ok_and(|earlier| earlier == attempt)
    {
        return Ok(());
    }
    let replace = || {
        if layout.store().exists() {
            portable::remove_dir_all(layout.store())?;
            portable::sync_directory(&layout.member())?;
        }
        ensure_directory(&layout.importing())?;
        write_file(&file, &attempt)?;
        portable::sync_directory(&layout.importing())
    };
    Ok(replace().with_context(|| format!("cannot write in {}", layout.member().display()))?)
}

/// Takes etcd's database, whose lock is `lock`, away from etcd. After a failure, call it again.
pub(super) fn fence(layout: &Layout, lock: &mut Option<File>) -> io::Result<()> {
    let marker = layout.snap();
    let moved = layout.importing().join("snap");
    if marker.is_dir() {
        write_marker(&moved)?;
        // Between two separate steps, a crash would leave a directory in which etcd starts empty.
        if platform::exchange(&marker, &moved).is_err() {
            portable::remove_file(&moved)?;
            // Windows cannot rename a directory with an open file.
            drop(lock.take());
            portable::rename(&marker, &moved)?;
        }
    }
    if !marker.is_file() {
        write_marker(&marker)?;
    }
    portable::sync_directory(&layout.importing())?;
    portable::sync_directory(&layout.member())
}

/// Writes the marker if it is missing. A node on a full disk must still start, so a failure is only a
/// warning.
pub(super) fn mark(layout: &Layout) {
    let marker = layout.snap();
    if marker.is_file() {
        return;
    }
    if let Err(error) =
        write_marker(&marker).and_then(|()| portable::sync_directory(&layout.member()))
    {
        logging::warning(format_args!(
            "cannot write {}: {error}; without that file, etcd would start here with an empty store",
            marker.display()
        ));
    }
}

/// Takes the last step of an import, if there is one. The node must be a member.
pub(super) fn end_import(layout: &Layout) -> Result<(), Failure> {
    let importing = layout.importing();
    let imported = layout.imported();
    if !importing.join("snap").is_dir() {
        return Ok(());
    }
    let rename = || {
        if layout.wal().is_dir() {
            portable::rename(layout.wal(), importing.join("wal"))?;
            portable::sync_directory(&importing)?;
        }
        // An operator who has returned to the files of an earlier import leaves their directory.
        if imported.exists() {
            let _may_be_absent = portable::remove_file(imported.join("attempt"));
            portable::remove_dir(&imported)?;
        }
        portable::rename(&importing, &imported)?;
        portable::sync_directory(&layout.member())
    };
    rename().with_context(|| format!("cannot rename {}", importing.display()))?;
    logging::status(format_args!(
        "the import is complete; etcd's files in {} are no longer needed",
        imported.display()
    ));
    Ok(())
}

/// Creates a directory whose parent exists, unless it exists too.
pub(super) fn ensure_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    platform::create_private_directory(path)?;
    portable::sync_directory(&path.join(".."))
}

pub(super) fn write_marker(path: &Path) -> io::Result<()> {
    write_file(path, MARKER)
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    // A file that was written under `sudo` can be removed, but not opened.
    let _may_be_absent = portable::remove_file(path);
    let mut file = portable::create_private(path)?;
    file.write_all(text.as_bytes())?;
    portable::sync_all(&file)
}
