//! Basic types and constants that every layer of the crate uses.

use std::{
    any::Any,
    fmt::{self, Display},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use skiff_core::{Position, Token};
use skiff_storage::SnapshotInfo;
use thiserror::Error;

/// Where every cluster's log begins: the genesis stands for this entry.
pub(crate) const GENESIS: Position = Position::new(1, 1);

/// Names a connection. Those the replica dials are numbered by it, those that others open by the
/// driver; no number is ever used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkId {
    /// Opened here, by [`Job::Connect`](crate::Job::Connect).
    Dialled(u64),
    /// Opened by the other side.
    Accepted(u64),
}

impl Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dialled(number) => write!(f, "dialled-{number}"),
            Self::Accepted(number) => write!(f, "accepted-{number}"),
        }
    }
}

/// Tokens of calls that came over a link have this bit; the driver's own never do.
pub(crate) const REMOTE: u64 = 1 << 63;

/// Whether a token stands for a call from another node or a client: its response is encoded and
/// handed back by [`Input::Responded`](crate::Input::Responded).
#[must_use]
pub const fn is_remote(token: Token) -> bool {
    token.0 & REMOTE != 0
}

/// A piece of a snapshot that comes from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// To which reception it belongs: the answer names that. One snapshot can be begun to be received twice.
    pub reception: u64,
    /// What the snapshot is.
    pub info: Arc<SnapshotInfo>,
    /// Where in its content the piece begins. One at zero begins the snapshot, whatever there was.
    pub offset: u64,
    /// The piece.
    pub bytes: Bytes,
}

impl Piece {
    /// Whether it is the last one.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.offset + self.bytes.len() as u64 >= self.info.size
    }
}

/// Bytes that do not make what they should, or a value that does not make bytes.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct Malformed {
    /// What is wrong.
    pub reason: String,
}

impl Malformed {
    /// An error with this reason.
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string() }
    }
}

/// A machine could not do what it was asked. The node stops and says why.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct MachineError {
    /// Why, in words.
    pub reason: String,
}

/// The start of the reason of every corruption error.
const CORRUPTION: &str = "corrupt data in ";

impl MachineError {
    /// An error with this reason.
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string() }
    }

    /// An error for stored data that fails verification, for [`on_corruption`](crate::Snapshots::on_corruption).
    pub fn corruption(file: impl Display, problem: impl Display, remedy: impl Display) -> Self {
        Self { reason: format!("{CORRUPTION}{file}: {problem}; {remedy}") }
    }

    /// Whether `reason` comes from [`corruption`](Self::corruption). The released types that carry
    /// a state machine's error have room only for its text.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_corruption(reason: &str) -> bool {
        const PREFIX: &[u8] = CORRUPTION.as_bytes();
        match reason.as_bytes().split_at_checked(PREFIX.len()) {
            Some((start, _)) => matches!(start, PREFIX),
            None => false,
        }
    }
}

impl From<std::io::Error> for MachineError {
    fn from(error: std::io::Error) -> Self {
        Self::new(error)
    }
}

impl From<Malformed> for MachineError {
    fn from(error: Malformed) -> Self {
        Self::new(error)
    }
}

/// Runs a user's code; its panic becomes an error.
///
/// What it leaves behind half done is never looked at: after an error the applier refuses all.
pub(crate) fn catch<T>(run: impl FnOnce() -> Result<T, MachineError>) -> Result<T, MachineError> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        Err(match panic.downcast::<MachineError>() {
            Ok(error) => *error,
            Err(panic) => MachineError::new(format!("panicked: {}", panic_message(panic.as_ref()))),
        })
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without words")
}
