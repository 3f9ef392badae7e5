//! Copies the application's schema.

use rusqlite::{Connection, Result};

use crate::catalog::{OWN_TABLES, has_table};

/// The definitions, in an order that works. A virtual table may read the columns of an ordinary
/// one, and creates its own shadow tables.
const DEFINITIONS: &str = "
    SELECT name, type = 'table', sql FROM main.sqlite_schema
    WHERE sql IS NOT NULL AND name NOT GLOB 'sqlite_*'
    ORDER BY type IN ('index', 'trigger'),
             name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow'),
             type = 'table' AND rootpage = 0, rowid";

/// Creates the application's objects in an empty database.
pub(crate) fn copy(from: &Connection, to: &Connection) -> Result<()> {
    let mut select = from.prepare(DEFINITIONS)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let (name, is_table, sql): (String, bool, String) = row.try_into()?;
        let is_skipped = is_table && (OWN_TABLES.contains(&name.as_str()) || has_table(to, &name)?);
        if !is_skipped {
            to.execute_batch(&sql)?;
        }
    }
    Ok(())
}

/// Quotes the name of a table or a column for use in a statement.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
