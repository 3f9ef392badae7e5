//! Why a call got no response, here and on the wire.

use skiff_core::TransferFailure;
use skiff_transport::{self as wire, Outcome};

use super::reason::{EntryPosition, Leader, NoSnapshot, Why, transfer_outcome};

/// Why a call got no response: what the error of each operation is made from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// This node does not lead.
    NotLeader {
        /// Who does, if known.
        leader: Option<Leader>,
    },
    /// Too much is under way.
    Busy {
        /// How many bytes wait.
        bytes: usize,
    },
    /// There is no room for the log.
    Full {
        /// How much is free, and what to do.
        reason: String,
    },
    /// The command is larger than allowed.
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The deadline passed.
    Timeout {
        /// What is known of the effect.
        outcome: Outcome,
        /// Where the entry stands, if it was appended.
        position: Option<EntryPosition>,
    },
    /// Leadership was lost after the entry was appended.
    LeadershipLost {
        /// Where the entry stands, or stood.
        position: EntryPosition,
        /// Who leads now, if known.
        leader: Option<Leader>,
    },
    /// The connection to the node that was to answer is gone.
    Disconnected,
    /// The node stopped.
    Stopped {
        /// What is known of the effect.
        outcome: Outcome,
        /// Where the entry stands, if it was appended.
        position: Option<EntryPosition>,
    },
    /// The bytes are not what the machine understands, or its response makes no bytes.
    Undecodable {
        /// What is wrong with them.
        reason: String,
        /// What is known of the effect.
        outcome: Outcome,
    },
    /// There is no such session any more: it has expired, or was ended. Nothing was executed now.
    SessionExpired,
    /// A later command of the session was executed. This one was before, or never will be.
    Acknowledged,
    /// There are as many sessions as may be. Nothing was executed.
    SessionsFull {
        /// How many.
        reason: String,
    },
    /// The command was executed before, and its response is not kept any more.
    ResponseLost,
    /// Leadership was not handed over.
    NotTransferred {
        /// What stood in the way.
        why: TransferFailure,
    },
    /// This version cannot do that.
    Unsupported {
        /// What.
        what: String,
    },
    /// The members cannot be changed so.
    Change {
        /// Why, for programs.
        why: Why,
        /// Why, and what to do.
        message: String,
    },
    /// There is no snapshot to be had.
    NoSnapshot {
        /// Why, for programs.
        why: NoSnapshot,
        /// Why, and what to do.
        message: String,
    },
    /// Another node refused, for a reason this version does not know.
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
    /// What is known of the effect of the call.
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
            | Self::Unsupported { .. }
            | Self::UpgradeRequired { .. }
            | Self::NotReplayed
            | Self::Change { .. }
            | Self::NoSnapshot { .. } => Outcome::NotApplied,
        }
    }
}
