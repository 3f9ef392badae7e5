//! The commit status of an entry, as reported to callers.

use std::{fmt, str::FromStr};

use skiff_core as core;
use thiserror::Error;

/// The commit status of a command whose outcome was unknown, according to the queried node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CommitStatus {
    /// The command is committed: it has been applied or soon will be.
    Applied,
    /// The command will never be applied, so it is safe to retry.
    Never,
    /// Not known yet; retry or ask another node. The status is decided at the latest when the next
    /// leader commits its first entry.
    Undecided,
    /// The node belongs to a different instance of the cluster.
    OtherInstance,
    /// The entry is too old for the node to know its status.
    Forgotten,
}

/// A string that is not a known [`CommitStatus`].
#[derive(Clone, PartialEq, Eq, Error)]
#[error("unknown commit status `{0}`")]
pub struct UnknownFate(pub String);

impl CommitStatus {
    /// The name used in the wire format.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Never => "never",
            Self::Undecided => "undecided",
            Self::OtherInstance => "other-instance",
            Self::Forgotten => "forgotten",
        }
    }
}

impl fmt::Display for CommitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for CommitStatus {
    type Err = UnknownFate;

    fn from_str(word: &str) -> Result<Self, UnknownFate> {
        let all =
            [Self::Applied, Self::Never, Self::Undecided, Self::OtherInstance, Self::Forgotten];
        let found = all.into_iter().find(|status| status.as_str() == word);
        found.ok_or_else(|| UnknownFate(word.to_owned()))
    }
}

impl From<core::CommitStatus> for CommitStatus {
    fn from(status: core::CommitStatus) -> Self {
        match status {
            core::CommitStatus::Applied => Self::Applied,
            core::CommitStatus::Never => Self::Never,
            core::CommitStatus::Undecided => Self::Undecided,
            core::CommitStatus::Forgotten => Self::Forgotten,
        }
    }
}

skiff_core::debug_as_display!(UnknownFate);
