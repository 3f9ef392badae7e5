//! Takes a data directory over from etcd, and keeps etcd from starting in it.
//!
//! # The problem
//!
//! etcd's tools work on the data directory: a restore writes `member/`, and the operator then starts
//! the usual command. Each program ignores the other's files, so either could serve an empty or
//! outdated store without any error.
//!
//! # The design
//!
//! A directory belongs to etcd while `member` is a directory. Skiff replaces it with a plain file, the
//! *marker*, which stops etcd and explains the way back. An import never changes etcd's files:
//!
//! | Step | etcd's files are in | After a crash, Skiff |
//! |---|---|---|
//! | They are read and checked | `member` | Starts again |
//! | They trade places with the marker | `member.importing` | Reads them again from there |
//! | The node becomes a member, with their data | `member.importing` | Takes the last step |
//! | They are renamed | `member.imported` | Never reads them again |
//!
//! The last step keeps a node that later loses its own files from returning to the imported data.

use std::{
    fs::{File, TryLockError},
    io::{self, Write},
    path::{Path, PathBuf},
};

use anyhow::Context;
use skiff_etcd::{DirectoryError, DirectoryImport};
use skiff_wal::portable;

use crate::{
    error::Failure,
    filesystem::{self, ETCD_FILES, IMPORTING_FILES},
    logging, platform,
};

const IMPORTED_FILES: &str = "member.imported";

const MARKER: &str = "\
Skiff has its data in this directory. This file keeps etcd from starting here with an empty store.

To return to etcd with the current data, run `etcdctl snapshot save` while Skiff runs, and
`etcdutl snapshot restore` with a new directory on each member.

If Skiff has imported etcd's files, they are unchanged in member.imported or member.importing. They
lack all later writes. To return to them, move that directory into a new one, under the name `member`.
";

#[derive(Debug)]
pub(super) struct Directory(pub(super) PathBuf);

/// etcd's data, and the lock that keeps etcd from changing its files.
pub(super) struct Found {
    pub(super) content: DirectoryImport,
    pub(super) lock: File,
}

impl Directory {
    /// Reads etcd's data if there is any to import, and changes nothing. `wal_dir` is etcd's
    /// `--wal-dir`. `has_store` is whether Skiff has data here.
    pub(super) fn find(
        &self,
        wal_dir: Option<&Path>,
        has_store: bool,
    ) -> Result<Option<Found>, Failure> {
        let dir = &self.0;
        let importing = dir.join(IMPORTING_FILES);
        let files = if filesystem::has_etcd_files(dir) {
            // The files of an earlier import count as a store too, and must not be replaced.
            if has_store || importing.is_dir() || dir.join(IMPORTED_FILES).exists() {
                return Err(filesystem::two_stores(dir));
            }
            dir.join(ETCD_FILES)
        } else if importing.is_dir() && !has_store {
            importing
        } else {
            return Ok(None);
        };
        let refuse = |reason: &dyn std::fmt::Display| {
            let dir = dir.display();
            Failure::failed(format!(
                "cannot import etcd's data in {dir}, which is unchanged: {reason}"
            ))
        };
        let path = files.join("snap/db");
        let lock = File::open(&path).map_err(|error| {
            refuse(&format_args!("cannot open {}: {error}; restore a snapshot", path.display()))
        })?;
        // A file system without locks cannot run etcd either.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(refuse(&"another process has its database open; stop etcd with SIGTERM"));
        }
        let wal = wal_dir.map_or_else(|| files.join("wal"), Path::to_owned);
        let content = DirectoryImport::read(&lock, &path, &wal).map_err(|error| match error {
            DirectoryError::Behind { .. } | DirectoryError::Log { .. } => refuse(&format_args!(
                "{error}. Where Skiff waits on another member, stop it, and follow the text in the \
                 file `member` there"
            )),
            _ => refuse(&error),
        })?;
        if content.own.as_ref().is_some_and(|own| own.is_learner) {
            return Err(refuse(
                &"this member is a learner, and only voters create the new cluster; once they run, \
                  add this member again with an empty directory",
            ));
        }
        Ok(Some(Found { content, lock }))
    }

    /// Puts the marker in the place of etcd's files, unless an earlier start has.
    pub(super) fn begin_import(&self) -> Result<(), Failure> {
        if !filesystem::has_etcd_files(&self.0) {
            return Ok(());
        }
        let files = self.0.join(ETCD_FILES);
        let importing = self.0.join(IMPORTING_FILES);
        let swap = || {
            write_marker(&importing)?;
            // Between two separate steps, a crash would leave a directory in which etcd starts empty.
            if platform::exchange(&files, &importing).is_err() {
                portable::remove_file(&importing)?;
                portable::rename(&files, &importing)?;
                write_marker(&files)?;
            }
            portable::sync_directory(&self.0)
        };
        let context = || format!("cannot rename {} for its import", files.display());
        Ok(swap().with_context(context)?)
    }

    /// Writes the marker if it is missing. A node on a full disk must still start, so a failure is
    /// only a warning.
    pub(super) fn mark(&self) {
        let marker = self.0.join(ETCD_FILES);
        if marker.is_file() {
            return;
        }
        // An empty directory may be left of an etcd that failed to start.
        let _absent = portable::remove_dir(&marker);
        if let Err(error) = write_marker(&marker).and_then(|()| portable::sync_directory(&self.0)) {
            logging::warning(format_args!(
                "cannot write {}: {error}; without that file, etcd would start here with an empty store",
                marker.display()
            ));
        }
    }

    /// Takes the last step of an import, if there is one. The node must be a member.
    pub(super) fn end_import(&self) -> Result<(), Failure> {
        let importing = self.0.join(IMPORTING_FILES);
        let imported = self.0.join(IMPORTED_FILES);
        if !importing.is_dir() {
            return Ok(());
        }
        let renamed = portable::rename(&importing, &imported);
        let synced = renamed.and_then(|()| portable::sync_directory(&self.0));
        synced.with_context(|| format!("cannot rename {}", importing.display()))?;
        logging::status(format_args!(
            "the import is complete; etcd's files in {} are no longer needed",
            imported.display()
        ));
        Ok(())
    }
}

fn write_marker(path: &Path) -> io::Result<()> {
    let mut file = portable::create_private(path)?;
    file.write_all(MARKER.as_bytes())?;
    portable::sync_all(&file)
}
