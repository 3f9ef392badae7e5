//! Views, and the pool of read connections behind them.
//!
//! A connection is reused, unless a statement may have left something in it that a later view would
//! notice. The pool also counts the open views: queries that overlap without a break would keep the
//! write-ahead log from ever restarting, so new ones wait once it is over its limit.

use std::{
    io,
    ops::Deref,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rusqlite::{
    Connection, OpenFlags,
    hooks::{AuthAction, AuthContext, Authorization},
};
use skiff::internal::Interrupt;

use crate::{
    failure::Fallible,
    file::{File, lock},
    gate::{Gate, Pass},
    pages::Pages,
    placement::Placement,
    space::LOG_LIMIT,
    sys::Db,
};

/// The most read connections that stay open while unused.
const IDLE_MAX: usize = 8;
/// A statement checks its deadline after this many steps.
const INTERRUPT_STEPS: i32 = 1_000;
/// A waiting query checks its deadline at this interval.
const WAIT_INTERVAL: Duration = Duration::from_millis(20);
/// After this time, a batch admits reads even if the write-ahead log is waiting to restart.
const LONG_WRITE: Duration = Duration::from_secs(1);
/// The settings that SQLite keeps for the whole process.
const PROCESS_PRAGMAS: [&str; 4] =
    ["data_store_directory", "hard_heap_limit", "soft_heap_limit", "temp_store_directory"];

#[derive(Default)]
pub(crate) struct Readers {
    pool: Mutex<Pool>,
    view_closed: Condvar,
    pub(crate) gate: Arc<Gate>,
    /// A query has found the writer busy, and waits for it to restart the write-ahead log.
    pub(crate) wants_restart: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Pool {
    /// The files that the write connection has open; `None` while there is none.
    files: Option<Files>,
    /// Counts the write connections. A view from the time of an earlier one is not reused.
    generation: u64,
    idle: Vec<Reader>,
    open_queries: usize,
    open_others: usize,
}

struct Files {
    placement: Placement,
    pages: Arc<Pages>,
}

#[derive(Debug)]
struct Reader {
    db: Db,
    is_tainted: Arc<AtomicBool>,
}

/// The holder of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client's query, which ends by its deadline.
    Query,
    /// The application, a snapshot or a digest, which may take any time.
    Other,
}

impl Readers {
    pub(crate) fn pool(&self) -> MutexGuard<'_, Pool> {
        lock(&self.pool)
    }

    /// Whether a new query must let the write-ahead log restart first.
    pub(crate) fn must_drain(&self) -> bool {
        self.pool().must_drain()
    }

    /// Admits a read beside the current batch, if there is one.
    pub(crate) fn enter(&self) -> Option<Pass> {
        self.gate.enter().filter(|pass| pass.write_time > LONG_WRITE || !self.must_drain())
    }

    pub(crate) fn are_idle(&self) -> bool {
        let pool = self.pool();
        pool.open_queries + pool.open_others == 0
    }

    /// Waits until no query reads any more, that would be futile, or the caller's time is up.
    pub(crate) fn drain(&self) {
        let mut pool = self.pool();
        while pool.open_queries > 0 && pool.must_drain() && !is_interrupted() {
            let waited = self.view_closed.wait_timeout(pool, WAIT_INTERVAL);
            pool = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl Pool {
    pub(crate) fn switch_to(&mut self, placement: Placement, pages: Arc<Pages>) {
        self.close();
        self.files = Some(Files { placement, pages });
    }

    /// Keeps no connection from now on, so that the writer is the last and removes the log.
    pub(crate) fn close(&mut self) {
        self.files = None;
        self.generation += 1;
        self.close_idle();
    }

    pub(crate) fn close_idle(&mut self) {
        self.idle.clear();
    }

    pub(crate) fn placement(&self) -> Option<&Placement> {
        self.files.as_ref().map(|files| &files.placement)
    }

    pub(crate) fn is_log_oversized(&self) -> bool {
        self.files.as_ref().is_some_and(|files| files.pages.log_bytes() > LOG_LIMIT)
    }

    fn must_drain(&self) -> bool {
        self.is_log_oversized() && self.open_others == 0
    }

    const fn count_of(&mut self, purpose: Purpose) -> &mut usize {
        match purpose {
            Purpose::Query => &mut self.open_queries,
            Purpose::Other => &mut self.open_others,
        }
    }

    fn connect(&self, file: &File) -> Fallible<Reader> {
        let files = self.files.as_ref().ok_or_else(|| io::Error::other("it is closed"))?;
        // A connection to other files would answer with stale data.
        files.placement.check()?;
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut db = file.connect(file.path(), flags, Arc::clone(&files.pages))?;
        // The first read opens the write-ahead log.
        db.query_row("PRAGMA schema_version", [], |_| Ok(()))?;
        db.progress_handler(INTERRUPT_STEPS, Some(is_interrupted))?;
        let is_tainted = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_tainted);
        db.authorizer(Some(move |context: AuthContext<'_>| {
            if changes_process(&context) {
                return Authorization::Deny;
            }
            if reads_secret(&context) {
                return Authorization::Ignore;
            }
            flag.fetch_or(taints(&context), Relaxed);
            Authorization::Allow
        }))?;
        Ok(Reader { db, is_tainted })
    }
}

/// Whether an action reads a column with the cluster's secret. Such a column reads as NULL, so that a
/// query which dumps every table still works.
fn reads_secret(context: &AuthContext<'_>) -> bool {
    matches!(
        context.action,
        AuthAction::Read { table_name: "skiff_secret", column_name: "secret" }
            | AuthAction::Read { table_name: "skiff_state", column_name: "checkpoint" }
    )
}

/// Whether an action would also affect the write connection, and the other databases of the process.
fn changes_process(context: &AuthContext<'_>) -> bool {
    let AuthAction::Pragma { pragma_name, pragma_value: Some(_) } = context.action else {
        return false;
    };
    PROCESS_PRAGMAS.iter().any(|name| name.eq_ignore_ascii_case(pragma_name))
}

/// Whether an action can outlast the view's transaction, which undoes temporary objects too.
fn taints(context: &AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Pragma { pragma_value, .. } => pragma_value.is_some(),
        AuthAction::Attach { .. } | AuthAction::Unknown { .. } => true,
        // The view may have committed its transaction, and begun another.
        AuthAction::Insert { .. } => context.database_name == Some("temp"),
        _ => false,
    }
}

pub(crate) fn is_interrupted() -> bool {
    Interrupt::current().is_some_and(|interrupt| interrupt.is_due())
}

/// A read-only [`Connection`] that shows the database as it was when the view was
/// [taken](crate::Sqlite::view). SQLite's write-ahead log grows until the view is dropped.
#[derive(Debug)]
pub struct View {
    reader: Option<Reader>,
    file: Weak<File>,
    generation: u64,
    purpose: Purpose,
}

impl View {
    pub(crate) fn open(file: &Arc<File>, purpose: Purpose) -> Fallible<Self> {
        let mut pool = file.readers.pool();
        let reader = match pool.idle.pop() {
            Some(idle) => idle,
            None => pool.connect(file)?,
        };
        *pool.count_of(purpose) += 1;
        let generation = pool.generation;
        drop(pool);
        let view = Self { reader: Some(reader), file: Arc::downgrade(file), generation, purpose };
        view.prepare_cached("BEGIN")?.execute([])?;
        // A transaction's first read fixes the state that it sees.
        view.prepare_cached("SELECT 1 FROM skiff_state")?.exists([])?;
        Ok(view)
    }

    /// Runs the application's code. A failed read fails the call, even if the code ignores it.
    pub(crate) fn read<T>(
        &self,
        code: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Fallible<T> {
        let db = &self.reader().db;
        let _earlier = db.take_fault();
        let result = code(db);
        match db.take_fault() {
            Some(fault) => Err(fault),
            None => Ok(result?),
        }
    }

    pub(crate) fn pages(&self) -> &Pages {
        self.reader().db.pages()
    }

    fn reader(&self) -> &Reader {
        self.reader.as_ref().expect("only `drop` takes the connection")
    }
}

impl Deref for View {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.reader().db
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let reusable = self.reader.take().filter(|reader| {
            reader.db.execute_batch("ROLLBACK").is_ok() && !reader.is_tainted.load(Relaxed)
        });
        let Some(file) = self.file.upgrade() else { return };
        let mut pool = file.readers.pool();
        *pool.count_of(self.purpose) -= 1;
        if pool.generation == self.generation && pool.idle.len() < IDLE_MAX {
            pool.idle.extend(reusable);
        }
        file.readers.view_closed.notify_all();
    }
}
