//! The write connection: its transactions, and the state that it caches.

mod compact;
mod reconnect;
mod replace;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use rusqlite::{OpenFlags, config::DbConfig};
use skiff::{Checkpoint, Opened};

use crate::{
    application::Application,
    catalog::{self, Catalog},
    failure::{Failure, Fallible},
    file::File,
    gate::Gate,
    header, math,
    pages::{Layout, Pages},
    sandbox::Sandbox,
    seal::{self, Seal},
    space::{self, Size, Space},
    statement::own,
    sys::Db,
};

/// Skiff's log makes commands durable, so only a checkpoint needs a sync.
const SETTINGS: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA foreign_keys = ON;
    PRAGMA fullfsync = ON;
    PRAGMA journal_size_limit = 8388608;
    CREATE TEMP TABLE skiff_reset (id INTEGER PRIMARY KEY);
    CREATE TEMP TABLE skiff_probe (id REFERENCES skiff_reset DEFERRABLE INITIALLY DEFERRED);";

/// Whether the schema has a virtual table.
const FIND_VIRTUAL: &str = "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND rootpage = 0";
/// Whether any table may have a deferred foreign key.
const FIND_DEFERRED: &str = "SELECT 1 FROM main.sqlite_schema WHERE sql LIKE '%DEFERRED%'";

#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) db: Db,
    pub(crate) sandbox: Sandbox,
    file: Arc<File>,
    /// The path of `file`, or of a copy of it.
    path: PathBuf,
    /// `false` during [`without_foreign_keys`](Self::without_foreign_keys).
    enforces_keys: bool,
    /// As of the last [`reset`](Self::reset).
    pub(crate) catalog: Catalog,
    pub(crate) space: Space,
    /// Saves a scan of the schema in each transaction.
    seal: Option<Seal>,
    /// SQLite's counter of schema changes, as of the last reset.
    schema_cookie: i64,
    may_have_deferred_keys: bool,
    pub(crate) has_virtual_tables: bool,
    /// Whether the schema has an FTS3 or FTS4 table.
    pub(crate) has_old_full_text: bool,
    /// A rollback leaves stale statistics, and stale caches in virtual tables.
    needs_reset: bool,
    /// SQLite ends a transaction after some errors. Without this veto, an application that ignores
    /// one would commit its next statement without a log position.
    may_commit: Arc<AtomicBool>,
    gate: Arc<Gate>,
}

impl Writer {
    /// Opens the database at `path`, which is `file` or a copy of it, and reads all of it to verify
    /// its seal.
    pub(crate) fn open(file: &Arc<File>, path: &Path) -> Fallible<Self> {
        let writer = match Self::open_unverified(file, path) {
            Err(Failure::Sqlite(_)) if header::names_unknown_format(path) => Err(header::CHANGED),
            opened => opened,
        }?;
        Seal::read(&writer.db, None)?.verify(&writer.db, writer.space.size)?;
        header::check(&writer.db)?;
        writer.finish_opening()
    }

    /// Opens a copy whose pages SQLite has rearranged, and seals it again.
    fn open_rearranged(file: &Arc<File>, path: &Path) -> Fallible<Self> {
        let mut writer = Self::open_unverified(file, path)?.finish_opening()?;
        writer.transaction(|_| Ok(()))?;
        Ok(writer)
    }

    fn open_unverified(file: &Arc<File>, path: &Path) -> Fallible<Self> {
        let writer = Self::connect(file, path, Arc::default())?;
        let frame_count = space::checkpoint(&writer.db, space::CheckpointMode::NOOP)?.frames;
        let layout = Layout {
            page_bytes: writer.space.page_bytes,
            page_count: writer.space.size.pages,
            frame_count,
        };
        let read = |part, offset, buffer: &mut [u8]| writer.db.read_file(part, offset, buffer);
        writer.db.pages().load(layout, read)?;
        Ok(writer)
    }

    fn connect(file: &Arc<File>, path: &Path, pages: Arc<Pages>) -> Fallible<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut db = file.connect(path, flags, pages)?;
        // Closing would otherwise move a foreign write-ahead log into an intact file.
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        if Size::of(&db)?.pages == 0 {
            // Only an empty file can change this without a copy.
            db.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
        }
        db.execute_batch(SETTINGS)?;
        db.set_prepared_statement_cache_capacity(128);
        let may_commit = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&may_commit);
        db.commit_hook(Some(move || !flag.load(Relaxed)))?;
        let sandbox = Sandbox::install(&mut db)?;
        // This is also the first read, which creates the write-ahead log.
        let space = Space::of(&db)?;
        Ok(Self {
            db,
            sandbox,
            file: Arc::clone(file),
            path: path.to_owned(),
            enforces_keys: true,
            catalog: Catalog::default(),
            space,
            seal: None,
            schema_cookie: 0,
            may_have_deferred_keys: false,
            has_virtual_tables: false,
            has_old_full_text: false,
            needs_reset: false,
            may_commit,
            gate: Arc::clone(&file.readers.gate),
        })
    }

    fn finish_opening(mut self) -> Fallible<Self> {
        self.db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false)?;
        self.reset()?;
        Ok(self)
    }

    /// Creates or upgrades the tables, and returns the position of the data.
    pub(crate) fn load<A: Application>(&mut self) -> Fallible<Opened> {
        self.without_foreign_keys(|writer| {
            let sandbox = writer.sandbox.clone();
            writer.durably(|db| {
                space::vacuum_only_on_request(db)?;
                catalog::prepare::<A>(db, &sandbox)
            })
        })?;
        // `SCHEMA` and `upgrade` run only at one start, and may leave settings behind.
        self.reconnect()?;
        catalog::position(&self.db, A::VERSION)
    }

    /// Gives the connection the state of a new one, which is the same on every node: no prepared
    /// statements, no open virtual tables, and the schema and statistics as they are stored.
    pub(crate) fn reset(&mut self) -> Fallible {
        // Before the rules, a command may rely on the temporary table of an earlier one.
        if self.sandbox.is_tainted() && Catalog::read(&self.db)?.rules.is_some() {
            self.needs_reset = true;
            return self.reconnect();
        }
        self.db.flush_prepared_statement_cache();
        // Without spilling, the seal could not see a transaction's pages.
        self.db.execute_batch("PRAGMA writable_schema = RESET; PRAGMA cache_spill = ON")?;
        self.needs_reset = false;
        self.has_virtual_tables = self.db.prepare(FIND_VIRTUAL)?.exists([])?;
        self.has_old_full_text =
            self.has_virtual_tables && Seal::read(&self.db, None)?.has_late_writers;
        self.may_have_deferred_keys = self.db.prepare(FIND_DEFERRED)?.exists([])?;
        let had_second_rules = self.catalog.has_second_rules;
        self.catalog = Catalog::read(&self.db)?;
        if self.catalog.has_second_rules && !had_second_rules {
            math::register(&self.db)?;
            // The schema's expressions were resolved without these functions.
            return self.reset();
        }
        self.schema_cookie = seal::schema_cookie(&self.db)?;
        if self.catalog.rules.is_some() {
            self.sandbox.enforce_rules(&self.db, self.has_old_full_text)?;
        }
        Ok(())
    }

    pub(crate) fn has_schema_changed(&self) -> Fallible<bool> {
        Ok(seal::schema_cookie(&self.db)? != self.schema_cookie)
    }

    pub(crate) fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Fallible {
        self.durably(|db| catalog::set_checkpoint(db, checkpoint))
    }

    /// Runs one of Skiff's statements. Its text must come from [`own`].
    pub(crate) fn execute(&self, statement: &'static str) -> Fallible {
        self.db.prepare_cached(statement)?.execute([])?;
        Ok(())
    }

    /// Keeps `last_insert_rowid()` and `changes()` from depending on restarts or batches.
    pub(crate) fn forget_last_changes(&self) -> Fallible {
        if self.catalog.rules.is_none() {
            // In release 0.1.1, `changes()` started at one.
            return self.execute(own!("REPLACE INTO temp.skiff_reset (rowid) VALUES (0)"));
        }
        self.db.clear_last_row_id();
        self.execute(own!("DELETE FROM skiff_seal WHERE false"))
    }

    /// Makes full-text indexes write their pending changes, which they do at any savepoint.
    pub(crate) fn flush_virtual_tables(&self) -> rusqlite::Result<()> {
        self.db.prepare_cached(own!("SAVEPOINT skiff_flush"))?.execute([])?;
        self.db.prepare_cached(own!("RELEASE skiff_flush"))?.execute([])?;
        Ok(())
    }

    /// Whether the open transaction violates a deferred foreign key. `may_be_new` tells whether the
    /// schema may have gained one since the last reset.
    ///
    /// SQLite counts violations until the commit. A command that repairs an older violation can make
    /// that count negative, which would fail the commit, or hide a later command's violation. Only a
    /// positive count can be read, so a probe adds one to find a negative count.
    pub(crate) fn violates_deferred_key(&self, may_be_new: bool) -> Fallible<bool> {
        if self.db.counts_key_violations() {
            return Ok(true);
        }
        if self.may_have_deferred_keys || may_be_new {
            self.execute(own!("INSERT INTO temp.skiff_probe VALUES (1)"))?;
            let was_negative = !self.db.counts_key_violations();
            self.execute(own!("DELETE FROM temp.skiff_probe"))?;
            if was_negative {
                self.forget_key_violations()?;
            }
        }
        Ok(false)
    }

    pub(crate) fn forget_key_violations(&self) -> Fallible {
        Ok(self.db.execute_batch("PRAGMA defer_foreign_keys = OFF")?)
    }

    pub(crate) fn begin(&mut self) -> Fallible {
        if self.needs_reset {
            self.reset()?;
        }
        self.db.pages().begin();
        self.execute(own!("BEGIN IMMEDIATE"))
    }

    /// Does nothing if SQLite has already ended the transaction.
    pub(crate) fn rollback(&mut self) -> Fallible {
        // The next change of the schema would reuse the cookie of a discarded one.
        self.seal = None;
        self.needs_reset = true;
        if !self.db.is_autocommit() {
            self.execute(own!("ROLLBACK"))?;
        }
        self.db.pages().begin();
        Ok(())
    }

    /// Seals and commits the transaction. After [`Failure::Full`], nothing is committed.
    pub(crate) fn commit(&mut self) -> Fallible {
        let seal = Seal::read(&self.db, self.seal)?;
        self.seal = Some(seal);
        if seal.has_late_writers {
            seal.write_pending(&self.db)?;
            self.commit_unsealed()?;
        } else if self.commit_sealed(seal)? {
            return Ok(());
        }
        // A virtual table may have written during the commit, so the seal needs another one.
        let resealed = self.waiting_for_space(|writer| {
            writer.begin()?;
            writer.commit_sealed(seal)
        });
        match resealed {
            Ok(_) => Ok(()),
            // The caller would apply the committed transaction again.
            Err(full @ Failure::Full) => Err(Failure::Io(io::Error::other(full.to_string()))),
            Err(failure) => Err(failure),
        }
    }

    /// Returns whether the seal matches the committed state.
    fn commit_sealed(&mut self, seal: Seal) -> Fallible<bool> {
        let size = Size::of(&self.db)?;
        let checksum = seal.write(&self.db, size)?;
        self.committing(|| self.execute(own!("COMMIT")))?;
        self.committed(size);
        Ok(checksum == seal.compute(&self.db, size))
    }

    fn commit_unsealed(&mut self) -> Fallible {
        self.committing(|| self.execute(own!("COMMIT")))?;
        self.committed(Size::of(&self.db)?);
        Ok(())
    }

    fn committed(&mut self, size: Size) {
        self.space.size = size;
        self.db.pages().commit(size.pages);
    }

    /// Runs `write` in a transaction.
    pub(crate) fn transaction(&mut self, write: impl FnOnce(&Db) -> Fallible) -> Fallible {
        self.begin()?;
        let result = write(&self.db)
            .and_then(|()| Ok(self.flush_virtual_tables()?))
            .and_then(|()| self.commit());
        if result.is_err() {
            self.rollback()?;
        }
        result
    }

    fn durably(&mut self, write: impl Fn(&Db) -> Fallible) -> Fallible {
        // A later reset could replace the connection, and so lose the setting.
        if self.needs_reset {
            self.reset()?;
        }
        self.db.execute_batch("PRAGMA synchronous = FULL")?;
        self.waiting_for_space(|writer| writer.transaction(&write))?;
        Ok(self.db.execute_batch("PRAGMA synchronous = NORMAL")?)
    }

    /// With foreign keys, rebuilding a table would delete the rows that refer to it. The setting
    /// cannot change inside a transaction.
    pub(crate) fn without_foreign_keys<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Fallible<T>,
    ) -> Fallible<T> {
        self.enforce_keys(false)?;
        let result = run(self);
        // Also after a failure, because the connection stays in use after a full disk.
        let restored = self.enforce_keys(true);
        let value = result?;
        restored?;
        Ok(value)
    }

    fn enforce_keys(&mut self, enforces: bool) -> Fallible {
        self.enforces_keys = enforces;
        Ok(self.db.pragma_update(None, "foreign_keys", enforces)?)
    }

    /// Repeats `attempt` for as long as it finds the disk full, or until the node stops. Each failed
    /// attempt is rolled back, which returns its space to Skiff's log.
    pub(crate) fn waiting_for_space<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Fallible<T>,
    ) -> Fallible<T> {
        space::wait_for_space(|| {
            let result = attempt(self);
            if let Err(Failure::Full) = result {
                self.rollback()?;
                self.release_log()?;
            }
            result
        })
    }

    pub(crate) fn committing<T>(&self, commit: impl FnOnce() -> T) -> T {
        self.may_commit.store(true, Relaxed);
        let result = self.gate.closed_during(commit);
        self.may_commit.store(false, Relaxed);
        result
    }
}
