//! The default digest, which covers the rows of all tables.
//!
//! It must be equal on all nodes that have the same data, also if they run different versions of
//! SQLite, or were upgraded at different times. So it leaves out the text of the schema, hidden row
//! IDs, statistics and the indexes of virtual tables, and does not depend on the order of rows.

use rusqlite::{Connection, Result, types::ValueRef};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    catalog::{OWN_TABLES, schema_version},
    schema::quoted,
};

/// A full-text table keeps its text in the shadow table with the suffix `_content`. An R-tree has
/// no such table, but can always be read itself.
const TABLES: &str = "
    SELECT name FROM pragma_table_list WHERE schema = 'main'
    AND (type = 'table' OR (type = 'shadow' AND name GLOB '*_content'))
    AND (name NOT GLOB 'sqlite_*' OR name = 'sqlite_sequence')
    UNION
    SELECT name FROM main.sqlite_schema
    WHERE type = 'table' AND rootpage = 0 AND lower(replace(sql, ' ', '')) GLOB '*usingrtree*'";

pub(crate) fn of(db: &Connection) -> Result<u64> {
    let mut digest = u64::from(schema_version(db)?);
    let mut tables = db.prepare(TABLES)?;
    for table in tables.query_map([], |row| row.get::<_, String>(0))? {
        let table = table?;
        if !OWN_TABLES.contains(&table.as_str()) {
            digest = digest.wrapping_add(of_table(db, &table)?);
        }
    }
    Ok(digest)
}

fn of_table(db: &Connection, table: &str) -> Result<u64> {
    // This pragma omits generated columns, whose expressions could fail.
    let mut columns = db.prepare("SELECT name FROM pragma_table_info(?) ORDER BY name")?;
    let columns = columns.query_map([table], |row| Ok(quoted(&row.get::<_, String>(0)?)))?;
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let select = format!("SELECT {} FROM main.{} NOT INDEXED", columns.join(", "), quoted(table));
    let mut select = db.prepare(&select)?;

    let seed = xxh3_64(table.as_bytes());
    let mut sum = seed;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let mut hash = seed;
        for column in 0..columns.len() {
            hash = of_value(row.get_ref(column)?, hash);
        }
        sum = sum.wrapping_add(hash);
    }
    Ok(sum)
}

/// Each type changes the seed in its own way, so that equal bytes of different types differ.
fn of_value(value: ValueRef<'_>, seed: u64) -> u64 {
    match value {
        ValueRef::Null => xxh3_64_with_seed(&[], seed),
        ValueRef::Integer(integer) => xxh3_64_with_seed(&integer.to_le_bytes(), seed ^ 1),
        ValueRef::Real(real) => xxh3_64_with_seed(&real.to_le_bytes(), seed ^ 2),
        ValueRef::Text(text) => xxh3_64_with_seed(text, seed ^ 3),
        ValueRef::Blob(blob) => xxh3_64_with_seed(blob, seed ^ 4),
    }
}
