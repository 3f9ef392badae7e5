//! The common error of all requests.

use skiff_core::TransferFailure;
use skiff_transport::{self as wire, Outcome};

use super::{
    code,
    reason::{ChangeRejection, EntryPosition, Leader, NoSnapshot, transfer_outcome},
};

/// Why a request failed. Converts into the error type of each operation.
#[doc(alias = "rejected")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// This node is not the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// Too many requests are pending.
    Busy {
        /// The size of the pending requests in bytes.
        bytes: usize,
    },
    /// The log's disk is out of space.
    Full {
        /// The free space and the remedy.
        reason: String,
    },
    /// The command exceeds the size limit.
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The deadline passed.
    Timeout {
        /// Whether the request took effect or still may.
        outcome: Outcome,
        /// The entry's position, if it was appended.
        position: Option<EntryPosition>,
    },
    /// Leadership was lost after the entry was appended.
    LeadershipLost {
        /// The position at which the entry was appended.
        position: EntryPosition,
        /// The new leader, if known.
        leader: Option<Leader>,
    },
    /// The connection to the node handling the request was lost.
    Disconnected,
    /// The node stopped.
    Stopped {
        /// Whether the request took effect or still may.
        outcome: Outcome,
        /// The entry's position, if it was appended.
        position: Option<EntryPosition>,
    },
    /// The request could not be decoded, or its response could not be encoded.
    Undecodable {
        /// The error message.
        reason: String,
        /// Whether the request took effect or still may.
        outcome: Outcome,
    },
    /// The session expired or was closed. This attempt was not applied.
    SessionExpired,
    /// A later command of the session was applied. This one was applied earlier or never will be.
    Acknowledged,
    /// The session limit is reached. The command was not applied.
    SessionsFull {
        /// A message that states the limit.
        reason: String,
    },
    /// An earlier attempt was applied, and its response is no longer cached.
    ResponseLost,
    /// The command's key was used for another command.
    KeyReused,
    /// The leadership transfer failed.
    NotTransferred {
        /// Why the transfer failed.
        why: TransferFailure,
    },
    /// The operation is not supported.
    Unsupported {
        /// The unsupported operation.
        what: String,
    },
    /// The membership change was rejected.
    Change {
        /// The machine-readable reason.
        why: ChangeRejection,
        /// The problem and its remedy.
        message: String,
    },
    /// The node cannot provide a snapshot.
    NoSnapshot {
        /// The machine-readable reason.
        why: NoSnapshot,
        /// The problem and its remedy.
        message: String,
    },
    /// A rejection that has no variant here, for example from a newer release.
    Other(Box<wire::Refusal>),
    /// A member is too old to apply the command.
    UpgradeRequired {
        /// Names the member and the versions.
        reason: String,
    },
    /// The node has not replayed its log since it started.
    NotReplayed,
}

impl Refused {
    /// The refusal of a command that cannot be stored, although there is space.
    pub(crate) fn unwritable(message: String) -> Self {
        let code = code::UNWRITABLE.to_owned();
        Self::Other(Box::new(wire::Refusal { code, message, ..wire::Refusal::default() }))
    }

    /// Whether another leader may be able to store the command.
    #[must_use]
    pub fn is_by_storage(&self) -> bool {
        match self {
            Self::Full { .. } => true,
            Self::Other(refusal) => refusal.code == code::UNWRITABLE,
            _ => false,
        }
    }

    pub(crate) fn diverged(message: String) -> Self {
        let code = code::DIVERGED.to_owned();
        Self::Other(Box::new(wire::Refusal { code, message, ..wire::Refusal::default() }))
    }

    pub(crate) fn denied(message: String) -> Self {
        let code = code::DENIED.to_owned();
        Self::Other(Box::new(wire::Refusal { code, message, ..wire::Refusal::default() }))
    }

    pub(crate) fn other_instance(message: String) -> Self {
        let code = code::OTHER_INSTANCE.to_owned();
        Self::Other(Box::new(wire::Refusal { code, message, ..wire::Refusal::default() }))
    }

    /// Whether the request took effect or still may.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Timeout { outcome, .. }
            | Self::Stopped { outcome, .. }
            | Self::Undecodable { outcome, .. } => *outcome,
            Self::LeadershipLost { .. } | Self::Disconnected | Self::Acknowledged => {
                Outcome::Unknown
            }
            Self::ResponseLost => Outcome::AppliedResponseLost,
            Self::NotTransferred { why } => transfer_outcome(*why),
            Self::Other(refusal) => refusal.outcome,
            Self::NotLeader { .. }
            | Self::Busy { .. }
            | Self::Full { .. }
            | Self::TooLarge { .. }
            | Self::SessionExpired
            | Self::SessionsFull { .. }
            | Self::KeyReused
            | Self::Unsupported { .. }
            | Self::UpgradeRequired { .. }
            | Self::NotReplayed
            | Self::Change { .. }
            | Self::NoSnapshot { .. } => Outcome::NotApplied,
        }
    }
}
