//! The calls of SQLite's C interface that rusqlite does not wrap. All of the crate's `unsafe` code
//! is in this module.

mod local_time;
mod vfs;

use std::{
    ffi::{c_int, c_uint, c_void},
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    ptr,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use rusqlite::{
    Connection, OpenFlags, ffi,
    hooks::{Action, AuthContext, Authorization},
};

pub(crate) use self::local_time::without_local_time;
use self::vfs::{Context, Vfs};
use crate::{
    failure::{Failure, Fallible},
    file::lock,
    meter::Meter,
    pages::{Pages, Part},
};

/// The Unix epoch, in milliseconds since the start of the Julian period.
const UNIX_EPOCH_JULIAN_MS: i64 = 210_866_760_000_000;

/// A connection that reaches its files through a [virtual file system](vfs) of its own.
pub(crate) struct Db {
    /// Declared first, because it must be closed before its file system is freed.
    connection: Connection,
    vfs: Vfs,
    /// Outlives the connection too, whose trace callback points to it.
    ended: Arc<EndedStatements>,
}

/// The statements that a connection has run. No hook of rusqlite reports their end, or an `EXPLAIN`.
#[derive(Debug, Default)]
pub(crate) struct EndedStatements {
    /// Set until the current statement ends, with all those that it runs in turn.
    is_marked: AtomicBool,
    has_explained: AtomicBool,
}

impl EndedStatements {
    /// Marks or unmarks the statement that is being compiled or run. The mark ends with it.
    pub(crate) fn set_marked(&self, is_marked: bool) {
        self.is_marked.store(is_marked, Relaxed);
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.is_marked.load(Relaxed)
    }

    /// Whether an `EXPLAIN` statement has ended since the last call.
    pub(crate) fn take_explained(&self) -> bool {
        self.has_explained.swap(false, Relaxed)
    }
}

impl Db {
    /// Temporary files get names that begin with `temporary_prefix`.
    pub(crate) fn open(
        path: &Path,
        flags: OpenFlags,
        pages: Arc<Pages>,
        temporary_prefix: PathBuf,
    ) -> Fallible<Self> {
        let vfs = Vfs::register(Context::new(pages, temporary_prefix))?;
        let connection = Connection::open_with_flags_and_vfs(path, flags, vfs.name())?;
        Ok(Self { connection, vfs, ended: Arc::default() })
    }

    pub(crate) fn pages(&self) -> &Arc<Pages> {
        &self.vfs.context().pages
    }

    pub(crate) fn meter(&self) -> MutexGuard<'_, Meter> {
        lock(&self.vfs.context().meter)
    }

    /// Sets the time that SQL sees, in milliseconds since the Unix epoch. `None`: the system's.
    pub(crate) fn set_time(&self, unix_ms: Option<i64>) {
        let julian_ms = unix_ms.map_or(0, |ms| ms.saturating_add(UNIX_EPOCH_JULIAN_MS));
        self.vfs.context().julian_ms.store(julian_ms, Relaxed);
    }

    /// Takes the last failure of a file operation. It shows an error that the application ignored,
    /// and tells a full disk from an exhausted `AUTOINCREMENT`, which SQLite reports alike.
    pub(crate) fn take_fault(&self) -> Option<Failure> {
        let code = self.vfs.context().fault.swap(ffi::SQLITE_OK, Relaxed);
        (code != ffi::SQLITE_OK).then(|| Failure::of_code(code))
    }

    /// Starts to record the statements that end.
    pub(crate) fn watch_statements(&self) -> Arc<EndedStatements> {
        let record = Arc::as_ptr(&self.ended).cast_mut().cast();
        // SAFETY: the handle is open, and the record outlives it.
        unsafe {
            ffi::sqlite3_trace_v2(self.handle(), ffi::SQLITE_TRACE_PROFILE, Some(ended), record);
        }
        Arc::clone(&self.ended)
    }

    /// Whether SQLite's count of violated deferred foreign keys is above zero.
    pub(crate) fn counts_key_violations(&self) -> bool {
        self.status(ffi::SQLITE_DBSTATUS_DEFERRED_FKS) != 0
    }

    /// The size of the page cache, which includes the changed pages that are not written yet.
    pub(crate) fn cache_bytes(&self) -> u64 {
        self.status(ffi::SQLITE_DBSTATUS_CACHE_USED).cast_unsigned().into()
    }

    fn status(&self, status: c_int) -> c_int {
        let mut current = 0;
        let mut highest = 0;
        // SAFETY: the handle is open, and both results point to local variables.
        unsafe {
            ffi::sqlite3_db_status(self.handle(), status, &raw mut current, &raw mut highest, 0);
        }
        current
    }

    pub(crate) fn clear_last_row_id(&self) {
        // SAFETY: the handle is open.
        unsafe { ffi::sqlite3_set_last_insert_rowid(self.handle(), 0) };
    }

    /// Reads from the connection's own file descriptor, and fills the buffer with zeros beyond the
    /// end. Closing a second descriptor would release the process's locks on the file.
    pub(crate) fn read_file(&self, part: Part, offset: u64, buffer: &mut [u8]) -> Fallible {
        let operation = match part {
            Part::Database => ffi::SQLITE_FCNTL_FILE_POINTER,
            Part::Log => ffi::SQLITE_FCNTL_JOURNAL_POINTER,
        };
        let misuse = || Failure::of_code(ffi::SQLITE_MISUSE);
        let length = c_int::try_from(buffer.len()).map_err(|_| misuse())?;
        let offset = i64::try_from(offset).map_err(|_| misuse())?;
        let mut file: *mut ffi::sqlite3_file = ptr::null_mut();
        // SAFETY: the handle is open, and both operations store one file pointer. That file stays
        // open while this thread borrows the connection, and the buffer has `length` bytes.
        let code = unsafe {
            let result = (&raw mut file).cast();
            ffi::sqlite3_file_control(self.handle(), c"main".as_ptr(), operation, result);
            let methods = file.as_ref().and_then(|file| file.pMethods.as_ref());
            let read = methods.and_then(|methods| methods.xRead).ok_or_else(misuse)?;
            read(file, buffer.as_mut_ptr().cast(), length, offset)
        };
        match code {
            ffi::SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ => Ok(()),
            code => Err(Failure::of_code(code)),
        }
    }
}

/// SQLite calls this when a statement that has run is done, reset or finalized.
unsafe extern "C" fn ended(
    _: c_uint,
    record: *mut c_void,
    statement: *mut c_void,
    _: *mut c_void,
) -> c_int {
    // SAFETY: `watch_statements` passed the record.
    let record = unsafe { &*record.cast::<EndedStatements>() };
    // SAFETY: for this event, SQLite passes a live statement.
    let is_explain = unsafe { ffi::sqlite3_stmt_isexplain(statement.cast()) } != 0;
    record.has_explained.fetch_or(is_explain, Relaxed);
    // A virtual table runs statements of its own inside the marked one.
    // SAFETY: the statement is live, and its connection is in use by this thread.
    if record.is_marked() && !unsafe { is_another_running(statement.cast()) } {
        record.set_marked(false);
    }
    ffi::SQLITE_OK
}

/// Whether the connection of `statement` is in the middle of another statement.
///
/// # Safety
///
/// `statement` is live, and no other thread uses its connection.
unsafe fn is_another_running(statement: *mut ffi::sqlite3_stmt) -> bool {
    // SAFETY: the connection lists only live statements, and none is finalized during the loop.
    unsafe {
        let connection = ffi::sqlite3_db_handle(statement);
        let mut other = ffi::sqlite3_next_stmt(connection, ptr::null_mut());
        while !other.is_null() {
            if other != statement && ffi::sqlite3_stmt_busy(other) != 0 {
                return true;
            }
            other = ffi::sqlite3_next_stmt(connection, other);
        }
    }
    false
}

impl Drop for Db {
    /// Closing a connection frees its hooks first, and then rolls an open transaction back, which
    /// would call them. A panic in `apply` leaves such a transaction.
    fn drop(&mut self) {
        let connection = &mut self.connection;
        // These fail only for a connection that rusqlite does not own.
        let _owned = connection.rollback_hook(None::<fn()>);
        let _owned = connection.commit_hook(None::<fn() -> bool>);
        let _owned = connection.update_hook(None::<fn(Action, &str, &str, i64)>);
        let _owned = connection.progress_handler(0, None::<fn() -> bool>);
        let _owned = connection.authorizer(None::<fn(AuthContext<'_>) -> Authorization>);
    }
}

impl Deref for Db {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

/// For setting hooks. The connection must not be replaced or moved out.
impl DerefMut for Db {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl std::fmt::Debug for Db {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.connection.fmt(f)
    }
}
