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

/// The most read connections that stay open while unused.
const IDLE_MAX: usize = 8;

/// Any failure, until [`File::error`] has classified it.
pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;
pub(crate) type Report = Box<dyn FnOnce(MachineError) + Send>;

pub(crate) struct File {
    path: PathBuf,
    idle: Mutex<Vec<Connection>>,
    report: Mutex<Option<Report>>,
}

impl File {
    pub(crate) fn new(path: &Path) -> io::Result<Arc<Self>> {
        let path = std::path::absolute(path)?;
        Ok(Arc::new(Self { path, idle: Mutex::default(), report: Mutex::default() }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the file, for its owner only, and deletes the copies that a crash has left.
    pub(crate) fn prepare(&self) -> io::Result<()> {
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
        if cfg!(unix) { fs::File::open(self.directory())?.sync_all() } else { Ok(()) }
    }

    pub(crate) fn view(self: &Arc<Self>) -> rusqlite::Result<View> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let idle = lock(&self.idle).pop();
        let connection = idle.map_or_else(|| Connection::open_with_flags(&self.path, flags), Ok)?;
        connection.prepare_cached("BEGIN")?.execute([])?;
        // A transaction's first read fixes the state that it sees.
        connection.prepare_cached("SELECT 1 FROM skiff_state")?.exists([])?;
        Ok(View { connection: Some(connection), file: Arc::downgrade(self) })
    }

    pub(crate) fn close_idle(&self) {
        lock(&self.idle).clear();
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
        let remedy = "check the disk, move the file and its -wal file away, and restart the node";
        let error = MachineError::corruption(path, error, remedy);
        if let Some(report) = lock(&self.report).take() {
            report(error.clone());
        }
        error
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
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
            let mut idle = lock(&file.idle);
            idle.extend(ended);
            idle.truncate(IDLE_MAX);
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
