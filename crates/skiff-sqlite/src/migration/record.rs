//! Records each run of a migration under the second rules, in the transaction of that run.
//!
//! The record finds a step that was edited after it ran, in two ways. A node that has the record
//! compares the step's text with the recorded *fingerprint*, and refuses the program. A new member
//! has no record and replays the edited step, so members also compare a hash of the outcomes.

use rusqlite::{Connection, OptionalExtension, Result};
use skiff::{At, Index};
use xxhash_rust::xxh3::xxh3_64;

use super::Migration;
use crate::{
    application::Application,
    catalog::has_table,
    failure::{Failure, Fallible},
};

pub(crate) const NAME: &str = "skiff_migration_runs";

pub(crate) const TABLE: &str = "
    CREATE TABLE skiff_migration_runs (
        id INTEGER PRIMARY KEY, old INTEGER NOT NULL, new INTEGER NOT NULL, fingerprint INTEGER,
        log_index INTEGER NOT NULL, random INTEGER NOT NULL, hash INTEGER NOT NULL)";

/// The latest run of a step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Run {
    pub(crate) index: Index,
    /// Tells the run's entry from the one that another cluster has at that index.
    random: u64,
    /// Covers the outcomes of this run and of all earlier ones.
    pub(crate) hash: u64,
}

pub(crate) fn last(db: &Connection) -> Result<Option<Run>> {
    let select = "SELECT * FROM main.skiff_migration_runs ORDER BY id DESC";
    let run = db.query_row(select, [], |row| {
        Ok(Run {
            index: Index(row.get("log_index")?),
            random: row.get::<_, i64>("random")?.cast_unsigned(),
            hash: row.get::<_, i64>("hash")?.cast_unsigned(),
        })
    });
    run.optional()
}

/// `change` is a hash of what the step did to the schema, or `None` if the step failed.
pub(crate) fn add(db: &Connection, step: &Migration, at: At, change: Option<u64>) -> Fallible {
    let previous = last(db)?.unwrap_or_default();
    let index = if previous.random == at.random {
        previous.index
    } else if previous.index == at.index {
        // The file was adopted from another cluster. A member that lags still reports that
        // cluster's run, which must not be compared with this one.
        at.index.prev()
    } else {
        at.index
    };
    let parts = [previous.hash, step.to.into(), change.is_some().into(), change.unwrap_or(0)];
    let hash = xxh3_64(parts.map(u64::to_le_bytes).as_flattened());
    db.execute(
        "INSERT INTO main.skiff_migration_runs VALUES (NULL, ?, ?, ?, ?, ?, ?)",
        (
            step.from,
            step.to,
            step.fingerprint(),
            index.0,
            at.random.cast_signed(),
            hash.cast_signed(),
        ),
    )?;
    Ok(())
}

/// Fails if the program has another text for a step that has run.
pub(crate) fn check<A: Application>(db: &Connection) -> Fallible {
    if !has_table(db, NAME)? {
        return Ok(());
    }
    let mut find = db.prepare(
        "SELECT log_index FROM main.skiff_migration_runs
         WHERE old = ? AND new = ? AND fingerprint IS NOT ?",
    )?;
    for step in A::MIGRATIONS {
        let Migration { from, to, .. } = *step;
        let found = find.query_row((from, to, step.fingerprint()), |row| row.get(0));
        if let Some(index) = found.optional()? {
            return Err(Failure::EditedMigration { from, to, index: Index(index) });
        }
    }
    Ok(())
}
