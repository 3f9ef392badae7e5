//! Implements the state machine traits for an [`Application`].

use std::{
    error::Error,
    fmt,
    io::{self, Read},
    marker::PhantomData,
    panic::resume_unwind,
    path::Path,
    sync::{Arc, Mutex},
};

use rusqlite::Connection;
use skiff::{
    Batch, Bytes, Checkpoint, DeferredAnswer, LogTime, MachineError, Opened, Queries, Raw,
    SnapshotWriter, Snapshots, StateMachine,
};

use crate::{
    application::{Application, Rejection, Transaction},
    file::{Fallible, File, Report, View, lock},
    snapshot,
    writer::Writer,
};

/// A durable state machine that runs an [`Application`] on an SQLite database.
pub struct Sqlite<A> {
    /// Dropped first, so that the writer is the last connection and removes the write-ahead log.
    file: Arc<File>,
    writer: Mutex<Writer>,
    opened: Opened,
    application: PhantomData<fn() -> A>,
}

impl<A: Application> Sqlite<A> {
    /// Opens or creates the database. Call it from
    /// [`state_machine_with`](skiff::Builder::state_machine_with), with a file in the data
    /// directory whose name begins with `machine-`.
    ///
    /// # Errors
    ///
    /// If the file is not a database or has a newer version, or the schema or the upgrade fails.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, MachineError> {
        let file = File::new(path.as_ref())?;
        file.prepare().map_err(|error| file.error(error))?;
        let writer = file.reopen(Writer::open).map_err(|error| file.error(error))?;
        let opened = writer.load::<A>().map_err(|error| file.error(error))?;
        Ok(Self { file, writer: Mutex::new(writer), opened, application: PhantomData })
    }

    /// Takes a view of the current state. Return it from [`Node::read`](skiff::Node::read) to run
    /// statements while commands continue.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn view(&self) -> Result<View, MachineError> {
        self.file.view().map_err(|error| self.file.error(error))
    }

    fn apply_all(db: &Connection, mut batch: Batch<'_, Self>) -> Fallible<Bytes> {
        let run = |sql| db.prepare_cached(sql)?.execute([]);
        while let Some((command, at)) = batch.next_command()? {
            // `last_insert_rowid()` and `changes()` must not depend on restarts or batches.
            run("REPLACE INTO temp.skiff_reset (rowid) VALUES (0)")?;
            run("SAVEPOINT skiff_command")?;
            let mut transaction = Transaction { connection: db, items: Vec::new(), bytes: 0 };
            let response = match A::apply(&mut transaction, command, at) {
                Ok(response) => Ok(response),
                Err(error) => Err(Rejection::of(error)?),
            };
            if db.is_autocommit() {
                let cause = response
                    .as_ref()
                    .err()
                    .map_or_else(|| "no error returned".into(), ToString::to_string);
                Err(format!(
                    "a command ended the transaction ({cause}): `apply` must return its errors, check \
                     the input of SQL functions, and use neither COMMIT nor ROLLBACK"
                ))?;
            }
            if response.is_ok() {
                transaction.items.into_iter().for_each(|item| batch.emit(&Raw(item)));
            } else {
                run("ROLLBACK TO skiff_command")?;
            }
            run("RELEASE skiff_command")?;
            batch.respond(response);
        }
        Ok(batch.stored()?)
    }

    fn start_query(&self, query: A::Query) -> DeferredAnswer<A::Answer> {
        let (view, file) = (or_unwind(&self.file, self.file.view()), Arc::clone(&self.file));
        Box::new(move || or_unwind(&file, A::query(&view, query)))
    }
}

impl<A: Application> StateMachine for Sqlite<A> {
    type Command = A::Command;
    type Response = Result<A::Response, Rejection>;
    const VERSION: u32 = A::VERSION;
    const EMITS: bool = true;

    fn required_version(command: &A::Command) -> u32 {
        A::required_version(command)
    }

    fn frees_space(command: &A::Command) -> bool {
        A::frees_space(command)
    }

    fn digest(&self) -> Option<u64> {
        or_unwind(&self.file, A::digest(lock(&self.writer).connection()))
    }

    fn timer(&self) -> Option<(LogTime, A::Command)> {
        or_unwind(&self.file, A::timer(lock(&self.writer).connection()))
    }
}

impl<A: Application> Snapshots for Sqlite<A> {
    const CODEC: &'static str = "sqlite";

    fn apply_batch(&mut self, batch: Batch<'_, Self>) -> Result<(), MachineError> {
        let applied = lock(&self.writer).batch(batch.last().index, |db| Self::apply_all(db, batch));
        applied.map_err(|error| self.file.error(error))
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        // A view needs the files in place, and so does a restart from this snapshot.
        let rescued = lock(&self.writer).rescue_if_displaced(&self.file);
        rescued.map_err(|error| self.file.error(error))?;
        let file = Arc::clone(&self.file);
        if file.check_placement().is_err() {
            // The whole directory is gone, so only the write connection has the data for a backup.
            let copy = lock(&self.writer).copy_elsewhere().map_err(|error| file.error(error))?;
            return Ok(Box::new(move |to| {
                snapshot::send(copy, to).map_err(|error| io::Error::other(file.error(error)))
            }));
        }
        let view = self.view()?;
        Ok(Box::new(move |to| {
            snapshot::write(&file, view, to).map_err(|error| io::Error::other(file.error(error)))
        }))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        snapshot::read::<A>(&self.file, from, &checkpoint)
            .and_then(|copy| lock(&self.writer).replace(&self.file, copy))
            .map_err(|error| self.file.error(error))
    }

    fn opened_at(&self) -> Opened {
        self.opened.clone()
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        lock(&self.writer).checkpoint(&checkpoint).map_err(|error| self.file.error(error))
    }

    fn check_files(&self) -> Result<(), MachineError> {
        self.file.check_placement().map_err(|error| self.file.error(error))
    }

    fn on_corruption(&mut self, report: Report) {
        self.file.on_corruption(report);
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

impl<A> fmt::Debug for Sqlite<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sqlite").field(&self.file).finish()
    }
}

/// Passes an error to the node from a method that cannot return one.
fn or_unwind<T>(file: &File, result: Result<T, impl Into<Box<dyn Error>>>) -> T {
    result.unwrap_or_else(|error| resume_unwind(Box::new(file.error(error))))
}
