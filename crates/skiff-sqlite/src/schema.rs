//! Checks that an existing database has the application's schema.
//!
//! The same schema can be written in many ways, so the check compares what commands rely on: tables,
//! views, columns, unique keys and triggers. The database may have more than the application needs.

use std::collections::BTreeSet;

use rusqlite::{Connection, Result};

use crate::{
    application::Application,
    failure::{Failure, Fallible},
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
    let model = Connection::open_in_memory()?;
    A::configure(&model)?;
    model.execute_batch(A::SCHEMA)?;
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

/// Quotes the name of a table or a column for use in a statement.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
