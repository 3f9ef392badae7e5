//! The steps between the versions of a schema.

pub(crate) mod record;
pub(crate) mod trial;

use rusqlite::{Connection, Result};

use crate::{
    application::{Application, DEFAULT_STEP_LIMIT},
    failure::{Failure, Fallible},
    sandbox::Role,
    script::{self, fingerprint},
};

/// A migration rewrites whole tables, so it may do this much more work than a command.
pub(crate) const STEP_LIMIT: u64 = 100 * DEFAULT_STEP_LIMIT;

/// A step from one version of the schema to a later one, for [`Application::MIGRATIONS`].
///
/// A migration runs in one transaction. It must be deterministic like a command, but may contain
/// `BEGIN`, `COMMIT`, the usual pragmas and temporary objects. Foreign keys are checked at its end,
/// and [by default](Self::with_foreign_key_actions) their actions do not run, so it can rebuild a
/// table. If it fails, the schema stays as it was, and
/// [`migration_failure`](crate::migration_failure) says why.
///
/// A starting node tries each pending step on an empty copy of its schema, and refuses a step that
/// cannot work. It also refuses statements that differ from those that have run.
///
/// New members replay the log, so never change or remove a migration that has run, even if it
/// failed. To replace a failed step from 1 to 2, add one from 1 to 3. Of several steps from a
/// version, the cluster takes the longest that all members have.
#[derive(Clone, Copy, Debug)]
pub struct Migration {
    pub(crate) from: u32,
    pub(crate) to: u32,
    body: Body,
    pub(crate) has_key_actions: bool,
}

#[derive(Clone, Copy, Debug)]
enum Body {
    Sql(&'static str),
    Function(fn(&Connection) -> Result<()>),
}

impl Migration {
    /// A migration that executes these statements. They may be empty, for a version that keeps the
    /// schema.
    #[must_use]
    pub const fn sql(from: u32, to: u32, statements: &'static str) -> Self {
        Self { from, to, body: Body::Sql(statements), has_key_actions: false }
    }

    /// A migration that calls this function. A node may call it several times, also on tables
    /// without rows, so it must have no effect outside the database.
    #[must_use]
    pub const fn function(from: u32, to: u32, migrate: fn(&Connection) -> Result<()>) -> Self {
        Self { from, to, body: Body::Function(migrate), has_key_actions: false }
    }

    /// Enforces foreign keys during this step as in a command, so that actions such as
    /// `ON DELETE CASCADE` run. Use it for a step that was written for a connection with
    /// `PRAGMA foreign_keys = ON`, and relies on these actions.
    ///
    /// `DROP TABLE` then runs the actions too, so a step that rebuilds a table would lose the rows
    /// that refer to that table. The step fails if it tries to turn foreign keys off.
    #[must_use]
    pub const fn with_foreign_key_actions(self) -> Self {
        Self { has_key_actions: true, ..self }
    }

    pub(crate) const fn role(&self) -> Role {
        if self.has_key_actions { Role::MigrationWithKeyActions } else { Role::Migration }
    }

    /// Identifies the statements, and whether the actions of foreign keys run. A function's
    /// statements are unknown.
    pub(crate) fn fingerprint(&self, has_third_rules: bool) -> Option<i64> {
        let of_script = if has_third_rules { fingerprint::current } else { fingerprint::earlier };
        match self.body {
            Body::Sql(statements) => self.with_actions(Some(of_script(statements))),
            Body::Function(_) => self.with_actions(None),
        }
    }

    /// Whether a run of this step may have recorded this fingerprint, under any rules.
    fn has_fingerprint(&self, recorded: Option<i64>) -> bool {
        let matches = |of_body| self.with_actions(of_body) == recorded;
        match self.body {
            Body::Sql(statements) => {
                fingerprint::all(statements).map(Some).into_iter().any(matches)
            }
            Body::Function(_) => matches(None),
        }
    }

    fn with_actions(&self, of_body: Option<u64>) -> Option<i64> {
        let of_body = of_body.map(u64::cast_signed);
        if self.has_key_actions { Some(!of_body.unwrap_or(0)) } else { of_body }
    }

    pub(crate) fn run(&self, db: &Connection) -> Result<()> {
        self.run_with(db, |db, statements| script::run(db, &script::normalise(statements)))
    }

    pub(crate) fn run_before_third_rules(&self, db: &Connection) -> Result<()> {
        self.run_with(db, script::run)
    }

    pub(crate) fn run_before_second_rules(&self, db: &Connection) -> Result<()> {
        self.run_with(db, Connection::execute_batch)
    }

    fn run_without_rows(&self, db: &Connection) -> Result<()> {
        self.run_with(db, |db, statements| {
            script::run_without_rows(db, &script::normalise(statements))
        })
    }

    fn run_with(
        &self,
        db: &Connection,
        execute: fn(&Connection, &str) -> Result<()>,
    ) -> Result<()> {
        match self.body {
            Body::Sql(statements) => execute(db, statements),
            Body::Function(migrate) => migrate(db),
        }
    }
}

/// The version from which the log drives the schema. Older data passes through `upgrade`.
pub(crate) fn first_version<A: Application>() -> u32 {
    A::MIGRATIONS.iter().map(|step| step.from).min().unwrap_or(A::VERSION)
}

/// The step to take from `version`, if all members have reached `target`.
pub(crate) fn next<A: Application>(version: u32, target: u32) -> Option<&'static Migration> {
    let possible = A::MIGRATIONS.iter().filter(|step| step.from == version && step.to <= target);
    possible.max_by_key(|step| step.to)
}

/// Checks that every version has a way to the current one. A mistake must show when the first node
/// is upgraded, and not after the last.
pub(crate) fn validate<A: Application>() -> Fallible {
    let current = A::VERSION;
    for (position, &Migration { from, to, .. }) in A::MIGRATIONS.iter().enumerate() {
        let is_same = |other: &Migration| other.from == from && other.to == to;
        let problem = if from >= to {
            format!("the step from {from} to {to} does not raise the version")
        } else if to > current {
            format!("a step leads to {to}, but `VERSION` is {current}: raise `VERSION`")
        } else if A::MIGRATIONS[..position].iter().any(is_same) {
            format!("there are two steps from {from} to {to}: remove one")
        } else if to < current && next::<A>(to, current).is_none() {
            format!("no step leads from {to} towards {current}: add one, which may be empty")
        } else {
            continue;
        };
        return Err(Failure::InvalidMigrations(problem));
    }
    Ok(())
}

/// A table with a row that violates a foreign key. All nodes name the same one.
pub(crate) fn violated_table(db: &Connection) -> Result<Option<String>> {
    db.query_row(r#"SELECT min("table") FROM pragma_foreign_key_check"#, [], |row| row.get(0))
}
