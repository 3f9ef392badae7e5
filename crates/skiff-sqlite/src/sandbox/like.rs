//! Keeps a script from maintaining an index under another meaning of `LIKE` than commands do.
//!
//! `PRAGMA case_sensitive_like` ends with its script. An index with `WHERE x LIKE 'a%'` would then
//! lack the row `'ABC'` that the script has inserted, and SQLite would report corruption when a
//! command deletes that row. SQLite cannot even load such a schema again after the pragma.
//!
//! So the pragma is forbidden if a table or an index uses `LIKE`, before the script or after it.
//! Views and triggers store nothing, and may use it.

use rusqlite::{Connection, ErrorCode, Result, hooks::AuthAction};

use crate::script;

/// Completes "a command must not use".
pub(super) const CONFLICT: &str =
    "`PRAGMA case_sensitive_like` while the definition of a table or an index has `LIKE`";

const DEFINITIONS: &str = "
    SELECT sql FROM (SELECT * FROM main.sqlite_schema UNION ALL SELECT * FROM temp.sqlite_schema)
    WHERE type IN ('table', 'index') AND sql IS NOT NULL";

const INDEXES: &str = "
    SELECT name, sql FROM main.sqlite_schema WHERE type = 'index' AND sql IS NOT NULL ORDER BY name";

pub(super) fn is_changed_by(action: &AuthAction<'_>) -> bool {
    matches!(action, AuthAction::Pragma { pragma_name, pragma_value: Some(_) }
        if pragma_name.eq_ignore_ascii_case("case_sensitive_like"))
}

/// A schema that cannot be read counts too, because the pragma causes that. The caller finds a failed
/// file operation by itself.
pub(super) fn is_in_schema(db: &Connection) -> bool {
    find(db).unwrap_or(true)
}

/// Rebuilds the indexes whose definition has `LIKE`. Before the pragma was forbidden, a step could
/// leave an entry without a row in one, and reading that entry would stop every node.
pub(crate) fn rebuild_indexes(db: &Connection) -> Result<()> {
    let mut select = db.prepare(INDEXES)?;
    let indexes = select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let indexes: Vec<(String, String)> = indexes.collect::<Result<_>>()?;
    for (name, _) in indexes.iter().filter(|(_, definition)| script::uses_like(definition)) {
        match db.execute_batch(&format!("REINDEX main.\"{}\"", name.replace('"', "\"\""))) {
            // The rows violate a unique index, on every node alike. The index stays as it is.
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => {}
            result => result?,
        }
    }
    Ok(())
}

fn find(db: &Connection) -> Result<bool> {
    let mut select = db.prepare(DEFINITIONS)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        if script::uses_like(&String::from_utf8_lossy(row.get_ref(0)?.as_bytes()?)) {
            return Ok(true);
        }
    }
    Ok(false)
}
