//! The write connection, and the tables that hold the database's position in the log.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use rusqlite::{Connection, MAIN_DB, backup::Progress};
use skiff::{Bytes, Checkpoint, Index, Opened};
use tempfile::NamedTempFile;

use crate::{
    application::Application,
    file::{Fallible, File},
    placement,
};

/// Skiff's log makes commands durable, so only a checkpoint needs a sync.
const SETTINGS: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA foreign_keys = ON;
    PRAGMA fullfsync = ON;
    PRAGMA journal_size_limit = 67108864;
    CREATE TEMP TABLE skiff_reset (unused);";

const TABLES: &str = "
    CREATE TABLE skiff_state (version INTEGER PRIMARY KEY, checkpoint BLOB);
    CREATE TABLE skiff_batches (last INTEGER PRIMARY KEY, record BLOB NOT NULL);";

#[derive(Debug)]
pub(crate) struct Writer {
    connection: Connection,
    /// SQLite ends a transaction after some errors. Without this veto, an application that ignores
    /// one would commit its next statement without a log position.
    may_commit: Arc<AtomicBool>,
}

impl Writer {
    pub(crate) fn open(path: &Path) -> Fallible<Self> {
        let mut connection = Connection::open(path)?;
        connection.execute_batch(SETTINGS)?;
        connection.set_prepared_statement_cache_capacity(128);
        let may_commit = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&may_commit);
        connection.commit_hook(Some(move || !flag.load(Relaxed)))?;
        // The first read creates the log.
        connection.query_row("PRAGMA main.schema_version", [], |_| Ok(()))?;
        Ok(Self { connection, may_commit })
    }

    pub(crate) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Creates or upgrades the tables, and returns the position of the data.
    pub(crate) fn load<A: Application>(&self) -> Fallible<Opened> {
        // Otherwise an upgrade that rebuilds a table would delete the rows that refer to it.
        self.connection.execute_batch("PRAGMA foreign_keys = OFF")?;
        let opened = self.durably(|db| {
            if !db.table_exists(None::<&str>, "skiff_state")? {
                // Existing data belongs to no instance, so a node must adopt it or refuse it.
                let has_data = db.prepare("SELECT 1 FROM sqlite_schema")?.exists([])?;
                let foreign = has_data.then(|| Checkpoint::default().encode());
                db.execute_batch(if has_data { "" } else { A::SCHEMA })?;
                db.execute_batch(TABLES)?;
                db.execute(
                    "INSERT INTO skiff_state VALUES (?, ?)",
                    (A::VERSION, foreign.as_deref()),
                )?;
            }
            let (version, checkpoint): (u32, Option<Vec<u8>>) =
                db.query_row("SELECT * FROM skiff_state", [], |row| row.try_into())?;
            if version > A::VERSION {
                let known = A::VERSION;
                Err(format!(
                    "the data has version {version}, but this program has {known}: upgrade it"
                ))?;
            } else if version < A::VERSION {
                A::upgrade(db, version)?;
                if db.prepare("PRAGMA foreign_key_check")?.exists([])? {
                    Err(format!("the upgrade from version {version} violates a foreign key"))?;
                }
                db.execute("UPDATE skiff_state SET version = ?", [A::VERSION])?;
            }
            let Some(checkpoint) = checkpoint else { return Ok(Opened::Empty) };
            let mark = Box::new(Checkpoint::decode(&checkpoint)?.with_version(A::VERSION));
            let mut batches = db.prepare("SELECT record FROM skiff_batches ORDER BY last")?;
            let stored = batches.query_map([], |row| row.get::<_, Vec<u8>>(0).map(Bytes::from))?;
            Ok(Opened::At { mark, stored: stored.collect::<Result<_, _>>()? })
        })?;
        self.connection.execute_batch("PRAGMA foreign_keys = ON")?;
        Ok(opened)
    }

    /// Runs `apply` in a transaction, and adds the batch record that it returns.
    pub(crate) fn batch(
        &self,
        last: Index,
        apply: impl FnOnce(&Connection) -> Fallible<Bytes>,
    ) -> Fallible {
        self.atomically(|db| {
            let record = apply(db)?;
            db.prepare_cached("INSERT INTO skiff_batches VALUES (?, ?)")?
                .execute((last.0, &*record))?;
            Ok(())
        })
    }

    pub(crate) fn checkpoint(&self, checkpoint: &Checkpoint) -> Fallible {
        self.durably(|db| {
            db.execute("UPDATE skiff_state SET checkpoint = ?", [&*checkpoint.encode()])?;
            Ok(db.execute_batch("DELETE FROM skiff_batches")?)
        })
    }

    /// Puts displaced files back, from the data that only this connection still has.
    pub(crate) fn rescue_if_displaced(&mut self, file: &File) -> Fallible {
        if !file.needs_rescue() {
            return Ok(());
        }
        let copy = file.create_copy()?;
        self.connection.backup(MAIN_DB, copy.path(), None::<fn(Progress)>)?;
        self.rescue(file, copy)
    }

    /// Copies the database into the system's temporary directory.
    pub(crate) fn copy_elsewhere(&self) -> Fallible<NamedTempFile> {
        let copy = NamedTempFile::new()?;
        self.connection.backup(MAIN_DB, copy.path(), None::<fn(Progress)>)?;
        Ok(copy)
    }

    /// The old connection stays open until the new one works, so a failure loses nothing. SQLite
    /// then closes it without touching the new files, because it sees that its own has moved.
    fn rescue(&mut self, file: &File, copy: NamedTempFile) -> Fallible {
        *self = file.reopen(|path| {
            placement::rescue(path, copy)?;
            Self::open(path)
        })?;
        Ok(())
    }

    /// Moves the write-ahead log into the file. Fails while another connection is open.
    pub(crate) fn merge_log(&self) -> rusqlite::Result<()> {
        self.committing(|| self.connection.execute_batch("PRAGMA journal_mode = DELETE"))
    }

    /// Atomically and durably replaces the database.
    pub(crate) fn replace(&mut self, file: &File, copy: NamedTempFile) -> Fallible {
        if file.needs_rescue() {
            return self.rescue(file, copy);
        }
        file.close_idle();
        if self.merge_log().is_ok() {
            self.connection = Connection::open_in_memory()?;
            file.replace(copy)?;
        } else {
            // A view still reads the file, so the pages take the slower way through its log.
            self.connection.execute_batch("PRAGMA synchronous = FULL")?;
            self.connection.restore(MAIN_DB, copy.path(), None::<fn(Progress)>)?;
        }
        *self = file.reopen(Self::open)?;
        Ok(())
    }

    fn durably<T>(&self, write: impl FnOnce(&Connection) -> Fallible<T>) -> Fallible<T> {
        self.connection.execute_batch("PRAGMA synchronous = FULL")?;
        let value = self.atomically(write)?;
        self.connection.execute_batch("PRAGMA synchronous = NORMAL")?;
        Ok(value)
    }

    fn atomically<T>(&self, write: impl FnOnce(&Connection) -> Fallible<T>) -> Fallible<T> {
        let behaviour = rusqlite::TransactionBehavior::Immediate;
        let transaction = rusqlite::Transaction::new_unchecked(&self.connection, behaviour)?;
        let value = write(&transaction)?;
        self.committing(|| transaction.commit())?;
        Ok(value)
    }

    fn committing<T>(&self, commit: impl FnOnce() -> T) -> T {
        self.may_commit.store(true, Relaxed);
        let result = commit();
        self.may_commit.store(false, Relaxed);
        result
    }
}
