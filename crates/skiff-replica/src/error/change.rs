//! The error of a membership change.

use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{ChangeRejection, Leader, leader_from},
};

/// Why a membership change failed.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// No leader is known, and only a leader can change the membership.
    #[doc(alias = "ENOTLEADER")]
    #[error("no leader is known, and only a leader can change the membership")]
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// The change was rejected and the membership is unchanged.
    #[error("{message}")]
    Refused {
        /// The machine-readable reason.
        why: ChangeRejection,
        /// The problem and its remedy.
        message: String,
    },
    /// Too many requests are pending: retry later.
    #[error("too many pending requests ({bytes} bytes): try again later")]
    Busy {
        /// The size of the pending requests in bytes.
        bytes: usize,
    },
    /// The deadline passed. The leader completes a change that has started; retrying is safe.
    #[error("the request timed out{}", if *begun { "; the change may still complete" } else { "; nothing was changed" })]
    Timeout {
        /// Whether the change may have started.
        begun: bool,
    },
    /// The node stopped.
    #[error("the node stopped; it is safe to retry on another node")]
    Stopped,
    /// The connection to the node handling the request was lost.
    #[error("the connection was lost before the response arrived; it is safe to retry")]
    Disconnected,
    /// A rejection that has no variant here, for example from a newer release.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl ChangeError {
    /// The machine-readable error code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Refused { why, .. } => why.code(),
            Self::Busy { .. } => code::BUSY,
            Self::Timeout { .. } => code::TIMEOUT,
            Self::Stopped => code::STOPPED,
            Self::Disconnected => code::DISCONNECTED,
            Self::Other(refusal) => code::intern(&refusal.code),
        }
    }

    /// Whether the change was or may be made. Any later leader can complete one that has started.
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

skiff_core::debug_as_display!(ChangeError);
