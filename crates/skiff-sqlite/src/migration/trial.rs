//! Tries the pending migrations when a node starts, while the old program can still return.
//!
//! The steps run on a copy of the schema without rows, which is fast whatever the database's size.
//! Only an invalid or forbidden statement counts as a *defect*: a missing row or a violated
//! constraint says nothing about the real data. A step could also build its statements from rows.
//! So a defect is confirmed on the database itself, in a transaction that is rolled back.
//!
//! For example, `ALTER TABLE tt ADD w` fails in both places if the table is named `t`, and the node
//! refuses to start. `CREATE UNIQUE INDEX` passes, whatever duplicates the table has now.

use std::{
    iter,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use rusqlite::{Connection, Error, ErrorCode};
use skiff::{At, core::Secret, internal::Environment};

use super::{Migration, STEP_LIMIT, first_version, next, violated_table};
use crate::{
    application::{Application, DEFAULT_STEP_LIMIT},
    catalog,
    failure::{Failure, Fallible},
    file::File,
    math,
    rejection::Rejection,
    sandbox::{Conditions, Role},
    schema,
    writer::Writer,
};

/// Ends a loop that only rows would have ended.
const EMPTY_STEP_LIMIT: u64 = DEFAULT_STEP_LIMIT / 10;

enum Finding {
    Works,
    /// The step fails in a way that other rows might prevent.
    NeedsData,
    Defect(Rejection),
}

struct Defect {
    /// The step's position among the pending ones.
    position: usize,
    reason: Rejection,
}

/// Fails if a pending step cannot work. It leaves the database unchanged.
pub(crate) fn check<A: Application>(file: &Arc<File>, writer: &mut Writer) -> Fallible {
    let version = writer.catalog.version.max(first_version::<A>());
    let first = next::<A>(version, A::VERSION);
    let steps: Vec<_> = iter::successors(first, |step| next::<A>(step.to, A::VERSION)).collect();
    // Once all members have a step, no older program can return. A refusal would lock them out.
    // A node that lags cannot know that yet, so the error also tells how to rebuild its database.
    let reached = writer.catalog.rules.as_ref().map_or(0, |rules| rules.target);
    let is_new = !catalog::has_table(&writer.db, "skiff_state")?;
    if is_new || steps.iter().all(|step| step.to <= reached) {
        return Ok(());
    }
    let Defect { position, reason } = match find_defect::<A>(file, writer, &steps) {
        Ok(Some(defect)) => defect,
        Ok(None) => return Ok(()),
        // A node must also start on a full disk, for example.
        Err(failure) => {
            tracing::warn!(target: "skiff::sqlite", %failure,
                "cannot try the pending migrations, so a mistake in them shows only when they run");
            return Ok(());
        }
    };
    let Migration { from, to, .. } = *steps[position];
    if to <= reached || work_on_the_data(writer, &steps[..=position])? {
        return Ok(());
    }
    Err(Failure::DefectiveMigration { from, to, reason })
}

fn find_defect<A: Application>(
    file: &Arc<File>,
    original: &Writer,
    steps: &[&Migration],
) -> Fallible<Option<Defect>> {
    let path = file.create_copy()?;
    let mut copy = Writer::open(file, path.path())?;
    copy.transaction(|db| {
        math::register(db)?;
        schema::copy(&original.db, db)?;
        catalog::create_first_tables(db, original.catalog.version, None)?;
        let environment = Environment { unix_time: 0, machine_version: 0 };
        catalog::set_environment(db, environment, true, At::default())
    })?;
    if original.catalog.version < first_version::<A>() {
        // This calls `upgrade`, which may panic without its rows.
        let Ok(loaded) = catch_unwind(AssertUnwindSafe(|| copy.load::<A>())) else {
            return Ok(None);
        };
        loaded?;
    }
    copy.without_foreign_keys(|copy| {
        for (position, step) in steps.iter().enumerate() {
            copy.reset()?;
            copy.begin()?;
            match try_step(copy, step.role(), EMPTY_STEP_LIMIT, |db| step.run_without_rows(db)) {
                Finding::Works => catalog::set_version(&copy.db, step.to)?,
                // The later steps need the schema that this one would have left.
                Finding::NeedsData => break,
                Finding::Defect(reason) => return Ok(Some(Defect { position, reason })),
            }
            copy.commit()?;
        }
        Ok(None)
    })
}

fn work_on_the_data(writer: &mut Writer, steps: &[&Migration]) -> Fallible<bool> {
    writer.without_foreign_keys(|writer| {
        writer.begin()?;
        // `load` replaces the connection before any command runs.
        math::register(&writer.db)?;
        let all_work = steps.iter().all(|step| {
            matches!(try_step(writer, step.role(), STEP_LIMIT, |db| step.run(db)), Finding::Works)
                && catalog::set_version(&writer.db, step.to).is_ok()
        });
        writer.rollback()?;
        Ok(all_work)
    })
}

fn try_step(
    writer: &Writer,
    role: Role,
    step_limit: u64,
    step: impl FnOnce(&Connection) -> rusqlite::Result<()>,
) -> Finding {
    // With any secret, the step gets the third rules, which will apply once all members have it.
    let secret = Some(Secret([0; 16]));
    let conditions =
        Conditions { role, secret, step_limit: Some(step_limit), ..Conditions::default() };
    writer.sandbox.taint();
    // A function may unwrap a row that the real database always has.
    let code = || catch_unwind(AssertUnwindSafe(|| step(&writer.db)));
    let (Ok(result), observed) = writer.sandbox.run(&writer.db, conditions, code) else {
        return Finding::NeedsData;
    };
    if let Some(reason) = observed.forbidden_afterwards(result.as_ref().err()) {
        return Finding::Defect(reason);
    }
    // The check itself fails for a foreign key whose parent has no such key.
    match result.and_then(|()| violated_table(&writer.db)) {
        _ if observed.exceeds_step_limit || observed.was_rolled_back => Finding::NeedsData,
        Ok(_) => Finding::Works,
        Err(error) if is_about_the_statement(&error) => match observed.denied {
            Some(what) => Finding::Defect(Rejection::Forbidden(what)),
            None => Rejection::of(error).map_or(Finding::NeedsData, Finding::Defect),
        },
        Err(_) => Finding::NeedsData,
    }
}

const fn is_about_the_statement(error: &Error) -> bool {
    match error {
        Error::SqliteFailure(failure, _) => {
            matches!(failure.code, ErrorCode::Unknown | ErrorCode::AuthorizationForStatementDenied)
        }
        Error::SqlInputError { .. }
        | Error::MultipleStatement
        | Error::InvalidParameterCount(..)
        | Error::InvalidParameterName(_) => true,
        _ => false,
    }
}
