//! Exit codes.

use std::process::ExitCode;

/// Exit codes. The numbers are a stable interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command failed, with no effects other than those reported.
    Failed = 1,
    /// The command line is invalid.
    Usage = 2,
    /// The key does not exist.
    NotFound = 3,
    /// The outcome of the write is unknown.
    Unknown = 4,
    /// Data is corrupt, lost or diverged.
    Corrupt = 5,
    /// The listen address cannot be bound.
    Listen = 6,
    /// The condition of a compare-and-set did not hold.
    Mismatch = 7,
    /// A signal interrupted the command.
    Interrupted = 130,
}

/// The list in `skiff --help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0    success
  1    failure; the reason is on stderr
  2    invalid usage
  3    key not found
  4    a write was sent, but its outcome is unknown
  5    data is corrupt, lost, or diverged between nodes
  6    cannot listen on the address
  7    compare-and-set found a different value; nothing was written
  130  interrupted";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
