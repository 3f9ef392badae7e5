//! Copies a database that cannot return its free pages into one that can.
//!
//! Each node does this at another time, so no command may notice it. `VACUUM INTO` keeps hidden row
//! IDs, unlike a plain `VACUUM`. The differences that it does cause are undone here, and a copy with
//! other rows is discarded.

use std::{path::Path, sync::Arc};

use rusqlite::{Connection, types::ValueRef};
use tempfile::NamedTempFile;

use super::Writer;
use crate::{
    catalog::has_table,
    digest,
    failure::{Failure, Fallible},
    file::File,
};

impl Writer {
    /// Returns a copy without free pages.
    pub(crate) fn compact_copy(&self, file: &Arc<File>) -> Fallible<NamedTempFile> {
        let copy = file.create_copy()?;
        // As text, because SQLite would read a blob in the database's encoding.
        let path = ValueRef::Text(copy.path().as_os_str().as_encoded_bytes());
        self.committing(|| {
            self.db.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
            self.db.execute("VACUUM INTO ?", [path])
        })?;
        restore_schema_rows(&self.db, copy.path())?;

        let compacted = Self::open_rearranged(file, copy.path())?;
        if digest::of(&compacted.db)? != digest::of(&self.db)? {
            return Err(Failure::CopyDiffers);
        }
        compacted.merge_log()?;
        Ok(copy)
    }
}

/// Makes the copy's `sqlite_schema` list the same objects as the original's, in the same order.
fn restore_schema_rows(original: &Connection, copy: &Path) -> Fallible {
    let copy = Connection::open(copy)?;
    copy.execute_batch("PRAGMA writable_schema = ON; BEGIN")?;
    // The copy has this table only while another one uses `AUTOINCREMENT`.
    if has_table(original, "sqlite_sequence")? && !has_table(&copy, "sqlite_sequence")? {
        copy.execute_batch("CREATE TABLE sqlite_sequence(name,seq)")?;
    }
    // The copy's rows are sorted by kind. Negative IDs make room for the original ones.
    copy.execute_batch("UPDATE sqlite_schema SET rowid = -rowid")?;
    let mut select = original.prepare("SELECT rowid, type, name FROM main.sqlite_schema")?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let values: (i64, String, String) = row.try_into()?;
        let update = "UPDATE sqlite_schema SET rowid = ? WHERE type = ? AND name = ?";
        if copy.execute(update, values)? != 1 {
            return Err(Failure::CopyDiffers);
        }
    }
    Ok(copy.execute_batch("COMMIT")?)
}
