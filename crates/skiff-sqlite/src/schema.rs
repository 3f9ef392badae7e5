//! Copies and summarises the application's schema.

use rusqlite::{Connection, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    catalog::{OWN_TABLES, has_table},
    script,
};

/// The definitions, in an order that works. A virtual table may read the columns of an ordinary
/// one, and creates its own shadow tables.
const DEFINITIONS: &str = "
    SELECT name, type = 'table', sql FROM main.sqlite_schema
    WHERE sql IS NOT NULL AND name NOT GLOB 'sqlite_*'
    ORDER BY type IN ('index', 'trigger'),
             name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow'),
             type = 'table' AND rootpage = 0, rowid";

/// One row for each object, column, indexed column and foreign key: names, and a fragment of SQL.
/// It omits the text of definitions, which versions of SQLite rewrite differently. The prefix
/// `temp` keeps a table of the application from hiding a pragma of the same name.
const SHAPE: &str = "
    WITH objects AS (SELECT * FROM main.sqlite_schema WHERE name NOT GLOB 'sqlite_*'),
    tables AS (SELECT name FROM objects WHERE type = 'table' AND rootpage > 0)
    SELECT concat_ws(' ', type, name, tbl_name), '' FROM objects
    UNION ALL
    SELECT concat_ws(' ', tables.name, it.name, it.[notnull], it.pk, it.hidden),
           concat_ws(' ', it.type, it.dflt_value)
    FROM tables, temp.pragma_table_xinfo(tables.name, 'main') AS it
    UNION ALL
    SELECT concat_ws(' ', tables.name, list.[unique], list.partial, it.seqno, it.name, it.coll), ''
    FROM tables, temp.pragma_index_list(tables.name, 'main') AS list,
         temp.pragma_index_xinfo(list.name, 'main') AS it WHERE it.key
    UNION ALL
    SELECT concat_ws(' ', tables.name, it.[from], it.[table], it.on_update, it.on_delete), ''
    FROM tables, temp.pragma_foreign_key_list(tables.name, 'main') AS it";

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

/// A sum of hashes of the schema's parts, so the difference of two sums covers only what has
/// changed. Members compare such differences, so the sum must never change.
pub(crate) fn shape(db: &Connection) -> Result<u64> {
    let mut sum = 0_u64;
    let mut select = db.prepare(SHAPE)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let names = row.get_ref(0)?.as_bytes()?.to_ascii_lowercase();
        let sql = String::from_utf8_lossy(row.get_ref(1)?.as_bytes()?);
        sum = sum.wrapping_add(xxh3_64_with_seed(&names, script::fingerprint(&sql)));
    }
    Ok(sum)
}

/// Quotes the name of a table or a column for use in a statement.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
