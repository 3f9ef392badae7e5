//! Why there is no snapshot, or no copy of one, as whoever asked for it is told.

use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{Leader, NoSnapshot, leader_from, leader_is},
};

/// Why no snapshot was taken, or none given. What the node holds is as it was.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The node cannot give one.
    #[error("{message}")]
    Refused {
        /// Why, for programs.
        why: NoSnapshot,
        /// Why, and what to do.
        message: String,
    },
    /// No leader answers, so nobody knows what was acknowledged: only a backup asks for that.
    #[doc(alias = "ENOTLEADER")]
    #[error("no leader could be asked what was acknowledged{}", leader_is(leader.as_ref()))]
    NotLeader {
        /// Who leads, if known.
        leader: Option<Leader>,
    },
    /// Too much is under way: try again later.
    #[error("too much is under way ({bytes} bytes): try again later")]
    Busy {
        /// How many bytes wait.
        bytes: usize,
    },
    /// The deadline passed. A snapshot that was being taken goes on.
    #[error("the deadline passed before the snapshot was there; one that is being taken goes on")]
    Timeout,
    /// The connection to the node that was asked is gone.
    #[error("the connection broke before the answer came")]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped")]
    Stopped,
    /// The node cannot do that.
    #[error("{what} is not supported by that node")]
    Unsupported {
        /// What.
        what: String,
    },
    /// Another node refused, for a reason this version does not know.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl SnapshotError {
    /// A short word for programs.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Refused { why, .. } => why.code(),
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Busy { .. } => code::BUSY,
            Self::Timeout => code::TIMEOUT,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped => code::STOPPED,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => &refusal.code,
        }
    }

    /// Whether a snapshot may have been taken, or may be yet: one that has begun goes on.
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

    /// Who leads, as far as the node that refused knew.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        match self {
            Self::NotLeader { leader } => leader.clone(),
            Self::Other(refusal) => leader_from(refusal),
            _ => None,
        }
    }
}
