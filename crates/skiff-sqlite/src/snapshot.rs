//! Snapshots, whose content is an SQLite database file.

use std::{
    io::{self, BufReader, Read, Write},
    sync::Arc,
};

use rusqlite::{
    Connection,
    backup::{Backup, StepResult},
};
use skiff::{
    Checkpoint,
    internal::{SpaceWait, portable},
};
use tempfile::NamedTempFile;

use crate::{
    application::Application,
    failure::{Failure, Fallible},
    file::File,
    readers::View,
    space::wait_for_space,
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
        portable::sync_data(copy.as_file())?;
        // Fails once the node no longer wants the snapshot.
        to.flush().map_err(Failure::Io)?;
    }
    drop(backup);
    drop(view);
    drop(db);
    send(copy, to)
}

/// Writes the content of a complete copy. Each of its pages was verified when it was copied.
pub(crate) fn send(copy: NamedTempFile, to: &mut dyn Write) -> Fallible {
    io::copy(&mut BufReader::with_capacity(CHUNK_BYTES, copy), to).map_err(Failure::Io)?;
    Ok(())
}

/// Returns a database that this program can use, with the snapshot's data and this checkpoint.
pub(crate) fn read<A: Application>(
    file: &Arc<File>,
    from: &mut dyn Read,
    checkpoint: &Checkpoint,
) -> Fallible<NamedTempFile> {
    let copy = wait_for_space(|| Ok(file.create_copy()?))?;
    let mut chunk = Vec::new();
    while from.take(STEP_BYTES).read_to_end(&mut chunk)? > 0 {
        write_waiting_for_space(&copy, &chunk)?;
        portable::sync_data(copy.as_file())?;
        chunk.clear();
    }
    match prepare::<A>(file, &copy, checkpoint) {
        // The error must not blame the node's own database.
        Err(Failure::Changed(_) | Failure::Malformed(_)) => Err(Failure::CorruptSnapshot),
        prepared => prepared.map(|()| copy),
    }
}

fn prepare<A: Application>(
    file: &Arc<File>,
    copy: &NamedTempFile,
    checkpoint: &Checkpoint,
) -> Fallible {
    let mut writer = wait_for_space(|| Writer::open(file, copy.path()))?;
    writer.checkpoint(checkpoint)?;
    writer.load::<A>()?;
    wait_for_space(|| writer.merge_log())
}

fn write_waiting_for_space(mut to: &NamedTempFile, mut bytes: &[u8]) -> Fallible {
    let mut wait = SpaceWait::default();
    while !bytes.is_empty() {
        match to.write(bytes) {
            Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
            Ok(written) => bytes = &bytes[written..],
            Err(error) if SpaceWait::is_full(&error) && wait.pause() => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
