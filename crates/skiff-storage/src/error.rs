//! Storage errors.

use std::{fmt, io, path::PathBuf, sync::Arc};

use skiff_core::{Index, Position};
use thiserror::Error;

/// An error from a store. After an error that is not [recoverable](Self::is_recoverable), the store
/// has failed and persists nothing more.
///
/// The type is `Clone` because one failed sync is reported to many writes.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// The disk is full. The write had no effect, and the store remains usable.
    #[error(
        "no space left for the log in {}; free some disk space, and the node resumes \
         automatically if it is running",
        path.display()
    )]
    Full {
        /// The file or directory that could not be written.
        path: PathBuf,
    },
    /// The process or the system has reached its limit of open files and sockets.
    #[error(
        "cannot create a file for {}: too many open files; raise the limit (`ulimit -n`), and the \
         node resumes automatically if it is running",
        path.display()
    )]
    TooManyFiles {
        /// The file or directory that could not be written.
        path: PathBuf,
    },
    /// The store's files were deleted, moved or replaced while it was open, so a restart would not
    /// find what is written now. The refused write had no effect.
    #[error(
        "the data in {} is no longer in place: {reason}; writes are refused. If it was moved, move \
         it back; otherwise take a backup before stopping this node, which may hold the only copy",
        path.display()
    )]
    Detached {
        /// The directory.
        path: PathBuf,
        /// What is missing.
        reason: String,
    },
    /// An earlier write or sync failed, so the contents of the disk are unknown.
    #[error("the store accepts no more writes after an earlier failure: {reason}")]
    Poisoned {
        /// The first failure.
        reason: String,
    },
    /// The directory is locked by another process or node.
    #[error("{} is in use by {holder}; each node needs a directory of its own{}", path.display(), restart_hint(holder))]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The lock's holder.
        holder: LockHolder,
    },
    /// Stored data is corrupt.
    #[error(
        "{} is corrupt at byte {offset}{}: {reason}; nothing was discarded, keep the files",
        path.display(),
        at_index(*index)
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The byte offset of the corruption.
        offset: u64,
        /// The affected log index, if known.
        index: Option<Index>,
        /// A description of the corruption.
        reason: String,
    },
    /// Required data is missing or stale. The directory must not be treated as a new one.
    #[error(
        "{} has lost data: {reason}; restore its current files, do not treat it as a new directory",
        path.display()
    )]
    Lost {
        /// The directory.
        path: PathBuf,
        /// What is missing.
        reason: String,
    },
    /// A newer version of Skiff wrote the file.
    #[error(
        "{} has format {found}, but this version of skiff supports formats up to {known}; upgrade \
         skiff",
        path.display()
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// The store belongs to another node or cluster.
    #[error(
        "this store belongs to {what} `{found}`, not to `{wanted}`; use the stored {what} name or \
         another directory"
    )]
    Foreign {
        /// "node" or "cluster".
        what: &'static str,
        /// The stored name.
        found: String,
        /// The requested name.
        wanted: String,
    },
    /// The requested entries precede the start of the log.
    #[error("entry {index} was removed from the log by compaction")]
    Compacted {
        /// The first requested index.
        index: Index,
    },
    /// The requested entries are past the end of the log.
    #[error("entry {index} is not in the log")]
    Missing {
        /// The first requested index.
        index: Index,
    },
    /// The same snapshot is already being written. Retry later.
    #[error("{0} is already being written")]
    Busy(String),
    /// The caller broke the contract of the store.
    #[error("misuse of the store: {0}")]
    Misuse(String),
    /// Any other failure, such as one specific to a provider.
    #[error("{0}")]
    Other(String),
    /// Another program has a file open and forbids changes to it, which only Windows allows.
    #[error(
        "cannot change {}: another program has a file open; exclude the data directory from \
         virus scans and file backups",
        path.display()
    )]
    HeldOpen {
        /// The file, or its directory.
        path: PathBuf,
    },
}

/// The holder of the lock on a store, in [`StoreError::Locked`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockHolder {
    /// This process. The holder may be a node that has stopped, and is still closing its files.
    ThisProcess,
    /// The process with this ID.
    Process(u32),
    /// Any other holder, with a description such as "another process".
    Other(String),
}

impl fmt::Display for LockHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ThisProcess => f.write_str("this process already"),
            Self::Process(id) => write!(f, "process {id}"),
            Self::Other(description) => f.write_str(description),
        }
    }
}

/// What a [`StoreError`] means for the caller. Every reaction to an error matches on this
/// exhaustively, so that a new cause is considered in each. Internal; not a stable API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreCause {
    /// The volume has no space.
    NoSpace,
    /// The process or the system has no file descriptor left.
    NoDescriptors,
    /// Another program has a file open.
    HeldOpen,
    /// The store's files were deleted, moved or replaced.
    FilesGone,
    /// The store works, but does not have or is still writing the requested data.
    Unavailable,
    /// Stored data is corrupt or lost.
    Corrupt,
    /// The store has failed earlier, and accepts no more writes.
    Poisoned,
    /// This operation has failed, and its effect is unknown.
    Failed,
}

impl StoreCause {
    /// Whether the operation had no effect and the store remains usable.
    #[must_use]
    pub const fn is_recoverable(self) -> bool {
        match self {
            Self::NoSpace
            | Self::NoDescriptors
            | Self::HeldOpen
            | Self::FilesGone
            | Self::Unavailable => true,
            Self::Corrupt | Self::Poisoned | Self::Failed => false,
        }
    }
}

fn at_index(index: Option<Index>) -> String {
    index.map(|index| format!(" (log index {index})")).unwrap_or_default()
}

/// A node whose last handle is dropped closes its files in the background.
const fn restart_hint(holder: &LockHolder) -> &'static str {
    match holder {
        LockHolder::ThisProcess => ", and to restart a node, call `stop().await` on it first",
        LockHolder::Process(_) | LockHolder::Other(_) => "",
    }
}

impl StoreError {
    /// Creates an [`Io`](Self::Io) error. `action` is a verb, as in "cannot *write* …".
    pub fn io(action: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { action, path: path.into(), source: Arc::new(source) }
    }

    /// Classifies the error. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub const fn classify(&self) -> StoreCause {
        match self {
            Self::Full { .. } => StoreCause::NoSpace,
            Self::TooManyFiles { .. } => StoreCause::NoDescriptors,
            Self::HeldOpen { .. } => StoreCause::HeldOpen,
            Self::Detached { .. } => StoreCause::FilesGone,
            Self::Compacted { .. } | Self::Missing { .. } | Self::Busy(_) => {
                StoreCause::Unavailable
            }
            Self::Corrupt { .. } | Self::Lost { .. } => StoreCause::Corrupt,
            Self::Poisoned { .. } => StoreCause::Poisoned,
            Self::Io { .. }
            | Self::Locked { .. }
            | Self::NewerFormat { .. }
            | Self::Foreign { .. }
            | Self::Misuse(_)
            | Self::Other(_) => StoreCause::Failed,
        }
    }

    /// Returns `true` if data is corrupt or lost, so that neither a retry nor a restart helps.
    #[doc(alias = "is_corruption")]
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self.classify(), StoreCause::Corrupt)
    }

    /// Creates the error for a snapshot whose `(size, checksum)` differs from the expected one.
    #[must_use]
    pub fn not_as_expected(position: Position, found: (u64, u32), expected: (u64, u32)) -> Self {
        Self::Other(format!(
            "the snapshot at {position} has {} bytes with checksum {:08x}, expected {} bytes with \
             checksum {:08x}",
            found.0, found.1, expected.0, expected.1
        ))
    }

    /// Returns `true` if the operation had no effect and the store remains usable.
    #[must_use]
    pub const fn is_recoverable(&self) -> bool {
        self.classify().is_recoverable()
    }
}

skiff_core::debug_as_display!(StoreError);
