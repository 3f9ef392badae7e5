//! Resumes a program that keeps its state in a database of its own.
//!
//! # The problem
//!
//! The program stores only the index of each command with its data. The library needs a *checkpoint*
//! as well, with the sessions and the membership, and the package needs its lock table.
//!
//! # The design
//!
//! The addon keeps those in a file in the data directory, together with the index that the program
//! reported at that moment. A start compares that index with the one that the program reports now.
//!
//! | File | Program's index | Start |
//! |---|---|---|
//! | A checkpoint | The same or higher | Resumes. The entries up to the index update only sessions and locks. |
//! | A checkpoint | Lower, as after a lost commit | Restores the newest snapshot. |
//! | Empty or corrupt | Any | Restores the newest snapshot. |
//! | None | Zero | Restores the newest snapshot, if the node has one. |
//! | None | Above zero | Fails, because the data may belong to another cluster. |
//!
//! The file is emptied before each restore, so an interrupted restore is repeated.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use bytes::{Buf, BufMut};
use skiff::{
    Checkpoint, Index, MachineError,
    internal::{Interrupt, SpaceWait, portable},
};
use tracing::warn;

/// The prefix makes the library quarantine the file together with the log.
const NAME: &str = "machine-checkpoint";
const TEMPORARY_NAME: &str = "machine-checkpoint.new";
const FORMAT: u8 = 1;
/// The pause between attempts to write without free space or file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The content of the file.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) checkpoint: Checkpoint,
    /// The index that the program has reported at the checkpoint.
    pub(crate) index: Index,
    /// The package's own state, as JSON.
    pub(crate) locks: String,
}

impl Saved {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        bytes.put_u64_le(self.index.0);
        bytes.put_u64_le(self.locks.len() as u64);
        bytes.put_slice(self.locks.as_bytes());
        bytes.put_slice(&self.checkpoint.encode());
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// `None` for corrupt content, and for another format, whose data a restore replaces too.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let mut rest = content.strip_prefix(&[FORMAT])?;
        let index = Index(rest.try_get_u64_le().ok()?);
        let length = usize::try_from(rest.try_get_u64_le().ok()?).ok()?;
        let (locks, checkpoint) = rest.split_at_checked(length)?;
        let locks = String::from_utf8(locks.to_vec()).ok()?;
        Some(Self { checkpoint: Checkpoint::decode(checkpoint).ok()?, index, locks })
    }
}

#[derive(Debug)]
pub(crate) struct CheckpointFile {
    directory: PathBuf,
}

impl CheckpointFile {
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    /// Returns the checkpoint from which a program that reports `index` can resume, if there is one.
    pub(crate) fn open(&self, index: Index) -> Result<Option<Saved>, MachineError> {
        let path = self.directory.join(NAME);
        // The file holds responses, and 0.1.3 created it for all users to read.
        portable::make_private(&path);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(MachineError::new(format!("cannot read {}: {error}", path.display())));
            }
            Err(_) if index == Index::ZERO => return Ok(None),
            Err(_) => {
                return Err(MachineError::new(format!(
                    "options.lastAppliedCommitIndex returned {index}, but the data directory {} has \
                     no checkpoint of that database: start the node on the directory that belongs to \
                     the database, or move the database away, so that the node fills an empty one",
                    self.directory.display()
                )));
            }
        };
        match Saved::decode(&bytes) {
            Some(saved) if saved.index <= index => return Ok(Some(saved)),
            Some(saved) => warn!(target: "skiff::node",
                "the database ends at index {index}, but had index {} at its checkpoint, so it is \
                 restored from the newest snapshot", saved.index),
            None if bytes.is_empty() => {}
            None => warn!(target: "skiff::node",
                "{} is corrupt, so the database is restored from the newest snapshot", path.display()),
        }
        Ok(None)
    }

    pub(crate) fn save(&self, saved: &Saved) -> Result<(), MachineError> {
        self.write(&saved.encode())
    }

    /// Records that the database is about to be replaced.
    pub(crate) fn clear(&self) -> Result<(), MachineError> {
        self.write(&[])
    }

    /// Waits out a shortage, because an error would stop the node.
    fn write(&self, bytes: &[u8]) -> Result<(), MachineError> {
        loop {
            let Err(error) = self.replace(bytes) else { return Ok(()) };
            let may_wait = Interrupt::current().is_some_and(|interrupt| !interrupt.is_due());
            if !may_wait || !(SpaceWait::is_full(&error) || lacks_descriptors(&error)) {
                let path = self.directory.join(NAME);
                return Err(MachineError::new(format!("cannot write {}: {error}", path.display())));
            }
            thread::sleep(RETRY_DELAY);
        }
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.directory.join(TEMPORARY_NAME);
        let mut file = portable::create_private(&temporary)?;
        file.write_all(bytes)?;
        portable::sync_all(&file)?;
        drop(file);
        portable::rename(temporary, self.directory.join(NAME))?;
        portable::sync_directory(&self.directory)
    }
}

/// `ENFILE` and `EMFILE`, which have no `ErrorKind`.
fn lacks_descriptors(error: &io::Error) -> bool {
    cfg!(unix) && matches!(error.raw_os_error(), Some(23 | 24))
}
