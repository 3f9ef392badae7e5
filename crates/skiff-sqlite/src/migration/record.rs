//! Records each run of a migration under the second rules, in the transaction of that run.
//!
//! The record finds a step that was edited after it ran, in two ways. A node that has the record
//! compares the step's text with the recorded *fingerprint*, and refuses the program. A new member
//! has no record and replays the edited step, so members also compare a hash of the outcomes.
//!
//! That hash covers only which steps have succeeded. The schemas of correct members may differ
//! slightly, before and after a step, because each member has called `upgrade` at another index.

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
    let select = "SELECT log_index, random, hash FROM main.skiff_migration_runs ORDER BY id DESC";
    let run = db.query_row(select, [], |row| {
        let (index, random, hash): (u64, i64, i64) = row.try_into()?;
        Ok(Run { index: Index(index), random: random.cast_unsigned(), hash: hash.cast_unsigned() })
    });
    run.optional()
}

pub(crate) fn add(
    db: &Connection,
    step: &Migration,
    fingerprint: Option<i64>,
    at: At,
    has_succeeded: bool,
) -> Fallible {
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
    let parts = [previous.hash, step.to.into(), has_succeeded.into()];
    let hash = xxh3_64(parts.map(u64::to_le_bytes).as_flattened());
    db.execute(
        "INSERT INTO main.skiff_migration_runs VALUES (NULL, ?, ?, ?, ?, ?, ?)",
        (step.from, step.to, fingerprint, index.0, at.random.cast_signed(), hash.cast_signed()),
    )?;
    Ok(())
}

/// Fails if the program has another text for a step that has run.
pub(crate) fn check<A: Application>(db: &Connection) -> Fallible {
    if !has_table(db, NAME)? {
        return Ok(());
    }
    let mut select = db.prepare(
        "SELECT log_index, fingerprint FROM main.skiff_migration_runs WHERE old = ? AND new = ?",
    )?;
    for step in A::MIGRATIONS {
        let Migration { from, to, .. } = *step;
        let mut runs = select.query((from, to))?;
        while let Some(run) = runs.next()? {
            let (index, fingerprint) = run.try_into()?;
            if !step.has_fingerprint(fingerprint) {
                return Err(Failure::EditedMigration { from, to, index: Index(index) });
            }
        }
    }
    Ok(())
}
