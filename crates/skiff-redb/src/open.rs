//! Opens the file and verifies all of it.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use redb::{Database, Error, StorageBackend, backends::FileBackend};
use skiff::{Checkpoint, MachineError, Opened, StateMachine, internal::portable};

use crate::{
    DbResult, RedbKv,
    health::Health,
    overlay::Overlay,
    pages::{Backend, Pages},
    placement::Placement,
    platform,
    tables::{self, MARK, Pairs, STORED},
};

/// The largest size of a newly created database. It contains only zeros after its header.
const NEW_MAX: u64 = 2 << 20;
const HEADER: usize = 512;
/// The length of the magic number at the start of the header.
const MAGIC: usize = 9;

pub(crate) fn open(path: &Path, cache_bytes: usize) -> Result<RedbKv, MachineError> {
    classify(path, |health| try_open(path, cache_bytes, health))
}

/// Opens the file as a start would. Whatever that writes, such as a repair, stays in memory.
pub(crate) fn verify(path: &Path, cache_bytes: usize) -> Result<Opened, MachineError> {
    classify(path, |_| {
        let file = File::open(path)?;
        if is_unfinished(&file)? {
            return Ok(Opened::Empty);
        }
        inspect(&open_database(Overlay::new(file)?, cache_bytes)?)
    })
}

/// Runs an operation that opens the file, and tells corruption from its other errors.
fn classify<T>(
    path: &Path,
    open: impl FnOnce(&Arc<Health>) -> DbResult<T>,
) -> Result<T, MachineError> {
    let health = Arc::new(Health::new(path));
    // redb can panic on a malformed page that an earlier release rewrote with a valid checksum.
    let result = catch_unwind(AssertUnwindSafe(|| open(&health)));
    // The backend's own finding comes first, because redb passes it on only as an I/O error.
    health.check()?;
    match result.map_err(|_| health.corrupt("a page is malformed"))? {
        Ok(store) => Ok(store),
        Err(Error::Corrupted(problem)) => {
            Err(health.corrupt(format_args!("the integrity check failed ({problem})")))
        }
        Err(Error::Io(error)) if error.kind() == ErrorKind::InvalidData => {
            Err(health.corrupt(error))
        }
        // No release of Skiff wrote an older format of redb.
        Err(Error::UpgradeRequired(format)) => {
            Err(health.corrupt(format_args!("the header names the obsolete format {format}")))
        }
        Err(error) => {
            // The file is created before the backend exists.
            if let Error::Io(error) = &error {
                health.write_failed(error);
            }
            Err(health.failure(format_args!("{}: {error}", path.display())))
        }
    }
}

fn try_open(path: &Path, cache_bytes: usize, health: &Arc<Health>) -> DbResult<RedbKv> {
    // The file is accessible only to its owner.
    let file = portable::open(&portable::private_file(), path)?;
    // A crash during creation leaves a file that redb would reject, although it never held data.
    if is_unfinished(&file)? {
        file.set_len(0)?;
    }
    let placement = Placement::of(&file, path)?;
    let syncer = platform::Syncer::new(&file)?;
    let pages = Arc::new(Pages::new(FileBackend::new(file)?, syncer, Arc::clone(health)));
    let database = open_database(Backend(Arc::clone(&pages)), cache_bytes)?;
    let opened = inspect(&database)?;
    Ok(RedbKv { database, opened, pages, health: Arc::clone(health), placement })
}

fn open_database(backend: impl StorageBackend, cache_bytes: usize) -> DbResult<Database> {
    let mut builder = Database::builder();
    builder.set_cache_size(cache_bytes).set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(backend)?)
}

/// Whether the file's creation was interrupted: it has no magic number and no data.
fn is_unfinished(mut file: &File) -> io::Result<bool> {
    if file.metadata()?.len() > NEW_MAX {
        return Ok(false);
    }
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let (header, rest) = content.split_at(content.len().min(HEADER));
    Ok(is_zero(&header[..header.len().min(MAGIC)]) && is_zero(rest))
}

/// Reads the log position, creates missing tables and verifies the pairs. The tables of a newer
/// version are left alone: the node refuses to start with them.
fn inspect(database: &Database) -> DbResult<Opened> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true);
    let mark = tables::mark(&transaction.open_table(MARK)?)?;
    let mark = mark.map(|mark| Checkpoint::decode(&mark)).transpose().map_err(io::Error::other)?;
    let stored = tables::stored(&transaction.open_table(STORED)?)?;
    let is_newer = |mark: &Checkpoint| mark.version.cmp(&RedbKv::VERSION).is_gt();
    if !mark.as_ref().is_some_and(is_newer) {
        let mut pairs = Pairs::open(&transaction)?;
        pairs.verify()?;
        pairs.keep_sum()?;
        drop(pairs);
        transaction.commit()?;
    }
    Ok(mark.map_or(Opened::Empty, |mark| Opened::At { mark: Box::new(mark), stored }))
}
