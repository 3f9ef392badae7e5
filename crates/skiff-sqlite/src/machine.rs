//! Implements the state machine traits for an [`Application`].

use std::{
    fmt,
    io::{self, Read},
    marker::PhantomData,
    mem,
    panic::resume_unwind,
    path::Path,
    sync::{Arc, Mutex, TryLockError, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use skiff::{
    Batch, Checkpoint, CommitReader, DeferredAnswer, DeferredDigest, Index, LogTime, MachineError,
    MigrationOutcome, Opened, Queries, SnapshotWriter, Snapshots, StateMachine,
};
use tempfile::NamedTempFile;

use crate::{
    application::Application,
    batch,
    catalog::{self, Catalog},
    digest,
    failure::{Failure, Fallible},
    file::{File, Report, lock},
    gate::Pass,
    header, migration,
    readers::{Purpose, View, is_interrupted},
    rejection::Rejection,
    snapshot,
    space::Space,
    writer::Writer,
};

/// A query that waits for the write-ahead log to restart checks the writer at this interval.
const DRAIN_INTERVAL: Duration = Duration::from_millis(1);

/// A durable state machine that runs an [`Application`] on an SQLite database.
pub struct Sqlite<A> {
    database: Arc<Database>,
    opened: Opened,
    /// Present in a value that only reads the last commit, while the writer is busy. Such a value
    /// must not wait for the writer, which may be waiting for this pass.
    pass: Option<Pass>,
    application: PhantomData<fn() -> A>,
}

/// Shared with the queries that wait for the write-ahead log to restart.
struct Database {
    file: Arc<File>,
    /// An error if the database was corrupt when it was opened, or is closed. A corrupt one counts
    /// as empty, so the node restores a snapshot. Its files stay untouched until then.
    writer: Mutex<Result<Writer, MachineError>>,
}

impl<A: Application> Sqlite<A> {
    /// Opens or creates the database, and reads all of it to verify it. Call it from
    /// [`state_machine_with`](skiff::Builder::state_machine_with), with a file in the data
    /// directory whose name begins with `machine-`.
    ///
    /// A file that is corrupt, or no database at all, opens as an empty state machine that serves
    /// nothing, until the node has replaced it from a snapshot. It cannot start a new cluster.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, has a newer version or lacks a part of the schema, if the
    /// schema or the upgrade fails, if the list of migrations is invalid, if a pending migration
    /// cannot work, or if a migration was edited after it ran.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, MachineError> {
        let file = File::new(path.as_ref(), A::configure)?;
        migration::validate::<A>().map_err(|failure| file.error(failure))?;
        file.prepare().map_err(|error| file.error(error))?;
        let mut opened = Opened::Empty;
        let writer = match file.reopen(|path| Writer::open(&file, path)) {
            Ok(mut writer) => {
                migration::trial::check::<A>(&file, &mut writer)
                    .map_err(|failure| file.error(failure))?;
                opened = writer.load::<A>().map_err(|failure| file.error(failure))?;
                // A crash may have interrupted a migration, and no further entry may come.
                match batch::migrate_if_due::<A>(&mut writer) {
                    // The first batch tries again, and can wait for space.
                    Ok(()) | Err(Failure::Full) => {}
                    Err(failure) => return Err(file.error(failure)),
                }
                Ok(writer)
            }
            Err(corrupt @ (Failure::Changed(_) | Failure::Malformed(_))) => {
                Err(report_corrupt(&file, &corrupt))
            }
            Err(failure) => return Err(file.error(failure)),
        };
        let database = Arc::new(Database { file, writer: Mutex::new(writer) });
        Ok(Self { database, opened, pass: None, application: PhantomData })
    }

    /// Takes a view of the current state. Return it from [`Node::read`](skiff::Node::read) to run
    /// statements while commands continue.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn view(&self) -> Result<View, MachineError> {
        self.database.view(Purpose::Other)
    }

    /// A read-only state machine that shows the last commit, and the index of that commit.
    fn last_commit(file: &Arc<File>) -> Option<(Self, Index)> {
        let pass = Some(file.readers.enter()?);
        // After an error the read waits for the writer, and then meets the error itself.
        let view = View::open(file, Purpose::Query).ok()?;
        let index = view.read(catalog::last_batch).ok()?;
        let writer = Mutex::new(Err(MachineError::new("the database is applying a command")));
        let database = Arc::new(Database { file: Arc::clone(file), writer });
        Some((Self { database, opened: Opened::Empty, pass, application: PhantomData }, index))
    }

    /// Reads a value from a view, in place of the writer's copy of it.
    fn read<T>(&self, read: impl FnOnce(&View) -> Fallible<T>) -> Result<T, MachineError> {
        read(&self.view()?).map_err(|failure| self.database.file.error(failure))
    }

    fn start_query(&self, query: A::Query) -> DeferredAnswer<A::Answer> {
        let database = Arc::clone(&self.database);
        let must_drain = self.pass.is_none() && database.file.readers.must_drain();
        let view = (!must_drain).then(|| or_unwind(database.view(Purpose::Query)));
        Box::new(move || {
            let view = view.unwrap_or_else(|| or_unwind(database.view_after_draining()));
            let answer = view.read(|db| A::query(db, query));
            or_unwind(answer.map_err(|failure| match failure {
                // The client's own statement has failed, which says nothing about the file.
                Failure::Sqlite(error) => MachineError::new(error),
                failure => database.file.error(failure),
            }))
        })
    }

    fn start_digest(&self) -> Result<DeferredDigest, MachineError> {
        let view = self.view()?;
        let file = Arc::clone(&self.database.file);
        Ok(Box::new(move || {
            let digest = view.read(|db| A::digest(db)?.map_or_else(|| digest::of(db), Ok));
            digest.map_err(|failure| file.error(failure))
        }))
    }
}

fn report_corrupt(file: &File, failure: &Failure) -> MachineError {
    let remedy = "if the node has a full snapshot or another member, it replaces the file; \
                  otherwise restore a backup; if you changed rows or the schema on purpose, run \
                  `DROP TABLE skiff_seal` in the file";
    let error = MachineError::corruption(file.path().display(), failure, remedy);
    tracing::error!(target: "skiff::sqlite", "{error}");
    error
}

impl Database {
    fn write<T>(&self, write: impl FnOnce(&mut Writer) -> Fallible<T>) -> Result<T, MachineError> {
        let mut writer = lock(&self.writer);
        let writer = writer.as_mut().map_err(|error| error.clone())?;
        write(writer).map_err(|failure| self.file.error(failure))
    }

    /// Like `write`, while reads continue from the last commit. It must not replace the files.
    fn write_beside_reads(
        &self,
        write: impl FnOnce(&mut Writer) -> Fallible,
    ) -> Result<(), MachineError> {
        let readers = &self.file.readers;
        self.write(|writer| {
            readers.gate.open_during(|| write(writer))?;
            if readers.wants_restart.swap(false, Relaxed) && readers.must_drain() {
                writer.release_log()?;
            }
            Ok(())
        })
    }

    fn view(&self, purpose: Purpose) -> Result<View, MachineError> {
        if self.file.readers.pool().placement().is_none() {
            // There is no write connection, and this gives the reason.
            self.write(|_| Ok(()))?;
        }
        View::open(&self.file, purpose).map_err(|failure| self.file.error(failure))
    }

    /// The view is newer than the query, which every consistency level allows.
    fn view_after_draining(&self) -> Result<View, MachineError> {
        let readers = &self.file.readers;
        readers.drain();
        // A pass or the writer's lock keeps the files from being replaced. A wait for that lock
        // would last as long as the next command.
        let mut writer = loop {
            if let Some(_pass) = readers.enter() {
                return self.view(Purpose::Query);
            }
            match self.writer.try_lock() {
                Ok(writer) => break writer,
                Err(TryLockError::Poisoned(poisoned)) => break poisoned.into_inner(),
                Err(TryLockError::WouldBlock) => readers.wants_restart.store(true, Relaxed),
            }
            if is_interrupted() {
                return Err(MachineError::new("the query was interrupted"));
            }
            thread::sleep(DRAIN_INTERVAL);
        };
        let writer = writer.as_mut().map_err(|error| error.clone())?;
        if readers.must_drain() {
            writer.release_log().map_err(|failure| self.file.error(failure))?;
        }
        View::open(&self.file, Purpose::Query).map_err(|failure| self.file.error(failure))
    }

    fn replace(&self, copy: NamedTempFile) -> Result<(), MachineError> {
        let mut writer = lock(&self.writer);
        let replaced = match mem::replace(&mut *writer, Err(closed())) {
            Ok(old) => old.replace(&self.file, copy),
            Err(_) => Writer::install(&self.file, copy),
        };
        *writer = replaced.map_err(|failure| self.file.error(failure));
        writer.as_ref().map(drop).map_err(Clone::clone)
    }

    /// Lets a file that cannot return its free pages do so, by replacing it with a copy.
    fn compact_if_due(&self) -> Result<(), MachineError> {
        let copy = self.write(|writer| {
            // With an open view, the copy would take the slow way through the write-ahead log.
            let is_possible = self.file.check_placement().is_ok() && self.file.readers.are_idle();
            if !writer.space.needs_compaction() || !is_possible {
                return Ok(None);
            }
            // This brings the file's header up to date.
            writer.release_log()?;
            if !header::has_current_format(&writer.db)? {
                return Ok(None);
            }
            match writer.compact_copy(&self.file) {
                Ok(copy) => Ok(Some(copy)),
                Err(corrupt @ (Failure::Changed(_) | Failure::Malformed(_))) => Err(corrupt),
                Err(failure) => {
                    writer.space.compaction_failed(&failure);
                    tracing::warn!(target: "skiff::sqlite", %failure,
                        "cannot compact the database, so its file keeps its size for now");
                    Ok(None)
                }
            }
        })?;
        copy.map_or(Ok(()), |copy| self.replace(copy))
    }
}

impl<A: Application> StateMachine for Sqlite<A> {
    type Command = A::Command;
    type Response = Result<A::Response, Rejection>;
    const VERSION: u32 = A::VERSION;
    const EMITS: bool = true;
    const READS_ENVIRONMENT: bool = true;
    const IS_REJECTION: Option<fn(&Self::Response) -> bool> = Some(Result::is_err);

    fn required_version(command: &A::Command) -> u32 {
        A::required_version(command)
    }

    fn quota_usage(&self) -> u64 {
        if self.pass.is_some() {
            return self.read(|view| Ok(Space::of(view)?.usage(view.pages()))).unwrap_or(0);
        }
        self.database.write(|writer| Ok(writer.usage())).unwrap_or(0)
    }

    fn frees_space(command: &A::Command) -> bool {
        A::frees_space(command)
    }

    fn digest(&self) -> Option<u64> {
        Some(or_unwind(self.start_digest().and_then(|job| job())))
    }

    fn timer(&self) -> Option<(LogTime, A::Command)> {
        if self.pass.is_some() {
            return or_unwind(self.read(|view| view.read(A::timer)));
        }
        let mut writer = lock(&self.database.writer);
        let timer = writer.as_mut().ok()?.run_timer(A::timer);
        or_unwind(timer.map_err(|error| self.database.file.error(error)))
    }
}

impl<A: Application> Snapshots for Sqlite<A> {
    const CODEC: &'static str = "sqlite";

    fn apply_batch(&mut self, batch: Batch<'_, Self>) -> Result<(), MachineError> {
        self.database.write_beside_reads(|writer| {
            let applied = batch::apply(writer, batch);
            if applied.is_err() {
                let _hidden_by_the_first_error = writer.rollback();
            }
            applied
        })
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let file = Arc::clone(&self.database.file);
        // A view needs the files in place, and so does a restart from this snapshot.
        if self.pass.is_none() {
            self.database.write(|writer| writer.rescue_if_displaced(&file))?;
        }
        if file.check_placement().is_err() {
            // The whole directory is gone, so only the write connection has the data for a backup.
            let copy = self.database.write(|writer| writer.copy_elsewhere())?;
            return Ok(Box::new(move |to| {
                snapshot::send(copy, to).map_err(|error| io::Error::other(file.error(error)))
            }));
        }
        let view = self.view()?;
        Ok(Box::new(move |to| {
            snapshot::write(&file, view, to).map_err(|error| io::Error::other(file.error(error)))
        }))
    }

    /// Members with an older program can restore the database until it is migrated.
    fn snapshot_version(&self) -> u32 {
        if self.pass.is_some() {
            return self.read(|view| view.read(catalog::schema_version)).unwrap_or(A::VERSION);
        }
        self.database.write(|writer| Ok(writer.catalog.version)).unwrap_or(A::VERSION)
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        let file = &self.database.file;
        let copy =
            snapshot::read::<A>(file, from, &checkpoint).map_err(|error| file.error(error))?;
        self.database.replace(copy)
    }

    fn opened_at(&self) -> Opened {
        self.opened.clone()
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        self.database.write_beside_reads(|writer| writer.checkpoint(&checkpoint))?;
        // No view can be taken during the rest of this call, so the file may be replaced.
        self.database.compact_if_due()
    }

    /// This is the only call that a node makes at intervals, so it also returns unused space.
    fn check_files(&self) -> Result<(), MachineError> {
        let file = &self.database.file;
        file.check_placement().map_err(|error| file.error(error))?;
        // `write` reports corruption, which stops the node. The next call retries anything else.
        let _reported = self.database.write(|writer| {
            // The application's own views have no other way to report it.
            if writer.db.pages().has_mismatch() {
                return Err(Failure::of_code(rusqlite::ffi::SQLITE_IOERR_DATA));
            }
            writer.reclaim(file)
        });
        Ok(())
    }

    fn last_migration(&self) -> Option<MigrationOutcome> {
        if self.pass.is_some() {
            return self.read(|view| Catalog::read(view)).ok()?.last_migration::<A>();
        }
        lock(&self.database.writer).as_ref().ok()?.catalog.last_migration::<A>()
    }

    fn on_corruption(&mut self, report: Report) {
        self.database.file.on_corruption(report);
    }

    fn defer_digest(&self) -> Option<DeferredDigest> {
        // Digests that overlap without a break would let the write-ahead log grow for ever.
        let job = if self.database.file.readers.pool().is_log_oversized() {
            Err(MachineError::new(
                "SQLite's write-ahead log is over its limit: compare again when the views, \
                 snapshots and earlier comparisons have ended",
            ))
        } else {
            self.start_digest()
        };
        Some(Box::new(move || job?()))
    }

    fn commit_reader(&self) -> Option<CommitReader<Self>> {
        let file = Arc::clone(&self.database.file);
        Some(Box::new(move || Self::last_commit(&file)))
    }
}

impl<A: Application> Queries for Sqlite<A> {
    type Query = A::Query;
    type Answer = A::Answer;

    fn query(&self, query: A::Query) -> A::Answer {
        self.start_query(query)()
    }

    fn defer_query(&self, query: &A::Query) -> Option<DeferredAnswer<A::Answer>> {
        Some(self.start_query(query.clone()))
    }
}

impl<A> Drop for Sqlite<A> {
    fn drop(&mut self) {
        if self.pass.is_some() {
            return;
        }
        // The writer closes last, so that it removes the write-ahead log.
        self.database.file.readers.pool().close();
        *lock(&self.database.writer) = Err(closed());
    }
}

impl<A> fmt::Debug for Sqlite<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sqlite").field(&self.database.file).finish()
    }
}

fn closed() -> MachineError {
    MachineError::new("the database is closed")
}

/// Passes an error to the node from a method that cannot return one.
fn or_unwind<T>(result: Result<T, MachineError>) -> T {
    result.unwrap_or_else(|error| resume_unwind(Box::new(error)))
}
