//! The trait that users implement.

use std::ops::Deref;

use rusqlite::{Connection, Error, Result, ffi};
use serde::{Serialize, de::DeserializeOwned};
use skiff::{At, Bytes, Emitted, Encoded, LogTime};

use crate::migration::Migration;

/// The default of [`Application::step_limit`].
pub const DEFAULT_STEP_LIMIT: u64 = 500_000_000;

/// The default of [`Application::write_limit`]: 24 MiB.
pub const DEFAULT_WRITE_LIMIT: u64 = 24 << 20;

/// The schema, commands and queries of a replicated database. All state is in the database.
pub trait Application: 'static {
    /// The command type.
    type Command: Encoded;
    /// The result of a command that was not [rejected](crate::Rejection).
    type Response: Serialize + DeserializeOwned + Send + 'static;
    /// The query type.
    type Query: Encoded + Clone;
    /// The result of a query.
    type Answer: Encoded;

    /// The statements that create a new database of the current version.
    const SCHEMA: &'static str;

    /// See [`StateMachine::VERSION`](skiff::StateMachine::VERSION).
    const VERSION: u32 = 0;

    /// The steps from older schemas to that of [`VERSION`](Self::VERSION). Each runs at one index of
    /// the log, once all members have its version. Until then `apply` and `query` see the older
    /// schema; [`schema_version`](crate::schema_version) tells which.
    const MIGRATIONS: &'static [Migration] = &[];

    /// Applies a command atomically. After a rollback, a node may call it again for the same
    /// command, so it must have no effect outside the database.
    ///
    /// # Errors
    ///
    /// Pass every error on with `?`. One that all nodes share undoes the command and becomes its
    /// [`Rejection`](crate::Rejection). A local fault stops the node, and a full disk makes it wait.
    fn apply(db: &mut Transaction<'_>, command: Self::Command, at: At) -> Result<Self::Response>;

    /// Answers a client's query from a [`View`](crate::View), while commands continue. Its
    /// statements are interrupted at the client's deadline, and when the node stops.
    ///
    /// # Errors
    ///
    /// An error fails only this query, unless it shows that the database is corrupt.
    fn query(db: &Connection, query: Self::Query) -> Result<Self::Answer>;

    /// Registers functions and collations. It is called for every new connection. Those that
    /// commands or the schema use must give the same results on all nodes.
    ///
    /// # Errors
    ///
    /// An error fails the start of the node, or the query that needs the connection.
    fn configure(db: &Connection) -> Result<()> {
        let _ = db;
        Ok(())
    }

    /// Converts data that predates [`MIGRATIONS`](Self::MIGRATIONS): a database whose version
    /// `from` is older than the first step, or than [`VERSION`](Self::VERSION) if there are no
    /// steps. It must produce that version. It runs in one transaction, when the database is opened
    /// or restored. Foreign keys are checked at the end, and their actions do not run.
    ///
    /// Keep it for the versions that were deployed without a step, even after every member has
    /// converted its database: a new member replays their log, and a backup may hold their data.
    ///
    /// Add each further version to `MIGRATIONS` instead. Each node calls this function at another
    /// index, so replicas diverge unless the change commutes with every command.
    ///
    /// # Errors
    ///
    /// An error fails the opening or the restore. The default changes nothing, and fails if
    /// `MIGRATIONS` has steps, because none of them applies to this data.
    fn upgrade(db: &Connection, from: u32) -> Result<()> {
        let _ = db;
        if Self::MIGRATIONS.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "the data has version {from}, for which `Application::MIGRATIONS` has no step: put the \
             older migrations back"
        );
        Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(problem)))
    }

    /// See [`StateMachine::required_version`](skiff::StateMachine::required_version). The command is
    /// also rejected while the schema is older than this version.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// The most instructions of SQLite's virtual machine that a command may execute, to the nearest
    /// thousand. It decides the command's result, so change it only for commands that are new.
    fn step_limit(command: &Self::Command) -> u64 {
        let _ = command;
        DEFAULT_STEP_LIMIT
    }

    /// The most bytes of rows and index entries that a command may add, beyond its own encoded size.
    /// A command may always add a quarter of what the database holds. `u64::MAX` removes the limit.
    /// The limit decides the command's result, so change it only for commands that are new.
    /// By default, a command that [frees space](Self::frees_space) has no limit.
    fn write_limit(command: &Self::Command) -> u64 {
        // Checking a large deletion would take space just when the disk is short of it.
        if Self::frees_space(command) { u64::MAX } else { DEFAULT_WRITE_LIMIT }
    }

    /// See [`StateMachine::frees_space`](skiff::StateMachine::frees_space).
    fn frees_space(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// See [`StateMachine::timer`](skiff::StateMachine::timer). It runs after each batch, so its
    /// statement should use an index.
    fn timer(db: &Connection) -> Result<Option<(LogTime, Self::Command)>> {
        let _ = db;
        Ok(None)
    }

    /// Replaces the default [digest](skiff::StateMachine::digest), which covers the rows of all
    /// tables. It reads a view, while commands continue. `None` selects the default.
    fn digest(db: &Connection) -> Result<Option<u64>> {
        let _ = db;
        Ok(None)
    }
}

/// The database as one command sees it. It dereferences to a [`Connection`].
#[derive(Debug)]
pub struct Transaction<'a> {
    connection: &'a Connection,
    pub(crate) items: Vec<Bytes>,
    /// Their size, as [`Emitted::BYTES_MAX`] counts it.
    bytes: usize,
    pub(crate) retries_migration: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) const fn new(connection: &'a Connection) -> Self {
        Self { connection, items: Vec::new(), bytes: 0, retries_migration: false }
    }

    /// Has a [migration](Migration) that failed run again right after this command, unless the
    /// command is rejected. Call it from the command that corrects the data.
    pub const fn retry_migration(&mut self) {
        self.retries_migration = true;
    }

    /// Adds an item to this command in the [feed](skiff::Feed), unless the command is rejected.
    ///
    /// # Errors
    ///
    /// If the item cannot be encoded, or the items exceed [`Emitted::BYTES_MAX`]. That is a
    /// [`Rejection::InvalidValue`](crate::Rejection::InvalidValue).
    pub fn emit(&mut self, item: &impl Encoded) -> Result<()> {
        let item = item.encode().map_err(|error| Error::ToSqlConversionFailure(error.into()))?;
        let bytes = self.bytes + size_of::<u32>() + item.len();
        let limit = Emitted::BYTES_MAX;
        if bytes > limit {
            let reason = format!("items of {bytes} bytes exceed {limit}: split the command");
            return Err(Error::ToSqlConversionFailure(reason.into()));
        }
        self.bytes = bytes;
        self.items.push(item);
        Ok(())
    }
}

impl Deref for Transaction<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection
    }
}
