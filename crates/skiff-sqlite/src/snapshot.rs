//! Snapshots, whose content is an SQLite database file.

use std::io::{self, BufReader, BufWriter, Read, Write};

use rusqlite::{
    Connection, Error,
    backup::{Backup, StepResult},
    ffi,
};
use skiff::Checkpoint;
use tempfile::NamedTempFile;

use crate::{
    application::Application,
    file::{Fallible, File, View},
    writer::Writer,
};

const CHUNK_BYTES: usize = 1 << 20;
/// A copy is synced in steps, because the write-back of a whole file would stall the log's syncs.
const STEP_PAGES: i32 = 2048;
const STEP_BYTES: u64 = 8 << 20;

pub(crate) fn write(file: &File, view: View, to: &mut dyn Write) -> Fallible {
    let copy = file.create_copy()?;
    let mut db = Connection::open(copy.path())?;
    db.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    let backup = Backup::new(&view, &mut db)?;
    while backup.step(STEP_PAGES)? != StepResult::Done {
        copy.as_file().sync_data()?;
        // Fails once the node no longer wants the snapshot.
        to.flush()?;
    }
    drop(backup);
    drop(view);
    drop(db);
    send(copy, to)
}

/// Checks a complete copy of the database, and writes its content.
pub(crate) fn send(copy: NamedTempFile, to: &mut dyn Write) -> Fallible {
    let db = Connection::open(copy.path())?;
    // Pages are copied unparsed, so corruption would spread to the other members.
    let finding: String = db.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if finding != "ok" {
        Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(finding)))?;
    }
    drop(db);
    io::copy(&mut BufReader::with_capacity(CHUNK_BYTES, copy), to)?;
    Ok(())
}

/// Returns a database of the current version, with the snapshot's data and this checkpoint.
pub(crate) fn read<A: Application>(
    file: &File,
    from: &mut dyn Read,
    checkpoint: &Checkpoint,
) -> Fallible<NamedTempFile> {
    let copy = file.create_copy()?;
    let mut to = BufWriter::with_capacity(CHUNK_BYTES, copy.as_file());
    while io::copy(&mut from.take(STEP_BYTES), &mut to)? > 0 {
        to.flush()?;
        copy.as_file().sync_data()?;
    }
    drop(to);
    let writer = Writer::open(copy.path())?;
    writer.checkpoint(checkpoint)?;
    writer.load::<A>()?;
    writer.merge_log()?;
    Ok(copy)
}
