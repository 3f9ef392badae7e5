//! Basic types and constants that every layer of the crate uses.

use std::{
    any::Any,
    fmt::{self, Display},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use skiff_core::{Position, Token};
use skiff_storage::SnapshotInfo;
use thiserror::Error;

/// The position of every cluster's initial snapshot (its genesis), after which the log starts.
pub(crate) const GENESIS: Position = Position::new(1, 1);
/// The default of [`Settings::genesis_bytes`](crate::Settings::genesis_bytes).
pub(crate) const GENESIS_BYTES: usize = 4 << 20;

/// A unique connection ID. The replica numbers outbound connections, the driver inbound ones.
#[doc(alias = "connection")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkId {
    /// An outbound connection, opened by [`Job::Connect`](crate::Job::Connect).
    Dialled(u64),
    /// An inbound connection.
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

/// The bit that is set in the tokens of remote requests, and never in the driver's tokens.
pub(crate) const REMOTE: u64 = 1 << 63;

/// Whether a token belongs to a request from another node or a client. The driver encodes the
/// response to such a request and reports it as [`Input::Responded`](crate::Input::Responded).
#[must_use]
pub const fn is_remote(token: Token) -> bool {
    token.0 & REMOTE != 0
}

/// A chunk of an incoming snapshot.
#[doc(alias = "chunk")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Identifies the attempt to receive the snapshot, since a transfer can be restarted.
    pub reception: u64,
    /// The snapshot's description.
    pub info: Arc<SnapshotInfo>,
    /// The byte offset into the content. A chunk at zero discards any partial snapshot.
    pub offset: u64,
    /// The chunk's data.
    pub bytes: Bytes,
}

impl Chunk {
    /// Whether this chunk completes the snapshot.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.offset + self.bytes.len() as u64 >= self.info.size
    }
}

/// An encoding or decoding error.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct Malformed {
    /// The error message.
    pub reason: String,
}

impl Malformed {
    /// An error with this reason.
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string() }
    }
}

/// A state machine failure. The node stops and reports it.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct MachineError {
    /// The error message.
    pub reason: String,
    /// The class of the failure.
    pub kind: MachineErrorKind,
}

impl MachineError {
    /// An error with this reason, of the kind [`Other`](MachineErrorKind::Other).
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), kind: MachineErrorKind::Other }
    }

    /// An error for stored data that fails verification, for
    /// [`on_corruption`](crate::Snapshots::on_corruption).
    pub fn corruption(file: impl Display, problem: impl Display, remedy: impl Display) -> Self {
        let reason = format!("corrupt data in {file}: {problem}; {remedy}");
        Self { reason, kind: MachineErrorKind::Corruption }
    }

    /// Sets the kind, for an error that rewords another.
    #[must_use]
    pub const fn with_kind(mut self, kind: MachineErrorKind) -> Self {
        self.kind = kind;
        self
    }
}

/// The class of a state machine failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MachineErrorKind {
    /// Stored data failed verification; see [`MachineError::corruption`].
    Corruption,
    /// The state machine could not write its files, because their volume or quota is full.
    DiskFull,
    /// Any other failure.
    Other,
}

impl From<&io::Error> for MachineErrorKind {
    fn from(error: &io::Error) -> Self {
        // A reader or a writer can pass on a state machine's error only inside an I/O error.
        if let Some(inner) = error.get_ref().and_then(|it| it.downcast_ref::<MachineError>()) {
            return inner.kind;
        }
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull,
            _ => Self::Other,
        }
    }
}

impl From<io::Error> for MachineError {
    fn from(error: io::Error) -> Self {
        Self::new(&error).with_kind(MachineErrorKind::from(&error))
    }
}

impl From<Malformed> for MachineError {
    fn from(error: Malformed) -> Self {
        Self::new(error)
    }
}

/// Runs user code and converts a panic into an error. Partial changes are never observed, because
/// an applier rejects all use after a failed update.
pub(crate) fn catch<T>(work: impl FnOnce() -> Result<T, MachineError>) -> Result<T, MachineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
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
        .unwrap_or("no message")
}

skiff_core::debug_as_display!(Malformed, MachineError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_follows_the_cause_and_not_the_text() {
        let kind = |error: io::Error| MachineError::from(error).kind;
        let corruption = MachineError::corruption("a.db", "a page is malformed", "restore it");
        assert_eq!(kind(io::Error::other(corruption.clone())), MachineErrorKind::Corruption);
        assert_eq!(kind(io::ErrorKind::StorageFull.into()), MachineErrorKind::DiskFull);
        // A state machine may quote a user's text in its error.
        assert_eq!(kind(io::Error::other(corruption.reason)), MachineErrorKind::Other);
    }
}
