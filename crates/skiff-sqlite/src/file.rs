//! The database's file: its connections, its temporary copies and its errors.

use std::{
    ffi::OsString,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use rusqlite::{Connection, OpenFlags};
use skiff::{
    MachineError,
    internal::{Disk, FileDisk, portable},
};
use tempfile::NamedTempFile;

use crate::{
    failure::{Failure, Fallible},
    math,
    pages::Pages,
    placement::{self, Placement},
    readers::Readers,
    sys::Db,
    writer::Writer,
};

pub(crate) type Report = Box<dyn FnOnce(MachineError) + Send>;
/// [`Application::configure`](crate::Application::configure).
pub(crate) type Configure = fn(&Connection) -> rusqlite::Result<()>;

pub(crate) struct File {
    path: PathBuf,
    configure: Configure,
    pub(crate) readers: Readers,
    report: Mutex<Option<Report>>,
}

impl File {
    pub(crate) fn new(path: &Path, configure: Configure) -> io::Result<Arc<Self>> {
        let path = std::path::absolute(path)?;
        Ok(Arc::new(Self {
            path,
            configure,
            readers: Readers::default(),
            report: Mutex::default(),
        }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a connection to the database, or to the copy of it at `path`.
    pub(crate) fn connect(&self, path: &Path, flags: OpenFlags, pages: Arc<Pages>) -> Fallible<Db> {
        let db = Db::open(path, flags, pages, self.directory().join(self.copy_prefix()))?;
        (self.configure)(&db)?;
        // The write connection gets these functions with the second rules.
        if flags.contains(OpenFlags::SQLITE_OPEN_READ_ONLY) {
            math::register(&db)?;
        }
        Ok(db)
    }

    /// Runs `open`, which opens the write connection, and lets readers use the files that it has
    /// opened. No reader can connect meanwhile, so none sees files that are being replaced.
    pub(crate) fn reopen(&self, open: impl FnOnce(&Path) -> Fallible<Writer>) -> Fallible<Writer> {
        let mut pool = self.readers.pool();
        let writer = open(&self.path)?;
        pool.switch_to(Placement::of(&self.path)?, Arc::clone(writer.db.pages()));
        Ok(writer)
    }

    pub(crate) fn check_placement(&self) -> io::Result<()> {
        self.readers.pool().placement().map_or(Ok(()), Placement::check)
    }

    pub(crate) fn needs_rescue(&self) -> bool {
        self.readers.pool().placement().is_some_and(Placement::needs_rescue)
    }

    /// The free space of the volume, if the platform reports it.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        Some(FileDisk::new(self.directory()).space().ok()??.free)
    }

    pub(crate) fn close_idle(&self) {
        self.readers.pool().close_idle();
    }

    /// Creates the file, for its owner only, and deletes the copies that a crash has left.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        placement::finish_rescue(&self.path)?;
        let prefix = self.copy_prefix();
        for entry in fs::read_dir(self.directory())? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
                portable::remove_file(entry.path())?;
            }
        }
        if self.path.try_exists()? { Ok(()) } else { self.replace(self.create_copy()?) }
    }

    /// Creates an empty temporary file beside the database.
    pub(crate) fn create_copy(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::with_prefix_in(self.copy_prefix(), self.directory())
    }

    /// Durably replaces the file, which must have no connection.
    pub(crate) fn replace(&self, copy: NamedTempFile) -> io::Result<()> {
        placement::publish(copy, &self.path)
    }

    pub(crate) fn on_corruption(&self, report: Report) {
        *lock(&self.report) = Some(report);
    }

    /// Names the file in an error, and stops the node if the error shows corruption.
    pub(crate) fn error(&self, failure: impl Into<Failure>) -> MachineError {
        let failure = failure.into();
        let path = self.path.display();
        let remedy = match failure {
            Failure::Changed(_) => {
                "check the disk and restart the node, which replaces the file from its snapshot \
                 and log, or from another member; without either, restore a backup"
            }
            Failure::Malformed(_) => {
                "check the disk, move the file and its -wal file away, and restart the node, \
                 which rebuilds them from its snapshot and log, or with snapshots on demand \
                 from another member or a backup; keep both files until that has succeeded"
            }
            _ => return MachineError::new(format!("{path}: {failure}")),
        };
        let error = MachineError::corruption(path, failure, remedy);
        if let Some(report) = lock(&self.report).take() {
            report(error.clone());
        }
        error
    }

    fn directory(&self) -> &Path {
        placement::directory(&self.path)
    }

    fn copy_prefix(&self) -> OsString {
        let mut prefix = self.path.file_name().unwrap_or_default().to_owned();
        prefix.push("-skiff-tmp-");
        prefix
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
