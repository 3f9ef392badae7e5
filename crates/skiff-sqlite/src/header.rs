//! Checks the fields of the file's header that affect the data, and that the [seal](crate::seal)
//! cannot cover. SQLite's "Database File Format" gives their offsets.

use std::{fs, io::Read, path::Path};

use crate::{
    failure::{Failure, Fallible},
    pages::Part,
    sys::Db,
};

pub(crate) const CHANGED: Failure = Failure::Changed("the file's header has changed");

const BYTES: usize = 100;
/// The schema format of new files, since 2012.
const CURRENT_FORMAT: u32 = 4;
const WRITE_VERSION: usize = 18;
const SCHEMA_FORMAT: usize = 44;
/// Zero if the file cannot shrink.
const LARGEST_ROOT_PAGE: usize = 52;

struct Header([u8; BYTES]);

impl Header {
    fn of(db: &Db) -> Fallible<Self> {
        let mut header = Self([0; BYTES]);
        db.read_file(Part::Database, 0, &mut header.0)?;
        Ok(header)
    }

    const fn number(&self, at: usize) -> u32 {
        u32::from_be_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]])
    }

    const fn names_unknown_format(&self) -> bool {
        self.0[WRITE_VERSION] > 2 || self.number(SCHEMA_FORMAT) > CURRENT_FORMAT
    }
}

/// Whether the header explains why SQLite has refused the file. SQLite reports that as a read-only
/// file or as a plain error, although no version of it writes such a header.
pub(crate) fn names_unknown_format(path: &Path) -> bool {
    let mut header = Header([0; BYTES]);
    let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut header.0));
    read.is_ok() && header.names_unknown_format()
}

/// Whether a copy by `VACUUM` has the same format. Otherwise its descending indexes have another
/// order, and the rows of their tables get new IDs. Returns `false` if the file's header is outdated.
pub(crate) fn has_current_format(db: &Db) -> Fallible<bool> {
    let format = Header::of(db)?.number(SCHEMA_FORMAT);
    Ok(db.pages().is_first_page_current() && format == CURRENT_FORMAT)
}

/// Whether the file has an earlier format. Even an outdated header shows that, because no
/// transaction gives such a file the current format.
pub(crate) fn has_old_format(db: &Db) -> Fallible<bool> {
    Ok((1..CURRENT_FORMAT).contains(&Header::of(db)?.number(SCHEMA_FORMAT)))
}

/// Fails if the header contradicts the schema.
pub(crate) fn check(db: &Db) -> Fallible {
    // A newer first page in the write-ahead log has passed SQLite's checksum for that log.
    if !db.pages().is_first_page_current() {
        return Ok(());
    }
    let select = "SELECT max(rootpage) FROM main.sqlite_schema WHERE rootpage > 0";
    let largest_root: Option<u32> = db.query_row(select, [], |row| row.get(0))?;
    let Some(largest_root) = largest_root else { return Ok(()) };

    let header = Header::of(db)?;
    // Only an empty schema has format zero, in which SQLite would misread descending indexes.
    let has_format = header.number(SCHEMA_FORMAT) != 0 && !header.names_unknown_format();
    let has_root = [0, largest_root].contains(&header.number(LARGEST_ROOT_PAGE));
    if has_format && has_root { Ok(()) } else { Err(CHANGED) }
}
