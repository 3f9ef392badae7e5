//! Skiff's own tables in the database.
//!
//! | Table | Content |
//! |---|---|
//! | `skiff_state` | The schema's version, and the last checkpoint |
//! | `skiff_batches` | The record of each batch since that checkpoint |
//! | `skiff_rules` | The latest environment entry, and why a migration has failed |
//! | `skiff_seal` | The [checksum](crate::seal) of the database |
//! | `skiff_migration_runs` | The [record] of each migration |
//! | `skiff_secret` | The cluster's secret, from which SQL's random values follow |
//!
//! The first environment entry creates `skiff_rules` and `skiff_seal`. The leader appends that
//! entry only once no member runs release 0.1.1, which would neither follow the
//! [rules](crate::sandbox) nor update the seal. Likewise, the first entry of the second form
//! creates `skiff_migration_runs`, and the second rules apply to a database that has this table.
//! The first secret entry creates `skiff_secret`, and with it starts the third rules.

use rusqlite::{Connection, OptionalExtension, Result};
use skiff::{
    At, Bytes, Checkpoint, Index, LogTime, MigrationOutcome, Opened, core::Secret,
    internal::Environment,
};

use crate::{
    adoption,
    application::Application,
    failure::{Failure, Fallible},
    math,
    migration::{self, record},
    sandbox::{Conditions, Role, Sandbox},
    script, seal,
    statement::own,
    sys::Db,
};

/// The last two are temporary tables of the write connection.
pub(crate) const OWN_TABLES: [&str; 8] = [
    "skiff_state",
    "skiff_batches",
    "skiff_rules",
    "skiff_seal",
    record::NAME,
    "skiff_secret",
    "skiff_reset",
    "skiff_probe",
];

const FIRST_TABLES: &str = "
    CREATE TABLE skiff_state (version INTEGER PRIMARY KEY, checkpoint BLOB);
    CREATE TABLE skiff_batches (last INTEGER PRIMARY KEY, record BLOB NOT NULL);";

const RULES_TABLE: &str = "
    CREATE TABLE IF NOT EXISTS skiff_rules (
        id INTEGER PRIMARY KEY, origin INTEGER NOT NULL, target INTEGER NOT NULL, failure TEXT,
        log_index INTEGER, log_time INTEGER, random INTEGER)";

const SECRET_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS skiff_secret (id INTEGER PRIMARY KEY, secret BLOB NOT NULL)";

const NANOS_PER_MS: u64 = 1_000_000;

/// The version of the schema that this connection sees. During a rolling upgrade it is lower than
/// [`Application::VERSION`], until the [migration](crate::Migration) has run.
///
/// # Errors
///
/// If the database cannot be read.
pub fn schema_version(db: &Connection) -> Result<u32> {
    db.prepare_cached("SELECT version FROM main.skiff_state")?.query_row([], |row| row.get(0))
}

/// The reason why the last [migration](crate::Migration) has failed, if it has.
///
/// # Errors
///
/// If the database cannot be read.
pub fn migration_failure(db: &Connection) -> Result<Option<String>> {
    Ok(Rules::read(db)?.and_then(|rules| rules.failure))
}

/// The replicated part of the tables, which each command needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) version: u32,
    /// `None` before the first environment entry. Commands then run as in release 0.1.1.
    pub(crate) rules: Option<Rules>,
    pub(crate) has_second_rules: bool,
    /// A copy of the session table's, because a migration may run while the database is opened.
    pub(crate) secret: Option<Secret>,
    last_run: Option<record::Run>,
}

#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// The wall clock at log time zero, in milliseconds since the Unix epoch.
    origin: i64,
    /// The version that all members have reached.
    pub(crate) target: u32,
    pub(crate) failure: Option<String>,
    /// The entry that made a migration due. A crash may delay the migration, but must not change
    /// its time or its random numbers.
    pub(crate) trigger: At,
}

impl Catalog {
    pub(crate) fn read(db: &Connection) -> Fallible<Self> {
        if !has_table(db, "skiff_state")? {
            return Ok(Self::default());
        }
        let has_second_rules = has_table(db, record::NAME)?;
        let last_run = if has_second_rules { record::last(db)? } else { None };
        Ok(Self {
            version: schema_version(db)?,
            rules: Rules::read(db)?,
            has_second_rules,
            secret: secret(db)?,
            last_run,
        })
    }

    pub(crate) const fn has_third_rules(&self) -> bool {
        self.secret.is_some()
    }

    pub(crate) fn last_migration<A: Application>(&self) -> Option<MigrationOutcome> {
        let rules = self.rules.as_ref()?;
        let failure = rules.failure.clone();
        let is_due =
            failure.is_none() && migration::next::<A>(self.version, rules.target).is_some();
        match self.last_run {
            _ if is_due => None,
            Some(run) => Some(MigrationOutcome::new(run.index, run.hash, failure)),
            // The first rules record nothing to compare, but a failure must still be reported.
            None if failure.is_some() => {
                Some(MigrationOutcome::new(rules.trigger.index, 0, failure))
            }
            None => None,
        }
    }
}

impl Rules {
    fn read(db: &Connection) -> Result<Option<Self>> {
        if !has_table(db, "skiff_rules")? {
            return Ok(None);
        }
        // Columns are read by position, because a pragma of the application can change their names.
        let select =
            "SELECT origin, target, failure, log_index, log_time, random FROM main.skiff_rules";
        db.query_row(select, [], |row| {
            let (origin, target, failure, index, time, random) = row.try_into()?;
            let mut trigger = At::default();
            trigger.index = Index(index);
            trigger.time = LogTime(time);
            trigger.random = i64::cast_unsigned(random);
            Ok(Some(Self { origin, target, failure, trigger }))
        })
    }

    /// The date of an entry, in milliseconds since the Unix epoch.
    pub(crate) const fn time_of(&self, at: At) -> i64 {
        self.origin + milliseconds(at.time.0)
    }
}

/// Creates or upgrades the tables of a database that is being opened, in the caller's transaction.
pub(crate) fn prepare<A: Application>(db: &Db, sandbox: &Sandbox) -> Fallible {
    if !has_table(db, "skiff_state")? {
        create::<A>(db, sandbox)?;
    }
    let found = schema_version(db)?;
    if found > A::VERSION {
        return Err(Failure::NewerData { found, known: A::VERSION });
    }
    record::check::<A>(db)?;
    let first = migration::first_version::<A>();
    if found < first {
        run_at_start(db, sandbox, Role::Upgrade, "upgrade", || A::upgrade(db, found))?;
        if let Some(table) = migration::violated_table(db)? {
            return Err(Failure::UpgradeViolatesKey { from: found, table });
        }
        set_version(db, first)?;
    }
    // An operator drops the seal to have a database accepted that was changed on purpose.
    if has_table(db, "skiff_rules")? && !has_table(db, "skiff_seal")? {
        db.execute_batch(seal::TABLE)?;
    }
    Ok(())
}

fn create<A: Application>(db: &Db, sandbox: &Sandbox) -> Fallible {
    // The caller replaces the connection afterwards.
    math::register(db)?;
    let has_data = db.prepare("SELECT 1 FROM main.sqlite_schema")?.exists([])?;
    let mut checkpoint = None;
    if has_data {
        adoption::check::<A>(db)?;
        // Existing data belongs to no instance, so a node must adopt it or refuse it.
        checkpoint = Some(Checkpoint::default().encode());
    } else {
        run_at_start(db, sandbox, Role::Schema, "SCHEMA", || script::run(db, A::SCHEMA))?;
    }
    create_first_tables(db, A::VERSION, checkpoint.as_deref())
}

/// Runs the part of the application that has this name. Fails if that leaves a database in which a
/// later command would find corruption, and so stop every node.
fn run_at_start(
    db: &Db,
    sandbox: &Sandbox,
    role: Role,
    name: &'static str,
    code: impl FnOnce() -> Result<()>,
) -> Fallible {
    let _earlier = db.take_fault();
    let (result, observed) = sandbox.run(db, Conditions { role, ..Conditions::default() }, code);
    if let Some(fault) = db.take_fault() {
        return Err(fault);
    }
    if observed.changes_like_of_schema {
        return Err(Failure::ChangesLike(name));
    }
    result?;
    if observed.may_edit_schema {
        // The check must use the edited definitions. A violated `CHECK` harms no later command.
        db.execute_batch("PRAGMA writable_schema = RESET; PRAGMA ignore_check_constraints = ON")?;
        let finding: String =
            db.query_row("PRAGMA main.integrity_check(1)", [], |row| row.get(0))?;
        db.execute_batch("PRAGMA ignore_check_constraints = OFF")?;
        if finding != "ok" {
            return Err(Failure::SchemaEdited { name, finding });
        }
    }
    Ok(())
}

pub(crate) fn create_first_tables(
    db: &Connection,
    version: u32,
    checkpoint: Option<&[u8]>,
) -> Fallible {
    db.execute_batch(FIRST_TABLES)?;
    db.execute("INSERT INTO skiff_state VALUES (?, ?)", (version, checkpoint))?;
    Ok(())
}

/// The position of the data in the log. `version` is the program's.
pub(crate) fn position(db: &Connection, version: u32) -> Fallible<Opened> {
    let checkpoint: Option<Vec<u8>> =
        db.query_row("SELECT checkpoint FROM skiff_state", [], |row| row.get(0))?;
    let Some(checkpoint) = checkpoint else { return Ok(Opened::Empty) };
    let mark = Box::new(Checkpoint::decode(&checkpoint)?.with_version(version));
    let mut batches = db.prepare("SELECT record FROM skiff_batches ORDER BY last")?;
    let stored = batches.query_map([], |row| row.get::<_, Vec<u8>>(0).map(Bytes::from))?;
    Ok(Opened::At { mark, stored: stored.collect::<Result<_>>()? })
}

/// The last entry that was committed since the checkpoint; zero if there is none.
pub(crate) fn last_batch(db: &Connection) -> Result<Index> {
    let mut select = db.prepare_cached("SELECT coalesce(max(last), 0) FROM main.skiff_batches")?;
    select.query_row([], |row| row.get(0).map(Index))
}

pub(crate) fn add_batch(db: &Connection, last: Index, record: &[u8]) -> Fallible {
    let mut insert = db.prepare_cached(own!("INSERT INTO skiff_batches VALUES (?, ?)"))?;
    insert.execute((last.0, record))?;
    Ok(())
}

pub(crate) fn set_checkpoint(db: &Connection, checkpoint: &Checkpoint) -> Fallible {
    db.execute("UPDATE skiff_state SET checkpoint = ?", [&*checkpoint.encode()])?;
    Ok(db.execute_batch("DELETE FROM skiff_batches")?)
}

pub(crate) fn set_version(db: &Connection, version: u32) -> Fallible {
    db.execute("UPDATE skiff_state SET version = ?", [version])?;
    Ok(())
}

/// Applies an environment entry. Applying it twice does no harm.
pub(crate) fn set_environment(
    db: &Connection,
    environment: Environment,
    is_second_form: bool,
    at: At,
) -> Fallible {
    db.execute_batch(RULES_TABLE)?;
    db.execute_batch(seal::TABLE)?;
    let origin = milliseconds(environment.unix_time) - milliseconds(at.time.0);
    // Only a new version tries a failed migration again. Every leader appends an entry, and a slow
    // migration could otherwise cause the next election itself.
    db.execute(
        "INSERT INTO skiff_rules (id, origin, target) VALUES (0, ?1, ?2) ON CONFLICT DO UPDATE
         SET origin = ?1, target = ?2, failure = CASE WHEN ?2 <= target THEN failure END",
        (origin, environment.machine_version),
    )?;
    if is_second_form && !has_table(db, record::NAME)? {
        db.execute_batch(record::TABLE)?;
        // If a deployment upgrades Skiff and the application together, the version may rise just
        // before the feature level. A step that needs the second rules has then failed.
        return retry_migration(db, at);
    }
    set_trigger(db, at)
}

fn secret(db: &Connection) -> Result<Option<Secret>> {
    if !has_table(db, "skiff_secret")? {
        return Ok(None);
    }
    // A view reads the secret as NULL.
    let stored = db.query_row("SELECT secret FROM main.skiff_secret", [], |row| row.get(0));
    let bytes: Option<[u8; 16]> = stored.optional()?.flatten();
    Ok(bytes.map(Secret))
}

/// Applies the first secret entry. A database from another cluster has that cluster's until then.
pub(crate) fn set_secret(db: &Connection, secret: Secret) -> Fallible {
    db.execute_batch(SECRET_TABLE)?;
    db.execute("REPLACE INTO main.skiff_secret VALUES (0, ?)", [secret.0])?;
    Ok(())
}

/// Makes a migration that has failed due again.
pub(crate) fn retry_migration(db: &Connection, at: At) -> Fallible {
    db.execute("UPDATE skiff_rules SET failure = NULL", [])?;
    set_trigger(db, at)
}

fn set_trigger(db: &Connection, at: At) -> Fallible {
    let update = "UPDATE skiff_rules SET log_index = ?, log_time = ?, random = ?";
    db.execute(update, (at.index.0, at.time.0, at.random.cast_signed()))?;
    Ok(())
}

pub(crate) fn set_migration_failure(db: &Connection, failure: &str) -> Fallible {
    db.execute("UPDATE skiff_rules SET failure = ?", [failure])?;
    Ok(())
}

pub(crate) fn has_table(db: &Connection, name: &str) -> Result<bool> {
    db.prepare("SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = ?")?.exists([name])
}

const fn milliseconds(nanos: u64) -> i64 {
    (nanos / NANOS_PER_MS).cast_signed()
}
