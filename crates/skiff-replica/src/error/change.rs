//! Why the members were not changed.

use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{Leader, Why, leader_from},
};

/// Why a change of the members was not made.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// No leader is known, so nobody can change anything.
    #[doc(alias = "ENOTLEADER")]
    #[error("nobody is known to lead, and only a leader can change the members")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<Leader>,
    },
    /// The change cannot be made, and nothing was.
    #[error("{message}")]
    Refused {
        /// Why, for programs.
        why: Why,
        /// Why, and what to do.
        message: String,
    },
    /// Too much is under way: try again later.
    #[error("too much is under way ({bytes} bytes): try again later")]
    Busy {
        /// How many bytes wait.
        bytes: usize,
    },
    /// The deadline passed. If the change had begun, whoever leads carries it on: asking again is
    /// harmless.
    #[error("the deadline passed{}", if *begun { "; the change goes on" } else { "; nothing was changed" })]
    Timeout {
        /// Whether the change may have begun.
        begun: bool,
    },
    /// The node stopped.
    #[error("the node stopped; asking another node again is harmless")]
    Stopped,
    /// The connection to the node that was to answer is gone.
    #[error("the connection broke before the answer came; asking again is harmless")]
    Disconnected,
    /// Another node refused, for a reason this version does not know.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl ChangeError {
    /// A short word for programs.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Refused { why, .. } => why.code(),
            Self::Busy { .. } => code::BUSY,
            Self::Timeout { .. } => code::TIMEOUT,
            Self::Stopped => code::STOPPED,
            Self::Disconnected => code::DISCONNECTED,
            Self::Other(refusal) => &refusal.code,
        }
    }

    /// Whether the members may have been changed, or may be yet: whoever leads carries on what has begun.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotLeader { .. }
            | Self::Refused { .. }
            | Self::Busy { .. }
            | Self::Timeout { begun: false } => Outcome::NotApplied,
            Self::Timeout { begun: true } | Self::Stopped | Self::Disconnected => Outcome::Unknown,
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
