//! Copies and replaces the whole database.

use std::{path::Path, sync::Arc};

use rusqlite::{Connection, MAIN_DB, backup::Progress};
use tempfile::NamedTempFile;

use super::Writer;
use crate::{
    failure::Fallible,
    file::File,
    placement,
    space::{Size, wait_for_space},
};

impl Writer {
    /// Puts displaced files back, from the data that only this connection still has.
    pub(crate) fn rescue_if_displaced(&mut self, file: &File) -> Fallible {
        if !file.needs_rescue() {
            return Ok(());
        }
        let copy = file.create_copy()?;
        self.copy_to(&copy)?;
        // The old connection stays open until the new one works, so a failure loses nothing. SQLite
        // then closes it without touching the new files, because it sees that its own has moved.
        *self = Self::install(file, copy)?;
        Ok(())
    }

    /// Copies the database into the system's temporary directory.
    pub(crate) fn copy_elsewhere(&self) -> Fallible<NamedTempFile> {
        let copy = NamedTempFile::new()?;
        self.copy_to(&copy)?;
        Ok(copy)
    }

    fn copy_to(&self, copy: &NamedTempFile) -> Fallible {
        // After a rejected command, a cached free page can differ from the one that is sealed.
        self.db.release_memory()?;
        Ok(self.db.backup(MAIN_DB, copy.path(), None::<fn(Progress)>)?)
    }

    /// Makes `copy` the database, and keeps whatever has its name with the suffix `-displaced`.
    pub(crate) fn install(file: &File, copy: NamedTempFile) -> Fallible<Self> {
        file.reopen(|path| {
            placement::rescue(path, copy)?;
            Self::open(file, path)
        })
    }

    /// Moves the write-ahead log into the file. Fails while another connection is open.
    pub(crate) fn merge_log(&self) -> Fallible {
        Ok(self.committing(|| self.db.execute_batch("PRAGMA journal_mode = DELETE"))?)
    }

    /// Atomically and durably replaces the database.
    pub(crate) fn replace(mut self, file: &File, copy: NamedTempFile) -> Fallible<Self> {
        if file.needs_rescue() {
            return Self::install(file, copy);
        }
        file.close_idle();
        if self.merge_log().is_ok() {
            drop(self);
            file.replace(copy)?;
            return wait_for_space(|| file.reopen(|path| Self::open(file, path)));
        }
        // A view still reads the file, so the pages take the slower way through its log.
        self.db.execute_batch("PRAGMA synchronous = FULL")?;
        self.waiting_for_space(|writer| {
            writer.db.pages().begin();
            Ok(writer.db.restore(MAIN_DB, copy.path(), None::<fn(Progress)>)?)
        })?;
        self.committed(Size::of(&self.db)?);
        // The view shares the checksums. The connection is new, since the rules may not apply yet.
        let pages = Arc::clone(self.db.pages());
        file.reopen(|path| Self::connect(file, path, pages)?.finish_opening())
    }

    /// Returns a copy without free pages, which can return them in future.
    pub(crate) fn compact_copy(&self, file: &File) -> Fallible<NamedTempFile> {
        let copy = file.create_copy()?;
        let path = copy.path().as_os_str().as_encoded_bytes();
        self.committing(|| {
            self.db.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
            // Unlike a plain `VACUUM`, this keeps hidden row IDs, which must be equal on all nodes.
            self.db.execute("VACUUM INTO CAST(? AS TEXT)", [path])
        })?;
        keep_schema_order(&self.db, copy.path())?;
        Self::open_rearranged(file, copy.path())?.merge_log()?;
        Ok(copy)
    }
}

/// Gives the rows of the copy's `sqlite_schema` their original row IDs. `VACUUM` sorts those rows by
/// kind, and a command that reads them would then see another order than on the other nodes.
fn keep_schema_order(original: &Connection, copy: &Path) -> Fallible {
    let copy = Connection::open(copy)?;
    // The negative IDs make room for the original ones.
    copy.execute_batch(
        "PRAGMA writable_schema = ON; BEGIN; UPDATE sqlite_schema SET rowid = -rowid",
    )?;
    let mut select = original.prepare("SELECT rowid, type, name FROM main.sqlite_schema")?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let values: (i64, String, String) = row.try_into()?;
        copy.execute("UPDATE sqlite_schema SET rowid = ? WHERE type = ? AND name = ?", values)?;
    }
    Ok(copy.execute_batch("COMMIT")?)
}
