//! The error of a snapshot or backup request.

use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{Leader, NoSnapshot, leader_from, leader_hint},
};

/// Why a snapshot or backup request failed. The node's data is unaffected.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The node cannot provide a snapshot.
    #[error("{message}")]
    Refused {
        /// The machine-readable reason.
        why: NoSnapshot,
        /// The problem and its remedy.
        message: String,
    },
    /// No leader is reachable to confirm that a backup covers every acknowledged write.
    #[doc(alias = "ENOTLEADER")]
    #[error("cannot reach a leader to confirm that the backup is up to date{}", leader_hint(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// Too many requests are pending: retry later.
    #[error("too many pending requests ({bytes} bytes): try again later")]
    Busy {
        /// The size of the pending requests in bytes.
        bytes: usize,
    },
    /// The deadline passed. A snapshot in progress continues.
    #[error("the request timed out; a snapshot in progress continues")]
    Timeout,
    /// The connection to the node handling the request was lost.
    #[error("the connection was lost before the response arrived")]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped")]
    Stopped,
    /// The operation is not supported.
    #[error("{what} is not supported by that node")]
    Unsupported {
        /// The unsupported operation.
        what: String,
    },
    /// A rejection that has no variant here, for example from a newer release.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl SnapshotError {
    /// The machine-readable error code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Refused { why, .. } => why.code(),
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Busy { .. } => code::BUSY,
            Self::Timeout => code::TIMEOUT,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped => code::STOPPED,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => code::intern(&refusal.code),
        }
    }

    /// Whether a snapshot was or may be taken. One that has started continues.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Refused { .. }
            | Self::NotLeader { .. }
            | Self::Busy { .. }
            | Self::Unsupported { .. } => Outcome::NotApplied,
            Self::Timeout | Self::Disconnected | Self::Stopped => Outcome::Unknown,
            Self::Other(refusal) => refusal.outcome,
        }
    }

    /// The leader, if the rejecting node knew it.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        match self {
            Self::NotLeader { leader } => leader.clone(),
            Self::Other(refusal) => leader_from(refusal),
            _ => None,
        }
    }
}

skiff_core::debug_as_display!(SnapshotError);
