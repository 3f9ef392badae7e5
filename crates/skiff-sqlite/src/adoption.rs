//! Checks that an existing database has the application's schema, and that commands can use it.
//!
//! The same schema can be written in many ways, so the check compares what commands rely on: tables,
//! views, columns, unique keys and triggers. The database may have more than the application needs.

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension, Result, config::DbConfig};

use crate::{
    application::Application,
    failure::{Failure, Fallible},
    math,
    rejection::Rejection,
    schema::quoted,
    script,
};

/// Describes each part of a schema in the words of the error message.
const PARTS: &str = "
    WITH objects AS (
        SELECT type, lower(name) AS name FROM main.sqlite_schema
        WHERE type != 'index' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
    ), tables AS (SELECT name FROM objects WHERE type = 'table')
    SELECT format('the %s `%s`', type, name) FROM objects
    UNION ALL
    SELECT format('the column `%s.%s`', tables.name, lower(columns.name))
    FROM tables, pragma_table_xinfo(tables.name) AS columns
    UNION ALL
    SELECT format('a unique key on `%s (%s)`', tables.name, (
        SELECT group_concat(lower(coalesce(name, 'an expression')), ', ' ORDER BY lower(name))
        FROM pragma_index_info(indexes.name)))
    FROM tables, pragma_index_list(tables.name) AS indexes WHERE indexes.[unique]
    UNION ALL
    SELECT format('a unique key on `%s (%s)`', tables.name,
                  group_concat(lower(columns.name), ', ' ORDER BY lower(columns.name)))
    FROM tables, pragma_table_info(tables.name) AS columns WHERE columns.pk GROUP BY tables.name";

/// A longer list of missing parts is cut off.
const LISTED_MAX: usize = 5;

pub(crate) fn check<A: Application>(db: &Connection) -> Fallible {
    check_tables(db)?;
    check_parts::<A>(db)
}

fn check_parts<A: Application>(db: &Connection) -> Fallible {
    let model = Connection::open_in_memory()?;
    A::configure(&model)?;
    math::register(&model)?;
    model.execute_batch("PRAGMA foreign_keys = OFF")?;
    script::run(&model, A::SCHEMA)?;
    let found: BTreeSet<String> = parts(db)?.into_iter().collect();
    let mut missing = parts(&model)?;
    missing.retain(|part| !found.contains(part));
    missing.dedup();
    if missing.is_empty() {
        return Ok(());
    }
    if missing.len() > LISTED_MAX {
        let more = missing.split_off(LISTED_MAX).len();
        missing.push(format!("{more} more"));
    }
    Err(Failure::SchemaDiffers(missing.join(", ")))
}

fn parts(db: &Connection) -> Result<Vec<String>> {
    db.prepare(PARTS)?.query_map([], |row| row.get(0))?.collect()
}

/// SQLite looks a collation, a function or a module up only when a statement needs it.
fn check_tables(db: &Connection) -> Fallible {
    let mut select = db.prepare(
        "SELECT name, rootpage > 0 FROM main.sqlite_schema
         WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*'",
    )?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let name: String = row.get(0)?;
        let is_ordinary = row.get(1)?;
        let mut usable = compile_read(db, &name);
        if is_ordinary {
            usable = usable.and_then(|()| compile_writes(db, &name));
        }
        match usable.and_then(|()| find_orphan(db, &name)) {
            Ok(None) => {}
            Ok(Some(orphan)) => return Err(orphan),
            Err(error) => {
                return Err(Failure::UnusableTable { name, reason: Rejection::of(error)? });
            }
        }
    }
    Ok(())
}

fn compile_read(db: &Connection, table: &str) -> Result<()> {
    // Comparing whole rows needs the collation of each column.
    let select = format!("SELECT * FROM main.{}", quoted(table));
    db.prepare(&format!("{select} UNION {select}")).map(drop)
}

/// This also compiles the table's defaults, checks, indexes, triggers and foreign keys.
fn compile_writes(db: &Connection, table: &str) -> Result<()> {
    let mut columns = db.prepare("SELECT name FROM pragma_table_info(?)")?;
    let assignments =
        columns.query_map([table], |row| Ok(quoted(&row.get::<_, String>(0)?) + " = ?"))?;
    let assignments = assignments.collect::<Result<Vec<_>>>()?.join(", ");
    let table = quoted(table);
    let statements = [
        format!("INSERT INTO main.{table} DEFAULT VALUES"),
        format!("UPDATE main.{table} SET {assignments}"),
        format!("DELETE FROM main.{table} WHERE ?"),
    ];
    // The caller has turned foreign keys off, and the pragma has no effect in its transaction.
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
    let compiled = statements.iter().try_for_each(|sql| db.prepare(sql).map(drop));
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
    compiled
}

fn find_orphan(db: &Connection, table: &str) -> Result<Option<Failure>> {
    let check = format!("PRAGMA main.foreign_key_check({})", quoted(table));
    let orphan = db.query_row(&check, [], |found| {
        let (_table, row_id, parent): (String, Option<i64>, String) = found.try_into()?;
        let row = match row_id {
            Some(id) => format!("row {id}"),
            None => "a row".to_owned(),
        };
        Ok(Failure::OrphanedRow { table: table.to_owned(), row, parent })
    });
    orphan.optional()
}
