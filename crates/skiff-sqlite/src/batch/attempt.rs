//! Runs a command or a migration once in the sandbox, and decides whether it is rejected.
//!
//! Every node applies the same command, and must reach the same result. So there are two kinds of
//! error. A `Rejection` occurs on all nodes alike, and becomes the command's response. A `Failure`,
//! the error of `Fallible`, may concern only this node, such as a full disk, and must never become
//! a response.
//!
//! The *sandbox* makes SQL deterministic, and reports in `Observed` what a command did. Its
//! *rules*, such as a fixed clock, forbidden statements and a limit on the *steps* of SQLite's
//! virtual machine, change results. So a log entry puts them into force, which the leader appends
//! once all members support them. Until then `catalog.rules` is `None`, and commands run as in
//! release 0.1.1.

use rusqlite::{Connection, ffi};
use skiff::{At, Bytes, Encoded};

use super::write_limit::{Stage, WriteLimit};
use crate::{
    application::{Application, Transaction},
    catalog,
    failure::Fallible,
    migration::{self, Migration},
    rejection::Rejection,
    sandbox::{Conditions, Observed, Role},
    statement::own,
    writer::Writer,
};

/// A connection's caches, which differ between nodes, change a command's step count by less than
/// this, plus half of the count: each prepared statement carries up to a thousand uncounted steps,
/// and a virtual table reads its settings when it is first used.
const STEP_MARGIN: u64 = 1_000_000;

/// The same text as SQLite's for an immediate foreign key.
const KEY_VIOLATED: &str = "FOREIGN KEY constraint failed";

const INDEX_DIFFERS: &str = "an index lacks a row of its table, because one of its functions has \
                             changed its meaning: run `REINDEX` in a command";

pub(super) struct Command {
    pub(super) encoded: Bytes,
    /// The entry's index, time and random seed, which are the same on all nodes.
    pub(super) at: At,
}

/// How a command is applied.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    /// In the transaction of its batch. If the result might depend on the batch or on caches, the
    /// caller discards it and runs the command alone.
    Shared,
    /// In its own transaction, on a connection that was reset. The result is final, unless the
    /// write limit needs a further stage.
    Alone(Stage),
    /// After a rollback undid the accepted command. Its result is known, and only its changes are
    /// needed.
    Again,
}

/// The result of applying a command or a migration once.
pub(super) struct Attempt<T> {
    pub(super) result: Result<T, Rejection>,
    pub(super) observed: Observed,
}

/// The effects of an accepted command outside the application's tables.
pub(super) struct Accepted<R> {
    pub(super) response: R,
    /// The items that the command emitted for the change feed.
    pub(super) items: Vec<Bytes>,
    pub(super) retries_migration: bool,
}

/// Runs an attempt in the shared transaction, and undoes it if it is rejected.
pub(super) fn in_savepoint<T>(
    writer: &mut Writer,
    attempt: impl FnOnce(&mut Writer) -> Fallible<Attempt<T>>,
) -> Fallible<Attempt<T>> {
    if writer.db.is_autocommit() {
        writer.begin()?;
    }
    writer.execute(own!("SAVEPOINT skiff_command"))?;
    let attempt = attempt(writer)?;
    if attempt.observed.was_rolled_back || attempt.observed.exceeds_write_limit {
        return Ok(attempt);
    }
    if attempt.result.is_err() {
        writer.execute(own!("ROLLBACK TO skiff_command"))?;
    }
    writer.execute(own!("RELEASE skiff_command"))?;
    Ok(attempt)
}

/// Runs an attempt in a new transaction, which stays open unless the attempt is rejected.
pub(super) fn alone<T>(
    writer: &mut Writer,
    attempt: impl Fn(&mut Writer) -> Fallible<Attempt<T>>,
) -> Fallible<Attempt<T>> {
    let once = |writer: &mut Writer| {
        // After a rollback, `begin` resets the connection, so its caches are alike on all nodes.
        writer.rollback()?;
        writer.begin()?;
        attempt(writer)
    };
    writer.waiting_for_space(|writer| {
        let mut attempt = once(writer)?;
        // SQLite does not report whether it chose a row ID at random. A second run shows it,
        // because random IDs would differ.
        if let Some(first) = attempt.observed.doubtful_row_ids {
            attempt = once(writer)?;
            if attempt.observed.doubtful_row_ids != Some(first) {
                let what =
                    "a random row ID, which SQLite picks in a table that has the largest one";
                attempt.result = Err(Rejection::Forbidden(what.to_owned()));
            }
        }
        if attempt.result.is_err() {
            writer.rollback()?;
        }
        Ok(attempt)
    })
}

pub(super) fn attempt_command<A: Application>(
    writer: &mut Writer,
    Command { encoded, at }: &Command,
    mode: Mode,
) -> Fallible<Attempt<Accepted<A::Response>>> {
    let command = A::Command::decode(encoded)?;
    if let Some(rejection) = check_schema(writer, A::required_version(&command).min(A::VERSION)) {
        return Ok(Attempt { result: Err(rejection), observed: Observed::default() });
    }
    let limit = A::step_limit(&command);
    let step_limit = match mode {
        // A command within this lower limit is within the real one on every node, whatever the
        // caches hold. A command that exceeds it runs again alone.
        Mode::Shared => Some(limit.saturating_sub(STEP_MARGIN) / 2),
        Mode::Alone(_) => Some(limit),
        Mode::Again => None,
    };
    if matches!(mode, Mode::Shared) && step_limit == Some(0) && writer.catalog.rules.is_some() {
        // Even a count of zero would not prove that the command stays within so low a limit.
        // `exceeds_step_limit` makes the caller run it alone.
        let observed = Observed { exceeds_step_limit: true, ..Observed::default() };
        return Ok(Attempt { result: Err(Rejection::StepLimit(limit)), observed });
    }

    let bytes = A::write_limit(&command);
    let run = |writer: &mut Writer| {
        attempt(writer, Role::Command, *at, step_limit, |db| {
            let mut transaction = Transaction::new(db);
            let response = A::apply(&mut transaction, command, *at)?;
            let Transaction { items, retries_migration, .. } = transaction;
            Ok(Accepted { response, items, retries_migration })
        })
    };
    let write_limit = |stage| WriteLimit { bytes, command_bytes: encoded.len() as u64, stage };
    let attempt = match mode {
        _ if !writer.catalog.has_second_rules => run(writer),
        Mode::Shared => write_limit(Stage::Unmeasured).enforce(writer, run),
        Mode::Alone(stage) => write_limit(stage).enforce(writer, run),
        Mode::Again => run(writer),
    }?;
    let retries_migration = attempt.result.as_ref().is_ok_and(|it| it.retries_migration);
    if retries_migration && writer.catalog.rules.is_some() {
        catalog::retry_migration(&writer.db, *at)?;
    }
    Ok(attempt)
}

fn check_schema(writer: &Writer, required: u32) -> Option<Rejection> {
    let version = writer.catalog.version;
    if required <= version {
        return None;
    }
    let failure = writer.catalog.rules.as_ref().and_then(|rules| rules.failure.as_deref());
    let reason = failure.unwrap_or("its migration has not succeeded yet");
    Some(Rejection::NotMigrated(format!(
        "the command requires version {required}, but the schema has version {version}: {reason}"
    )))
}

/// Runs the application's code once, in the open transaction. It does not undo a rejected attempt.
fn attempt<T>(
    writer: &mut Writer,
    role: Role,
    at: At,
    step_limit: Option<u64>,
    code: impl FnOnce(&Connection) -> rusqlite::Result<T>,
) -> Fallible<Attempt<T>> {
    // `changes()` and `last_insert_rowid()` must not show what this connection ran before.
    writer.forget_last_changes()?;
    let rules = writer.catalog.rules.as_ref();
    // Without the rules, SQL sees the system's clock and has no step limit, and `random()` is
    // SQLite's own, which ignores `at`.
    let conditions = Conditions {
        time: rules.map(|rules| rules.time_of(at)),
        at,
        secret: writer.catalog.secret,
        step_limit: rules.and(step_limit),
        role: if writer.catalog.has_second_rules { role } else { Role::Earlier },
    };
    let has_rules = rules.is_some();
    let db = &writer.db;
    // A fault is a failed file operation, which the connection records until it is taken. An
    // earlier one is dropped, so that the check below sees only this call's.
    let _earlier = db.take_fault();
    let (result, mut observed) = writer.sandbox.run(db, conditions, || code(db));
    if observed.may_change_schema {
        // The sandbox sees a statement only when it is compiled, so a change that was merely
        // prepared must not reach a later command through the cache.
        db.flush_prepared_statement_cache();
    }
    // A fault is this node's failure, whatever `result` says: the application may have ignored the
    // error, or SQLite may have reported it as another one.
    if let Some(fault) = db.take_fault() {
        return Err(fault);
    }

    if observed.defers_keys && !has_rules {
        // The command used `PRAGMA defer_foreign_keys`, which only the rules forbid. This turns it
        // off, because it would otherwise last for the rest of the batch. SQLite then also forgets
        // the deferred violations so far, so they can be committed. Without the rules, `batch`
        // accepts such violations anyway, because release 0.1.1 may have acknowledged them.
        writer.forget_key_violations()?;
    }

    // The first two findings override the application's result, even an error, because that
    // result could differ between nodes. `EXPLAIN` shows the layout of this node's file, and the
    // step limit interrupts a statement at a point that depends on caches.
    //
    // Neither of them needs a test of `has_rules`: the sandbox reports the first one only under the
    // rules, and got no step limit without them. In `Mode::Shared`, `StepLimit` names the lowered
    // limit, but the caller discards that result and runs the command alone.
    let result = if let Some(rejection) = observed.forbidden_afterwards(result.as_ref().err()) {
        Err(rejection)
    } else if observed.exceeds_step_limit {
        Err(Rejection::StepLimit(step_limit.unwrap_or(0)))
    } else {
        match result {
            // SQLite has undone the command's changes, so it must not be reported as a success.
            Ok(_) if observed.was_rolled_back => Err(Rejection::Sql(
                "an error rolled the command back, but `apply` ignored that error".to_owned(),
            )),
            Ok(value) => Ok(value),
            Err(error) => Err(reject(error, observed.denied.take(), has_rules)?),
        }
    };
    // A command that succeeded can still be rejected, for example by a deferred foreign key.
    let result = match result {
        Ok(value) => finish(writer, &observed)?.map(|()| value),
        rejected => rejected,
    };
    Ok(Attempt { result, observed })
}

/// Does the work that SQLite would otherwise leave for a later command or the commit, so that an
/// error in it rejects the command that caused it.
fn finish(writer: &Writer, observed: &Observed) -> Fallible<Result<(), Rejection>> {
    let has_rules = writer.catalog.rules.is_some();
    if writer.has_virtual_tables || observed.may_change_schema {
        let flushed = writer.flush_virtual_tables();
        if let Some(fault) = writer.db.take_fault() {
            return Err(fault);
        }
        if let Err(error) = flushed {
            return Ok(Err(reject(error, None, has_rules)?));
        }
    }
    if has_rules && writer.violates_deferred_key(observed.may_change_schema)? {
        return Ok(Err(Rejection::Constraint(KEY_VIOLATED.to_owned())));
    }
    Ok(Ok(()))
}

/// Converts an error to a rejection, or fails if the error may concern only this node. `denied` is
/// what the sandbox forbade, which explains a generic SQL error. `is_sealed` tells whether the
/// database has a checksum that verifies its pages, as it does under the rules.
fn reject(error: rusqlite::Error, denied: Option<String>, is_sealed: bool) -> Fallible<Rejection> {
    // With verified pages, the disk is not the cause. Commands or migrations have given an index
    // wrong content, and have done so on every node.
    match error.sqlite_extended_error_code().filter(|_| is_sealed) {
        Some(ffi::SQLITE_CORRUPT_VTAB) => return Ok(Rejection::Sql(error.to_string())),
        Some(ffi::SQLITE_CORRUPT_INDEX) => return Ok(Rejection::Sql(INDEX_DIFFERS.to_owned())),
        _ => {}
    }
    Ok(match (Rejection::of(error)?, denied) {
        (Rejection::Sql(_), Some(what)) => Rejection::Forbidden(what),
        (rejection, _) => rejection,
    })
}

pub(super) fn attempt_migration(
    writer: &mut Writer,
    step: &Migration,
    at: At,
) -> Fallible<Attempt<()>> {
    // No hook would report a function that the step registers.
    writer.sandbox.taint();
    let run = if writer.catalog.has_third_rules() {
        Migration::run
    } else if writer.catalog.has_second_rules {
        Migration::run_before_third_rules
    } else {
        Migration::run_before_second_rules
    };
    let mut attempt =
        attempt(writer, step.role(), at, Some(migration::STEP_LIMIT), |db| run(step, db))?;
    if attempt.result.is_ok() {
        attempt.result = match migration::violated_table(&writer.db) {
            Ok(None) => Ok(()),
            Ok(Some(table)) => Err(Rejection::Constraint(format!("{KEY_VIOLATED}: {table}"))),
            Err(error) => match writer.db.take_fault() {
                Some(fault) => return Err(fault),
                None => Err(reject(error, None, true)?),
            },
        };
    }
    // No key is violated now. A step that has repaired an old violation leaves SQLite's count negative,
    // which would fail the commit.
    if attempt.result.is_ok() && step.has_key_actions {
        writer.forget_key_violations()?;
    }
    Ok(attempt)
}
