//! The error of a leadership transfer.

use skiff_core::TransferFailure;
use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{Leader, leader_from, leader_hint, transfer_code, transfer_outcome},
};

/// Why a leadership transfer failed. The current leader accepts commands again.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransferError {
    /// This node is not the leader: send the request to the leader.
    #[doc(alias = "ENOTLEADER")]
    #[error("not the leader{}", leader_hint(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// The leader rejected or aborted the transfer.
    #[error("leadership transfer failed: {why}")]
    NotTransferred {
        /// Why the transfer failed.
        why: TransferFailure,
    },
    /// Too many requests are pending: retry later.
    #[error("too many pending requests ({bytes} bytes): try again later")]
    Busy {
        /// The size of the pending requests in bytes.
        bytes: usize,
    },
    /// The deadline passed before the new leader was known.
    #[error("the request timed out before the new leader was known")]
    Timeout,
    /// The connection to the node handling the request was lost.
    #[error("the connection was lost before the response arrived")]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped")]
    Stopped,
    /// The operation is not supported.
    #[error("{what} is not supported")]
    Unsupported {
        /// The unsupported operation.
        what: String,
    },
    /// A rejection that has no variant here, for example from a newer release.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl TransferError {
    /// The machine-readable error code.
    #[must_use]
    #[doc(alias = "ENOTLEADER")]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::NotTransferred { why } => transfer_code(*why),
            Self::Busy { .. } => code::BUSY,
            Self::Timeout => code::TIMEOUT,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped => code::STOPPED,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => code::intern(&refusal.code),
        }
    }

    /// Whether the target may still become the leader.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotTransferred { why } => transfer_outcome(*why),
            Self::NotLeader { .. } | Self::Busy { .. } | Self::Unsupported { .. } => {
                Outcome::NotApplied
            }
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

skiff_core::debug_as_display!(TransferError);
