//! Proves that a database is exactly a state that was committed.
//!
//! Every transaction stores a checksum of the whole database in the table `skiff_seal`. Opening the
//! database computes that checksum again. It differs if a page has changed, but also if the pages
//! come from different times: from an older file beside a newer write-ahead log, or from a file that
//! lost its log in the middle of a checkpoint. A database that is merely old, with all its pages
//! from one commit, matches its seal. The node then applies the missing entries.
//!
//! The seal is part of the transaction, so it needs no sync of its own, and snapshots and backups
//! carry it. To compute it before the commit, the writer flushes its changed pages to the log, where
//! [`Pages`](crate::pages::Pages) sees them. Two pages cannot be covered that way: the seal's own,
//! and page 1. The seal covers the schema and the number of free pages in place of page 1, and
//! the [header](crate::header) has checks of its own.
//!
//! FTS3 and FTS4 may write during the commit itself. With such a table, a transaction commits with
//! a [pending](PENDING) seal, and a second one completes it.

use rusqlite::{Connection, Error, ErrorCode, OptionalExtension, ffi};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::{
    failure::{Failure, Fallible},
    schema::quoted,
    space::Size,
    statement::own,
    sys::Db,
};

pub(crate) const TABLE: &str = "
    CREATE TABLE IF NOT EXISTS skiff_seal (id INTEGER PRIMARY KEY, checksum INTEGER NOT NULL);
    INSERT OR IGNORE INTO skiff_seal VALUES (0, 0);";

/// Checking this table also follows the header's pointer to the free pages, which is not sealed.
const SCHEMA_TABLE: &str = "sqlite_schema";

/// Stands for a checksum that the next transaction supplies.
const PENDING: i64 = 0;

/// The facts about one version of the schema that the seal needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seal {
    cookie: i64,
    schema_checksum: u64,
    /// The page of `skiff_seal`, if the database is sealed.
    page: Option<usize>,
    /// Whether a table may write during a commit.
    pub(crate) has_late_writers: bool,
}

impl Seal {
    /// Scans the schema, unless it is the one for which `known` was read.
    pub(crate) fn read(db: &Connection, known: Option<Self>) -> Fallible<Self> {
        let cookie = schema_cookie(db)?;
        if let Some(known) = known.filter(|known| known.cookie == cookie) {
            return Ok(known);
        }
        let mut hash = Xxh3::new();
        let mut page = None;
        let mut has_late_writers = false;
        let mut select = db.prepare(
            "SELECT CAST(concat_ws(' ', type, name, tbl_name, rootpage, sql) AS BLOB),
                    type = 'table' AND name = 'skiff_seal', rootpage,
                    coalesce(rootpage = 0 AND lower(sql) GLOB '*using*fts[34]*', 0)
             FROM main.sqlite_schema ORDER BY rowid",
        )?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            hash.update(&row.get::<_, Vec<u8>>(0)?);
            if row.get(1)? {
                page = Some(row.get(2)?);
            }
            has_late_writers |= row.get::<_, bool>(3)?;
        }
        Ok(Self { cookie, schema_checksum: hash.digest(), page, has_late_writers })
    }

    /// Seals the open transaction, which must make no further change. Returns the checksum; `None`
    /// if the database has no seal.
    pub(crate) fn write(&self, db: &Db, size: Size) -> Fallible<Option<i64>> {
        if self.page.is_some() {
            db.cache_flush()?;
        }
        let checksum = self.compute(db, size);
        if let Some(checksum) = checksum {
            store(db, checksum)?;
        }
        Ok(checksum)
    }

    pub(crate) fn write_pending(&self, db: &Db) -> Fallible {
        if self.page.is_some() { store(db, PENDING) } else { Ok(()) }
    }

    /// Fails if the database does not match its seal. Without one, only its structure is checked,
    /// so that no malformed page is copied or sealed later.
    pub(crate) fn verify(&self, db: &Db, size: Size) -> Fallible {
        let Some(expected) = self.compute(db, size) else { return check_structure(db) };
        let select = "SELECT checksum FROM skiff_seal";
        match db.query_row(select, [], |row| Ok(row.get::<_, i64>(0).ok())).optional()?.flatten() {
            Some(stored) if stored == expected => check_table(db, SCHEMA_TABLE),
            Some(PENDING) if self.has_late_writers => check_structure(db),
            _ => Err(Failure::Changed(
                "a page has changed, or the file and its -wal file do not belong together",
            )),
        }
    }

    pub(crate) fn compute(&self, db: &Db, size: Size) -> Option<i64> {
        let pages = db.pages().sum(size.pages, self.page?);
        let parts = [pages, size.pages as u64, size.free_pages as u64].map(u64::to_le_bytes);
        Some(xxh3_64_with_seed(parts.as_flattened(), self.schema_checksum).cast_signed())
    }
}

fn store(db: &Connection, checksum: i64) -> Fallible {
    db.prepare_cached(own!("UPDATE skiff_seal SET checksum = ?"))?.execute([checksum])?;
    Ok(())
}

/// SQLite's counter of schema changes.
pub(crate) fn schema_cookie(db: &Connection) -> Fallible<i64> {
    let mut pragma = db.prepare_cached(own!("PRAGMA main.schema_version"))?;
    Ok(pragma.query_row([], |row| row.get(0))?)
}

/// Virtual tables are left out, because their checks also fail for content that commands may write.
fn check_structure(db: &Connection) -> Fallible {
    let select = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0";
    let mut select = db.prepare(select)?;
    let mut tables: Vec<String> =
        select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    tables.push(SCHEMA_TABLE.to_owned());
    // A constraint that depends on the time may no longer hold, which is no corruption.
    db.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    let checked = tables.iter().try_for_each(|table| check_table(db, table));
    db.execute_batch("PRAGMA ignore_check_constraints = OFF")?;
    checked
}

fn check_table(db: &Connection, table: &str) -> Fallible {
    let check = format!("PRAGMA main.quick_check({})", quoted(table));
    match db.query_row(&check, [], |row| row.get::<_, String>(0)) {
        Ok(finding) if finding != "ok" => {
            Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(finding)).into())
        }
        // A generated column whose expression fails is no corruption either.
        Err(error) if error.sqlite_error_code() != Some(ErrorCode::Unknown) => Err(error.into()),
        _ => Ok(()),
    }
}
