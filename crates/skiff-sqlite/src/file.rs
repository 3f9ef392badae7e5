//! The database's file: its read connections, its temporary copies and its errors.

use std::{
    error::Error,
    ffi::OsString,
    fmt, fs, io,
    ops::Deref,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use rusqlite::{Connection, ErrorCode, OpenFlags};
use skiff::MachineError;
use tempfile::NamedTempFile;

use crate::placement::{self, Placement};

/// The most read connections that stay open while unused.
const IDLE_MAX: usize = 8;

/// Any failure, until [`File::error`] has classified it.
pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;
pub(crate) type Report = Box<dyn FnOnce(MachineError) + Send>;

pub(crate) struct File {
    path: PathBuf,
    readers: Mutex<Readers>,
    report: Mutex<Option<Report>>,
}

/// Locked while a connection is opened, so that it never sees files that are being replaced.
#[derive(Default)]
struct Readers {
    /// The files that the write connection and the idle ones have open; `None` until then.
    placement: Option<Placement>,
    /// Counts the write connections. A view from the time of an earlier one is not reused.
    generation: u64,
    idle: Vec<Connection>,
}

impl Readers {
    fn check_placement(&self) -> io::Result<()> {
        self.placement.as_ref().map_or(Ok(()), Placement::check)
    }
}

impl File {
    pub(crate) fn new(path: &Path) -> io::Result<Arc<Self>> {
        let path = std::path::absolute(path)?;
        Ok(Arc::new(Self { path, readers: Mutex::default(), report: Mutex::default() }))
    }

    /// Runs `open`, which opens the write connection, and records the files that it has opened.
    pub(crate) fn reopen<T>(&self, open: impl FnOnce(&Path) -> Fallible<T>) -> Fallible<T> {
        let mut readers = lock(&self.readers);
        let writer = open(&self.path)?;
        readers.placement = Some(Placement::of(&self.path)?);
        readers.generation += 1;
        readers.idle.clear();
        Ok(writer)
    }

    pub(crate) fn check_placement(&self) -> io::Result<()> {
        lock(&self.readers).check_placement()
    }

    pub(crate) fn needs_rescue(&self) -> bool {
        lock(&self.readers).placement.as_ref().is_some_and(Placement::needs_rescue)
    }

    /// Creates the file, for its owner only, and deletes the copies that a crash has left.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        placement::finish_rescue(&self.path)?;
        let prefix = self.copy_prefix();
        for entry in fs::read_dir(self.directory())? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
                fs::remove_file(entry.path())?;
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
        copy.as_file().sync_all()?;
        copy.persist(&self.path)?;
        placement::sync_directory(&self.path)
    }

    pub(crate) fn view(self: &Arc<Self>) -> Fallible<View> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut readers = lock(&self.readers);
        let connection = if let Some(idle) = readers.idle.pop() {
            idle
        } else {
            // A connection to other files would answer with stale data.
            readers.check_placement()?;
            let connection = Connection::open_with_flags(&self.path, flags)?;
            // The first read opens the write-ahead log.
            connection.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
            connection
        };
        let generation = readers.generation;
        drop(readers);
        connection.prepare_cached("BEGIN")?.execute([])?;
        // A transaction's first read fixes the state that it sees.
        connection.prepare_cached("SELECT 1 FROM skiff_state")?.exists([])?;
        Ok(View { connection: Some(connection), file: Arc::downgrade(self), generation })
    }

    pub(crate) fn close_idle(&self) {
        lock(&self.readers).idle.clear();
    }

    pub(crate) fn on_corruption(&self, report: Report) {
        *lock(&self.report) = Some(report);
    }

    /// Names the file in an error, and stops the node if the error shows corruption.
    pub(crate) fn error(&self, error: impl Into<Box<dyn Error>>) -> MachineError {
        let (error, path) = (error.into(), self.path.display());
        let code = error.downcast_ref().and_then(rusqlite::Error::sqlite_error_code);
        if !matches!(code, Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)) {
            return MachineError::new(format!("{path}: {error}"));
        }
        let remedy = "check the disk, move the file and its -wal file away, and restart the node, \
                      which rebuilds them from its snapshot and log, or with snapshots on demand \
                      from another member or a backup; keep both files until that has succeeded";
        let error = MachineError::corruption(path, error, remedy);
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

/// A read-only [`Connection`] that shows the database as it was when the view was
/// [taken](crate::Sqlite::view). SQLite's write-ahead log grows until the view is dropped.
#[derive(Debug)]
pub struct View {
    connection: Option<Connection>,
    file: Weak<File>,
    generation: u64,
}

impl Deref for View {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("only `drop` takes the connection")
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let ended = self.connection.take().filter(|it| it.execute_batch("ROLLBACK").is_ok());
        if let Some(file) = self.file.upgrade() {
            let mut readers = lock(&file.readers);
            if readers.generation == self.generation {
                readers.idle.extend(ended);
                readers.idle.truncate(IDLE_MAX);
            }
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
