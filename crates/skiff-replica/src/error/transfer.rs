//! Why leadership was not handed over, as whoever asked for it is told.

use skiff_core::TransferFailure;
use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{Leader, leader_from, leader_is, transfer_code, transfer_outcome},
};

/// Why leadership was not handed over. Whoever leads takes commands again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransferError {
    /// This node does not lead: ask the leader.
    #[doc(alias = "ENOTLEADER")]
    #[error("not the leader{}", leader_is(leader.as_ref()))]
    NotLeader {
        /// Who does, if known.
        leader: Option<Leader>,
    },
    /// The leader did not hand over.
    #[error("leadership was not handed over: {why}")]
    NotTransferred {
        /// What stood in the way.
        why: TransferFailure,
    },
    /// Too much is under way: try again later.
    #[error("too much is under way ({bytes} bytes): try again later")]
    Busy {
        /// How many bytes wait.
        bytes: usize,
    },
    /// The deadline passed before it was known who leads.
    #[error("the deadline passed before it was known who leads")]
    Timeout,
    /// The connection to the node that was asked is gone.
    #[error("the connection broke before the answer came")]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped")]
    Stopped,
    /// The node cannot do that.
    #[error("{what} is not supported yet")]
    Unsupported {
        /// What.
        what: String,
    },
    /// Another node refused, for a reason this version does not know.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
}

impl TransferError {
    /// A short word for programs.
    #[must_use]
    #[doc(alias = "ENOTLEADER")]
    pub fn code(&self) -> &str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::NotTransferred { why } => transfer_code(*why),
            Self::Busy { .. } => code::BUSY,
            Self::Timeout => code::TIMEOUT,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped => code::STOPPED,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => &refusal.code,
        }
    }

    /// Whether leadership may yet come to whom it was meant for.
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
