//! Makes a command's statements deterministic, and limits their work.
//!
//! | Source of divergence | Remedy |
//! |---|---|
//! | The clock | The [file system](crate::sys) supplies the entry's time |
//! | The time zone | A conversion fails |
//! | `random()`, `randomblob()` | Replaced by a keyed hash of the entry |
//! | Functions that describe the connection or the build | Replaced by functions that fail |
//! | Pragmas, temporary objects, attached files, the file's layout | Denied by the [policy] |
//! | `EXPLAIN`, which shows that layout too | The command is rejected afterwards |
//! | Row IDs, which are random once a table has the largest | That row ID is refused |
//!
//! These *rules* change results, so all nodes must start to apply them at the same entry. That is
//! the first *environment entry*, which the leader appends once all members support them. The hooks
//! share one [`State`]. They act only during a *call*, which is one run of the application's code,
//! and do nothing while Skiff runs its own statements.
//!
//! The *second rules* start in the same way, at the first environment entry of the second form. They
//! add the policy for [scripts](script), the write limit and the mathematical functions.
//!
//! The *third rules* start at the cluster's first secret. From there, random values are keyed with
//! that secret, a migration must keep the meaning of [`LIKE`](like), and its text is normalised.
//!
//! Work is counted in *steps* of SQLite's virtual machine. A command that exceeds its limit is
//! rejected. Caches, which differ between nodes, change the count. So `batch` first allows a
//! command less than half of its limit, and if that is exceeded runs it again with the whole limit,
//! on a connection that was reset.

pub(crate) mod like;
mod policy;
mod script;

use std::sync::{Arc, Mutex};

use rusqlite::{
    Connection, Error, ErrorCode, Result,
    config::DbConfig,
    ffi,
    functions::FunctionFlags,
    hooks::{Action, AuthAction, AuthContext, Authorization},
    types::ValueRef,
};
use siphasher::sip::SipHasher24;
use skiff::{At, core::Secret};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::{
    policy::{Circumstances, Verdict},
    script::Script,
};
use crate::{
    file::lock,
    rejection::Rejection,
    schema::quoted,
    sys::{Db, EndedStatements, without_local_time},
};

/// SQLite calls the progress handler after this many steps.
const TICK_STEPS: u16 = 1_000;

/// The steps charged for each query or write that the authorizer sees. SQLite starts each new
/// statement's count at zero, so one that ends before its first tick would otherwise be free. A
/// cached statement is not charged again, but its count continues across runs, so it reaches ticks.
const STATEMENT_STEPS: u64 = 50;

/// This many of a command's steps are not counted in statements whose work depends on the layout of
/// the node's file. A `DROP` may move another table's root page, and scan the schema for it.
/// `ALTER TABLE` may run `quick_check`, which visits each page of the table.
const FREE_LAYOUT_STEPS: u64 = 1_000_000;

/// Finds an application's table `X_content` beside a full-text table `X` with external content.
const FIND_LOOKALIKE: &str = "
    SELECT 1 FROM main.sqlite_schema AS search JOIN main.sqlite_schema AS other
    WHERE search.type = 'table' AND search.rootpage = 0
    AND lower(replace(search.sql, ' ', '')) GLOB '*content=*'
    AND lower(other.name) = lower(search.name) || '_content'";

/// SQLite's default limit for the length of a value.
const BLOB_BYTES_MAX: i64 = 1_000_000_000;

/// The functions that no command may call, with their numbers of arguments.
const LOCAL_FUNCTIONS: [(&str, i32); 11] = [
    ("fts3_tokenizer", 1),
    ("fts3_tokenizer", 2),
    // Its result begins with random bytes of the connection.
    ("fts5_locale", 2),
    ("fts5_source_id", 0),
    ("load_extension", 1),
    ("load_extension", 2),
    ("sqlite_compileoption_get", 1),
    ("sqlite_compileoption_used", 1),
    ("sqlite_source_id", 0),
    ("sqlite_version", 0),
    ("total_changes", 0),
];

#[derive(Clone, Debug)]
pub(crate) struct Sandbox(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    has_rules: bool,
    /// Whether a call may have left state in the connection that a new one would lack.
    is_tainted: bool,
    /// Whether the schema has an FTS3 or FTS4 table.
    has_old_full_text: bool,
    /// Holds a mark that lasts until the current statement ends. A statement is marked if its work
    /// depends on the file's layout, and `tick` then draws on `FREE_LAYOUT_STEPS`.
    ended: Arc<EndedStatements>,
    /// The tables that had the largest row ID before the rules forbade it.
    saturated: Vec<String>,
    /// Present while the application's code runs.
    call: Option<Call>,
}

/// The inputs of one call of the application.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    /// Milliseconds since the Unix epoch; `None` for the system's time.
    pub(crate) time: Option<i64>,
    pub(crate) at: At,
    /// Present under the third rules.
    pub(crate) secret: Option<Secret>,
    pub(crate) step_limit: Option<u64>,
    pub(crate) role: Role,
}

/// The kind of code that a call runs, which selects its policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// A command or a migration before the second rules.
    #[default]
    Earlier,
    Command,
    Migration,
    /// A migration during which foreign keys are on.
    MigrationWithKeyActions,
    Schema,
    /// `Application::upgrade`, which is only observed.
    Upgrade,
    /// Its result need not be deterministic. What the rules forbid is recorded, but allowed.
    Timer,
}

impl Conditions {
    /// Whether the call must keep the meaning of [`LIKE`](like). The policy denies commands the pragma.
    const fn guards_like(&self) -> bool {
        match self.role {
            Role::Schema | Role::Upgrade => true,
            Role::Migration | Role::MigrationWithKeyActions => self.secret.is_some(),
            Role::Earlier | Role::Command | Role::Timer => false,
        }
    }
}

#[derive(Debug, Default)]
struct Call {
    conditions: Conditions,
    steps: u64,
    draws: u64,
    circumstances: Circumstances,
    script: Script,
    /// The call must keep the meaning of `LIKE`, which the schema used when the call began.
    has_like_in_schema: bool,
    changes_like: bool,
    /// The part of [`FREE_LAYOUT_STEPS`] that is used.
    layout_steps: u64,
    observed: Observed,
}

/// The actions of one call of the application.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The last thing that made a statement fail because it is forbidden.
    pub(crate) denied: Option<String>,
    /// A hook cannot fail a statement, so the command must be rejected afterwards.
    pub(crate) stores_largest_row_id: bool,
    pub(crate) explains: bool,
    /// A hash of the row IDs that may be random, because they were inserted into *saturated*
    /// tables: those that already have the largest row ID.
    pub(crate) doubtful_row_ids: Option<u64>,
    pub(crate) exceeds_step_limit: bool,
    pub(crate) exceeds_write_limit: bool,
    /// The schema may have changed.
    pub(crate) may_change_schema: bool,
    /// The query planner's statistics may have changed. After this or a change of the schema, the
    /// connection is reset, so that it plans queries as a restarted node would.
    pub(crate) changes_statistics: bool,
    /// An error has ended the transaction. A savepoint of the application may have begun another.
    pub(crate) was_rolled_back: bool,
    /// The call used `PRAGMA defer_foreign_keys`, which must not last into the next command.
    pub(crate) defers_keys: bool,
    /// The call has tainted the connection.
    pub(crate) taints: bool,
    /// A script has asked to roll its transaction back, which did not happen.
    pub(crate) asks_for_rollback: bool,
    /// A script has changed the meaning of a [`LIKE`](like) in the schema, or has tried to.
    pub(crate) changes_like_of_schema: bool,
    /// The call used `PRAGMA writable_schema`.
    pub(crate) may_edit_schema: bool,
}

impl Observed {
    /// The rejection for something forbidden that no hook could prevent or name. `error` is the
    /// call's.
    pub(crate) fn forbidden_afterwards(&self, error: Option<&Error>) -> Option<Rejection> {
        // A rollback may only be the reaction to another error, which is then the cause.
        let denial = Some(ErrorCode::AuthorizationForStatementDenied);
        let has_other_cause =
            error.is_some_and(|error| self.denied.is_some() || error.sqlite_error_code() != denial);
        let what = if self.explains {
            "`EXPLAIN`".to_owned()
        } else if self.changes_like_of_schema {
            like::CONFLICT.to_owned()
        } else if self.stores_largest_row_id {
            format!("the row ID {}, after which SQLite picks row IDs at random", i64::MAX)
        } else if self.asks_for_rollback && !has_other_cause {
            "`ROLLBACK`".to_owned()
        } else {
            return None;
        };
        Some(Rejection::Forbidden(what))
    }
}

/// Ends a call also after a panic, so that the rollback is not denied.
struct Running<'a>(&'a Sandbox, &'a Db);

impl Sandbox {
    pub(crate) fn install(db: &mut Db) -> Result<Self> {
        let state =
            Arc::new(Mutex::new(State { ended: db.watch_statements(), ..State::default() }));

        let shared = Arc::clone(&state);
        db.authorizer(Some(move |context: AuthContext<'_>| lock(&shared).authorize(&context)))?;

        let shared = Arc::clone(&state);
        db.progress_handler(TICK_STEPS.into(), Some(move || lock(&shared).tick()))?;

        let shared = Arc::clone(&state);
        db.update_hook(Some(move |action, _: &str, table: &str, row_id| {
            lock(&shared).row_changed(action, table, row_id);
        }))?;

        let shared = Arc::clone(&state);
        db.rollback_hook(Some(move || {
            if let Some(call) = &mut lock(&shared).call {
                call.observed.was_rolled_back = true;
            }
        }))?;
        Ok(Self(state))
    }

    /// Puts the rules into force, or checks the tables again after a change of the schema.
    pub(crate) fn enforce_rules(&self, db: &Connection, has_old_full_text: bool) -> Result<()> {
        let had_rules = lock(&self.0).has_rules;
        if !had_rules {
            self.replace_functions(db)?;
        }
        // This protects the shadow tables of virtual tables, which SQLite recognises by name alone.
        let has_lookalike = db.prepare(FIND_LOOKALIKE)?.exists([])?;
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, !has_lookalike)?;
        // Under the rules, no further table can get the largest row ID.
        let may_be_saturated = !had_rules || !lock(&self.0).saturated.is_empty();
        let saturated = if may_be_saturated { saturated_tables(db)? } else { Vec::new() };
        let mut state = lock(&self.0);
        state.has_rules = true;
        state.has_old_full_text = has_old_full_text;
        state.saturated = saturated;
        Ok(())
    }

    pub(crate) fn is_tainted(&self) -> bool {
        lock(&self.0).is_tainted
    }

    /// Has the connection replaced at its next reset.
    pub(crate) fn taint(&self) {
        lock(&self.0).is_tainted = true;
    }

    /// Runs the application's code.
    pub(crate) fn run<T>(
        &self,
        db: &Db,
        conditions: Conditions,
        code: impl FnOnce() -> T,
    ) -> (T, Observed) {
        let has_like_in_schema = conditions.guards_like() && like::is_in_schema(db);
        let has_rules = {
            let mut state = lock(&self.0);
            let circumstances = Circumstances::new(state.has_old_full_text);
            state.call =
                Some(Call { conditions, circumstances, has_like_in_schema, ..Call::default() });
            // An earlier call may have compiled a statement without running it.
            state.ended.set_marked(false);
            state.has_rules && !matches!(conditions.role, Role::Timer | Role::Upgrade)
        };
        let _running = Running(self, db);
        db.set_time(conditions.time);
        let (value, uses_local_time) =
            if has_rules { without_local_time(code) } else { (code(), false) };
        let Call { mut observed, script, changes_like, .. } =
            lock(&self.0).call.take().unwrap_or_default();
        observed.asks_for_rollback = script.rolls_back;
        observed.explains = lock(&self.0).ended.take_explained() && has_rules;
        if changes_like && conditions.guards_like() {
            observed.changes_like_of_schema = has_like_in_schema || like::is_in_schema(db);
        }
        if uses_local_time {
            observed.denied = Some("the modifier `localtime` or `utc`".to_owned());
        }
        (value, observed)
    }

    fn replace_functions(&self, db: &Connection) -> Result<()> {
        // Like the originals, they may be used in defaults and triggers, but not in indexes.
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;

        let state = Arc::clone(&self.0);
        db.create_scalar_function("random", 0, flags, move |_| {
            // As in SQLite, the result is never the one number for which `abs` fails.
            Ok(lock(&state).draw()?.cast_signed().max(-i64::MAX))
        })?;

        let state = Arc::clone(&self.0);
        db.create_scalar_function("randomblob", 1, flags, move |context| {
            let length = blob_length(context.get_raw(0))?;
            let mut state = lock(&state);
            let mut blob = Vec::with_capacity(length + size_of::<u64>());
            while blob.len() < length {
                blob.extend(state.draw()?.to_le_bytes());
            }
            blob.truncate(length);
            Ok(blob)
        })?;

        // The authorizer would miss a call in a column's default.
        for (name, arguments) in LOCAL_FUNCTIONS {
            let state = Arc::clone(&self.0);
            db.create_scalar_function(name, arguments, flags, move |_| -> Result<bool> {
                let what = format!("the function `{name}`");
                let message = format!("a command must not use {what}");
                if let Some(call) = &mut lock(&state).call {
                    call.observed.denied = Some(what);
                }
                Err(Error::UserFunctionError(message.into()))
            })?;
        }
        Ok(())
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Self(sandbox, db) = self;
        lock(&sandbox.0).call = None;
        db.set_time(None);
    }
}

impl State {
    /// SQLite's authorizer, which it calls for each action of a statement while it compiles it. A
    /// cached statement gets here again only if SQLite recompiles it. Applies the policy, and
    /// records the actions that the caller must handle after the call.
    fn authorize(&mut self, context: &AuthContext<'_>) -> Authorization {
        let Some(call) = &mut self.call else { return Authorization::Allow };
        let changes_like = like::is_changed_by(&context.action);
        call.changes_like |= changes_like;
        let verdict = match call.conditions.role {
            // After the pragma, SQLite could not load the schema that a rollback restores.
            _ if changes_like && call.has_like_in_schema => Verdict::Fail,
            Role::Earlier if self.has_rules => policy::of(context, &call.circumstances),
            // Even without the rules, a command must not end the transaction that its batch shares.
            Role::Earlier => policy::of_transaction(&context.action),
            Role::Command | Role::Timer => policy::of_second_rules(context, &call.circumstances),
            Role::Migration => call.script.of_migration(context, &call.circumstances),
            Role::MigrationWithKeyActions => {
                call.script.of_migration_with_key_actions(context, &call.circumstances)
            }
            Role::Schema => call.script.of_schema(context),
            Role::Upgrade => Verdict::Allow,
        };
        let is_unrestricted = !self.has_rules || call.conditions.role == Role::Timer;
        if is_unrestricted && policy::taints(context) {
            call.observed.taints = true;
            self.is_tainted = true;
        }
        // This follows the verdict, which depends on the actions before this one.
        call.circumstances.record(&context.action);
        // A `DROP`, and `quick_check` below, do work that depends on the layout of the file.
        if call.circumstances.moves_root_page() {
            self.ended.set_marked(true);
        }
        match context.action {
            AuthAction::Pragma { pragma_name, .. } => {
                call.observed.defers_keys |= pragma_name.eq_ignore_ascii_case("defer_foreign_keys");
                call.observed.may_edit_schema |=
                    pragma_name.eq_ignore_ascii_case("writable_schema");
                if pragma_name.eq_ignore_ascii_case("quick_check") {
                    self.ended.set_marked(true);
                }
            }
            // Even a `CREATE INDEX` that fails raises the planner's estimate of its table's size in
            // this connection.
            AuthAction::Analyze { .. } | AuthAction::CreateIndex { .. } => {
                call.observed.changes_statistics = true
            }
            // Even after one that fails, the policy allows `quick_check` on its table. This flag
            // makes the caller empty the statement cache, where a later command could find that
            // pragma and run it unchecked.
            AuthAction::AlterTable { .. } => call.observed.may_change_schema = true,
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                // SQLite reports a change of the schema as a write to `sqlite_master` too.
                call.observed.may_change_schema |= table_name == "sqlite_master";
                call.observed.changes_statistics |= table_name.starts_with("sqlite_stat");
            }
            _ => {}
        }
        let is_statement = matches!(
            context.action,
            AuthAction::Select
                | AuthAction::Insert { .. }
                | AuthAction::Update { .. }
                | AuthAction::Delete { .. }
        );
        // The step limit overrides the verdict. `count_steps` records it as the cause.
        if is_statement && call.count_steps(STATEMENT_STEPS) {
            return Authorization::Deny;
        }
        match verdict {
            Verdict::Allow => Authorization::Allow,
            // SQLite skips the action, where a denial would fail a legitimate statement: `ANALYZE`
            // visits Skiff's tables too, and FTS5 runs `PRAGMA data_version`.
            Verdict::Ignore => Authorization::Ignore,
            Verdict::Fail => Authorization::Deny,
            Verdict::Forbid(what) => {
                // SQLite's own error often does not name what was denied, so the rejection uses
                // this.
                call.observed.denied = Some(what);
                if call.conditions.role == Role::Timer {
                    Authorization::Allow
                } else {
                    Authorization::Deny
                }
            }
        }
    }

    /// SQLite's progress handler. Counts `TICK_STEPS`, and returns whether to interrupt the
    /// statement.
    fn tick(&mut self) -> bool {
        let Some(call) = &mut self.call else { return false };
        let is_free = self.ended.is_marked() && call.layout_steps < FREE_LAYOUT_STEPS;
        if is_free && !call.observed.exceeds_step_limit {
            call.layout_steps += u64::from(TICK_STEPS);
            return false;
        }
        call.count_steps(TICK_STEPS.into())
    }

    fn row_changed(&mut self, action: Action, table: &str, row_id: i64) {
        let Some(call) = self.call.as_mut().filter(|_| self.has_rules) else { return };
        if action == Action::SQLITE_DELETE {
            return;
        }
        let is_largest = row_id == i64::MAX;
        // The command may have renamed a saturated table.
        let may_be_renamed = call.observed.may_change_schema && !self.saturated.is_empty();
        let is_saturated = self.saturated.iter().any(|name| name == table);
        call.observed.stores_largest_row_id |= is_largest && !is_saturated;
        // A command that stores the largest ID must run alone too, because the list may be stale.
        let is_insert = action == Action::SQLITE_INSERT;
        if (is_saturated || may_be_renamed) && (is_insert || is_largest) {
            let earlier = call.observed.doubtful_row_ids.unwrap_or(0);
            call.observed.doubtful_row_ids =
                Some(xxh3_64_with_seed(&row_id.to_le_bytes(), earlier));
        }
    }

    /// The next number of the call's sequence. Stored rows depend on it, so it must never change.
    fn draw(&mut self) -> Result<u64> {
        let Some(call) = &mut self.call else { return Ok(0) };
        if call.conditions.role == Role::Upgrade {
            let message = "`upgrade` runs at another index on each node, so it has no random \
                           values: use a step of `MIGRATIONS`";
            return Err(Error::UserFunctionError(message.into()));
        }
        call.draws += 1;
        let Conditions { at, secret, .. } = &call.conditions;
        let Some(secret) = secret else {
            return Ok(xxh3_64_with_seed(&call.draws.to_le_bytes(), at.random));
        };
        // Each number needs the secret, so none follows from another or from `at.random`. The index
        // keeps two commands with an equal `at.random` apart.
        let message = [at.index.0, at.random, call.draws].map(u64::to_le_bytes);
        Ok(SipHasher24::new_with_key(&secret.0).hash(message.as_flattened()))
    }
}

impl Call {
    /// Returns whether the call has now exceeded its limit.
    fn count_steps(&mut self, steps: u64) -> bool {
        self.steps += steps;
        let limit = self.conditions.step_limit;
        self.observed.exceeds_step_limit = limit.is_some_and(|limit| self.steps > limit);
        self.observed.exceeds_step_limit
    }
}

/// The argument of `randomblob`, which SQLite converts to an integer of at least one.
fn blob_length(argument: ValueRef<'_>) -> Result<usize> {
    #[expect(clippy::cast_possible_truncation, reason = "SQLite truncates too")]
    let length = match argument {
        ValueRef::Null => 0,
        ValueRef::Integer(integer) => integer,
        ValueRef::Real(real) => real as i64,
        ValueRef::Text(text) | ValueRef::Blob(text) => {
            String::from_utf8_lossy(text).trim().parse().unwrap_or(0)
        }
    };
    let too_big = || Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_TOOBIG), None);
    if length > BLOB_BYTES_MAX {
        return Err(too_big());
    }
    usize::try_from(length.max(1)).map_err(|_| too_big())
}

fn saturated_tables(db: &Connection) -> Result<Vec<String>> {
    let select = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0";
    let mut select = db.prepare(select)?;
    let mut saturated = Vec::new();
    for table in select.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?;
        let find = format!("SELECT 1 FROM main.{} WHERE _rowid_ = {}", quoted(&table), i64::MAX);
        match db.prepare(&find) {
            Ok(mut find) => {
                if find.exists([])? {
                    saturated.push(table);
                }
            }
            // The table has no row IDs.
            Err(Error::SqlInputError { .. }) => {}
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::Unknown) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(saturated)
}
