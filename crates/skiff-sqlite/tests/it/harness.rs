//! An application that runs any SQL, and replicas whose batches and restarts a test chooses.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Checkpoint, Encoded, Index, LogTime, Snapshots, StateMachine, Term, internal::Environment,
};
use skiff_replica::{
    Applier, Apply, ApplyError, Token,
    core::{Entry, Payload, Secret},
};
use skiff_sqlite::{
    Application, DEFAULT_STEP_LIMIT, DEFAULT_WRITE_LIMIT, Migration, Rejection, Sqlite,
    Transaction, migration_failure,
    rusqlite::{
        self, Batch, Connection, Result, fallible_iterator::FallibleIterator,
        functions::FunctionFlags, types::ValueRef,
    },
    schema_version,
};
use tempfile::{TempDir, tempdir};

pub(crate) const FILE: &str = "machine-test.db";
/// The command at which `apply` panics.
pub(crate) const PANIC: &str = "panic";
/// A statement with this prefix is put into the cache, but does not run.
pub(crate) const ONLY_PREPARE: &str = "PREPARE ";
/// In place of a statement, this calls the crate's functions that take a connection.
pub(crate) const CALL_FUNCTIONS: &str = "call functions";
/// 2001-09-09 01:46:40, the wall clock of every environment entry at log time zero.
const ORIGIN: u64 = 1_000_000_000 * SECOND;
const SECOND: u64 = 1_000_000_000;

/// Rows as text, with `|` between their values.
pub(crate) type Rows = Vec<String>;
pub(crate) type Response = std::result::Result<Rows, Rejection>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Command {
    pub(crate) sql: String,
    pub(crate) step_limit: Option<u64>,
    pub(crate) write_limit: Option<u64>,
    pub(crate) required_version: u32,
    pub(crate) retries_migration: bool,
    pub(crate) ignores_errors: bool,
    /// The size of an item to emit.
    pub(crate) item_bytes: usize,
}

impl From<&str> for Command {
    fn from(sql: &str) -> Self {
        Self { sql: sql.to_owned(), ..Self::default() }
    }
}

/// Version 1 adds a column, version 2 a unique index, and version 3 can do without that index.
pub(crate) struct Sql<const VERSION: u32 = 0>;

const MIGRATIONS: &[Migration] = &[
    Migration::sql(0, 1, "ALTER TABLE t ADD w; UPDATE t SET w = v * 10"),
    Migration::function(1, 2, |db| db.execute_batch("CREATE UNIQUE INDEX by_v ON t (v)")),
    Migration::sql(2, 3, ""),
    Migration::sql(1, 3, "CREATE INDEX by_v ON t (v)"),
];

impl<const VERSION: u32> Application for Sql<VERSION> {
    type Command = Command;
    type Response = Rows;
    type Query = String;
    type Answer = Rows;

    const SCHEMA: &str = match VERSION {
        0 => "CREATE TABLE t (id INTEGER PRIMARY KEY, v)",
        _ => "CREATE TABLE t (id INTEGER PRIMARY KEY, v, w)",
    };
    const VERSION: u32 = VERSION;
    const MIGRATIONS: &[Migration] = MIGRATIONS.split_at([0, 1, 2, 4][VERSION as usize]).0;

    fn apply(db: &mut Transaction<'_>, command: Command, _: At) -> Result<Rows> {
        assert_ne!(command.sql, PANIC);
        if command.retries_migration {
            db.retry_migration();
        }
        if command.item_bytes > 0 {
            db.emit(&skiff::Raw(vec![1; command.item_bytes].into()))?;
        }
        let mut rows = Vec::new();
        for statement in command.sql.split(";\n") {
            if statement == CALL_FUNCTIONS {
                rows.push(format!("{}|{:?}", schema_version(db)?, migration_failure(db)?));
                continue;
            }
            if let Some(statement) = statement.strip_prefix(ONLY_PREPARE) {
                db.prepare_cached(statement)?;
                continue;
            }
            // Like most applications, it uses the cache, which differs between nodes.
            let result = db.prepare_cached(statement).and_then(|mut it| collect(it.raw_query()));
            match result {
                Ok(more) => rows.extend(more),
                Err(_) if command.ignores_errors => {}
                Err(error) => return Err(error),
            }
        }
        Ok(rows)
    }

    fn query(db: &Connection, sql: String) -> Result<Rows> {
        let mut rows = Vec::new();
        let mut statements = Batch::new(db, &sql);
        while let Some(mut statement) = statements.next()? {
            rows.extend(collect(statement.raw_query())?);
        }
        Ok(rows)
    }

    fn configure(db: &Connection) -> Result<()> {
        // An existing file ignores this, and so must its copies.
        db.execute_batch("PRAGMA page_size = 4096")?;
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        db.create_scalar_function("twice", 1, flags, |context| {
            Ok(context.get::<i64>(0)?.wrapping_mul(2))
        })?;
        db.create_collation("by_length", |one, other| one.len().cmp(&other.len()))
    }

    /// Runs the statements in the table `timer`, if a test has created it.
    fn timer(db: &Connection) -> Result<Option<(LogTime, Command)>> {
        if db.table_exists(None, "timer")? {
            for sql in query(db, "SELECT * FROM timer") {
                collect(db.prepare_cached(&sql)?.raw_query())?;
            }
        }
        Ok(None)
    }

    fn required_version(command: &Command) -> u32 {
        command.required_version
    }

    fn step_limit(command: &Command) -> u64 {
        command.step_limit.unwrap_or(DEFAULT_STEP_LIMIT)
    }

    fn write_limit(command: &Command) -> u64 {
        command.write_limit.unwrap_or(DEFAULT_WRITE_LIMIT)
    }

    fn frees_space(command: &Command) -> bool {
        command.sql.starts_with("DELETE")
    }
}

fn collect(mut rows: rusqlite::Rows<'_>) -> Result<Rows> {
    let mut all = Vec::new();
    while let Some(row) = rows.next()? {
        let values =
            (0..row.as_ref().column_count()).map(|column| match row.get_ref_unwrap(column) {
                ValueRef::Null => "NULL".to_owned(),
                ValueRef::Integer(integer) => integer.to_string(),
                ValueRef::Real(real) => format!("{real:?}"),
                ValueRef::Text(text) => text.escape_ascii().to_string(),
                ValueRef::Blob(blob) => format!("x'{}'", blob.escape_ascii()),
            });
        all.push(values.collect::<Vec<_>>().join("|"));
    }
    Ok(all)
}

pub(crate) fn query(db: &Connection, sql: &str) -> Rows {
    <Sql>::query(db, sql.to_owned()).unwrap()
}

/// Selects the numbers from 1 to `count` as `i`.
pub(crate) fn series(count: usize) -> String {
    format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count})")
}

/// Inserts `count` rows with random values of this size into `t`.
pub(crate) fn fill(count: usize, bytes: usize) -> String {
    format!("{} INSERT INTO t (v) SELECT randomblob({bytes}) FROM n", series(count))
}

/// The committed entries of a cluster. Each is one second after its predecessor.
#[derive(Default)]
pub(crate) struct Log(pub(crate) Vec<Entry>);

impl Log {
    /// The log of a cluster whose members all have the rules.
    pub(crate) fn new() -> Self {
        let mut log = Self::default();
        log.environment(0);
        log
    }

    pub(crate) fn of(commands: &[&str]) -> Self {
        let mut log = Self::new();
        commands.iter().for_each(|sql| log.push(*sql));
        log
    }

    pub(crate) fn push(&mut self, command: impl Into<Command>) {
        self.append(Payload::Command(command.into().encode().unwrap()));
    }

    pub(crate) fn environment(&mut self, machine_version: u32) {
        let unix_time = ORIGIN + self.0.len() as u64 * SECOND;
        let environment = Environment { unix_time, machine_version };
        self.append(Payload::Session(environment.encode_second_form()));
    }

    /// The entry of a cluster in which a member runs release 0.1.2.
    pub(crate) fn first_environment(&mut self, machine_version: u32) {
        let unix_time = ORIGIN + self.0.len() as u64 * SECOND;
        self.append(Payload::Session(Environment { unix_time, machine_version }.encode()));
    }

    /// The first of these entries starts the third rules.
    pub(crate) fn secret(&mut self, byte: u8) {
        self.append(Payload::Secret(Secret([byte; 16])));
    }

    pub(crate) fn append(&mut self, payload: Payload) {
        let count = self.0.len() as u64;
        let time = LogTime(count * SECOND);
        self.0.push(Entry { term: Term(1), index: Index(count + 1), time, payload });
    }
}

/// One node's state machine, without the node.
pub(crate) struct ReplicaOf<A: Application> {
    pub(crate) applier: Applier<Sqlite<A>>,
    pub(crate) dir: TempDir,
}

pub(crate) type Replica<const VERSION: u32 = 0> = ReplicaOf<Sql<VERSION>>;

impl<A: Application<Response = Rows>> ReplicaOf<A> {
    pub(crate) fn new() -> Self {
        let mut replica = Self::open(tempdir().unwrap());
        replica.checkpoint();
        replica
    }

    /// A replica on a database that another program has created with this pragma.
    pub(crate) fn adopting(pragma: &str) -> Self {
        let dir = tempdir().unwrap();
        let schema = format!("PRAGMA {pragma}; {}", A::SCHEMA);
        Connection::open(file(dir.path(), "")).unwrap().execute_batch(&schema).unwrap();
        Self::open(dir)
    }

    pub(crate) fn open(dir: TempDir) -> Self {
        Self { applier: Applier::new(Sqlite::open(dir.path().join(FILE)).unwrap()), dir }
    }

    pub(crate) fn machine(&self) -> &Sqlite<A> {
        self.applier.machine()
    }

    pub(crate) fn file(&self, suffix: &str) -> PathBuf {
        file(self.dir.path(), suffix)
    }

    /// Applies at most `count` further entries as one batch, and returns the commands' responses.
    pub(crate) fn try_apply(
        &mut self,
        log: &Log,
        count: usize,
    ) -> std::result::Result<Vec<Response>, ApplyError> {
        let position = |index: Index| usize::try_from(index.0).unwrap();
        let applied = position(self.applier.applied());
        let end = applied.saturating_add(count).min(log.0.len());
        // As on a node, the entries since the checkpoint are replayed after a restart.
        let entries = log.0[position(self.applier.sessions_at())..end].to_vec();
        let commands =
            log.0[applied..end].iter().filter(|it| matches!(it.payload, Payload::Command(_)));
        let tokens = commands.map(|entry| (entry.index, Token(entry.index.0))).collect();
        let mut responses = Vec::new();
        self.applier.apply(&Apply { entries, tokens }, &mut responses)?;
        Ok(responses.into_iter().map(|(_, response)| response).collect())
    }

    /// Applies the rest of the log, in batches of this size.
    pub(crate) fn apply(&mut self, log: &Log, batch: usize) -> Vec<Response> {
        let mut responses = self.try_apply(log, 0).unwrap();
        while self.applier.applied().0 < log.0.len() as u64 {
            responses.extend(self.try_apply(log, batch).unwrap());
        }
        responses
    }

    pub(crate) fn checkpoint(&mut self) {
        self.applier.checkpoint(self.position()).unwrap();
    }

    fn position(&self) -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        checkpoint.position.index = self.applier.applied();
        checkpoint
    }

    /// Closes the database, and returns its directory.
    pub(crate) fn stop(self) -> TempDir {
        self.dir
    }

    /// The files that a kill would leave now.
    pub(crate) fn killed(&self) -> TempDir {
        let dir = tempdir().unwrap();
        for suffix in ["", "-wal"] {
            fs::copy(self.file(suffix), file(dir.path(), suffix)).unwrap();
        }
        dir
    }

    pub(crate) fn snapshot(&self) -> std::io::Result<Snapshot> {
        let mut content = Vec::new();
        self.applier.view(self.applier.applied()).unwrap()(&mut content)?;
        let checkpoint = self.position().with_version(self.machine().snapshot_version());
        Ok(Snapshot { content, checkpoint })
    }

    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        self.applier.restore(&snapshot.content, snapshot.checkpoint.clone()).unwrap();
    }

    pub(crate) fn query(&self, sql: &str) -> Rows {
        query(&self.machine().view().unwrap(), sql)
    }

    pub(crate) fn digest(&self) -> u64 {
        self.machine().digest().unwrap()
    }
}

pub(crate) struct Snapshot {
    pub(crate) content: Vec<u8>,
    pub(crate) checkpoint: Checkpoint,
}

pub(crate) fn file(dir: &Path, suffix: &str) -> PathBuf {
    dir.join(format!("{FILE}{suffix}"))
}

/// The schema, and all rows of all tables that the application can see, with their row IDs.
pub(crate) fn dump(db: &Connection) -> Rows {
    let mut all = query(db, "SELECT type, name, sql FROM sqlite_schema ORDER BY name");
    let tables = "SELECT name, wr FROM pragma_table_list WHERE type IN ('table', 'shadow')
        AND name NOT LIKE 'skiff%' AND name NOT LIKE 'sqlite%schema' ORDER BY name";
    for table in query(db, tables) {
        let (name, without_row_id) = table.split_once('|').unwrap();
        let mut columns = query(db, &format!("SELECT name FROM pragma_table_info('{name}')"));
        if without_row_id == "0" {
            columns.push("_rowid_".to_owned());
        }
        all.extend(query(db, &format!("SELECT '{name}', [{}] FROM {name}", columns.join("], ["))));
    }
    all
}

/// Applies the log in one batch, entry by entry, and with a restart after each entry. Asserts that
/// the responses and the rows agree, and returns the responses and one of the replicas.
pub(crate) fn agreed(log: &Log) -> (Vec<Response>, Replica) {
    let mut whole = Replica::new();
    let responses = whole.apply(log, usize::MAX);

    let mut single = <Replica>::new();
    assert_eq!(single.apply(log, 1), responses);

    let mut restarted = <Replica>::new();
    let mut after_restarts = Vec::new();
    for _ in &log.0 {
        after_restarts.extend(restarted.try_apply(log, 1).unwrap());
        restarted = Replica::open(restarted.killed());
    }
    assert_eq!(after_restarts, responses);

    for other in [single, restarted] {
        assert_eq!(dump(&other.machine().view().unwrap()), dump(&whole.machine().view().unwrap()));
        assert_eq!(other.digest(), whole.digest());
    }
    (responses, whole)
}

/// The agreed response to `sql`, which follows `setup` and lies between two inserts that must stay.
pub(crate) fn response_to(setup: &[&str], sql: impl Into<Command>) -> Response {
    let mut log = Log::of(setup);
    log.push("INSERT INTO t VALUES (-1, 'before')");
    log.push(sql);
    log.push("INSERT INTO t VALUES (-2, 'after')");
    let (mut responses, replica) = agreed(&log);
    let response = responses.remove(setup.len() + 1);
    assert!(responses.iter().all(Response::is_ok), "{responses:?}");
    assert_eq!(replica.query("SELECT v FROM t WHERE id < 0"), ["after", "before"]);
    if response.is_err() {
        assert_eq!(replica.query("SELECT v FROM t WHERE v = 'undone'"), [""; 0]);
    }
    response
}
