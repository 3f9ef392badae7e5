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
    pub(crate) fn rescue_if_displaced(&mut self, file: &Arc<File>) -> Fallible {
        if !file.needs_rescue() {
            return Ok(());
        }
        let copy = file.create_copy()?;
        self.copy_to(&copy)?;
        // The old connection stays open until the new one works, so a failure loses nothing. SQLite
        // then closes it without touching the new files, because it sees that its own has moved.
        *self = self.gate.closed_during(|| Self::install(file, copy))?;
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
    pub(crate) fn install(file: &Arc<File>, copy: NamedTempFile) -> Fallible<Self> {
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
    pub(crate) fn replace(mut self, file: &Arc<File>, copy: NamedTempFile) -> Fallible<Self> {
        if file.needs_rescue() {
            return Self::install(file, copy);
        }
        file.close_idle();
        if self.merge_log().is_ok() {
            drop(self);
            file.replace(copy)?;
            return wait_for_space(|| file.reopen(|path| Self::open(file, path)));
        }
        if !self.has_layout_of(copy.path())? {
            return Self::install(file, copy);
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

    /// Whether SQLite can restore `copy` into this database while a view is open.
    fn has_layout_of(&self, copy: &Path) -> Fallible<bool> {
        let select = "SELECT concat(page_size, encoding) FROM pragma_page_size, pragma_encoding";
        let layout = |db: &Connection| db.query_row(select, [], |row| row.get::<_, String>(0));
        Ok(layout(&self.db)? == layout(&Connection::open(copy)?)?)
    }
}
