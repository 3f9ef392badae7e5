//! The errors of commands and reads.

use skiff_transport::{self as wire, Outcome};
use thiserror::Error;

use super::{
    code,
    reason::{EntryPosition, Leader, leader_from, leader_hint, position_from},
};

/// Why a command returned no response. Check [`outcome`](Self::outcome) before retrying.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommandError {
    /// This node is not the leader. The command was not applied: send it to the leader.
    #[doc(alias = "ENOTLEADER")]
    #[error("not the leader{}", leader_hint(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// The command would wait beyond its deadline, or too many requests are pending. The command was
    /// not applied: retry later.
    #[error(
        "the backlog ({bytes} bytes) is too large, or too slow for the timeout: try again later"
    )]
    Busy {
        /// The size of the pending requests in bytes.
        bytes: usize,
    },
    /// The leader is out of disk space. The command was not applied: retry once space is freed.
    #[error("{reason}")]
    Full {
        /// The location, the free space and the remedy.
        reason: String,
    },
    /// The command exceeds the size limit and was not applied.
    #[error("the command is too large: {size} bytes, the limit is {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The deadline passed before the response arrived.
    #[error("the request timed out{}", outcome_hint(*outcome, position.as_ref()))]
    Timeout {
        /// Whether the request took effect or still may.
        outcome: Outcome,
        /// The entry's position, if known.
        position: Option<EntryPosition>,
    },
    /// The deadline passed while a client could connect to none of its addresses. The command was not
    /// applied.
    #[error("the request timed out, because no node is reachable: {reason}")]
    Unreachable {
        /// The failure of each address.
        reason: String,
    },
    /// Leadership was lost after the command was appended. It may still be applied.
    #[error("leadership was lost while replicating entry {position}: it may still be applied")]
    LeadershipLost {
        /// The position at which the entry was appended.
        position: EntryPosition,
        /// The new leader, if known.
        leader: Option<Leader>,
    },
    /// The connection to the node handling the command was lost. It may still be applied.
    #[error(
        "the connection was lost before the response arrived: the command may still be applied"
    )]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped{}", outcome_hint(*outcome, position.as_ref()))]
    Stopped {
        /// Whether the request took effect or still may.
        outcome: Outcome,
        /// The entry's position, if it was appended.
        position: Option<EntryPosition>,
    },
    /// The command or its response could not be encoded or decoded.
    #[error("encoding or decoding failed: {reason}")]
    Undecodable {
        /// The error message.
        reason: String,
        /// Whether the request took effect or still may.
        outcome: Outcome,
    },
    /// The session expired or was closed. This attempt was not applied, and the outcome of any
    /// earlier attempt is no longer known.
    #[error("the session has expired or was closed{}", outcome_hint(*outcome, None))]
    SessionExpired {
        /// `NotApplied`, unless there was an earlier attempt.
        outcome: Outcome,
    },
    /// A later command of the session was applied. This one was applied earlier or never will be.
    #[error("a later command of the session was already applied")]
    Acknowledged,
    /// The session limit is reached. The command was not applied: retry later.
    #[error("{reason}")]
    SessionsFull {
        /// A message that states the limit.
        reason: String,
    },
    /// An earlier attempt was applied, and its response is no longer cached.
    #[error("the command was already applied, but its response is no longer available")]
    ResponseLost,
    /// The command's key was used for another command. This one was not applied.
    #[error("the key was already used for another command: give each command a key of its own")]
    KeyReused,
    /// The operation is not supported. The command was not applied.
    #[error("{what} is not supported")]
    Unsupported {
        /// The unsupported operation.
        what: String,
    },
    /// A rejection that has no variant here, for example from a newer release.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
    /// A member is older than the command [requires](crate::StateMachine::required_version). The
    /// command was not applied.
    #[error("{reason}")]
    UpgradeRequired {
        /// Names the member and the versions.
        reason: String,
    },
}

/// Why a read failed. Reads have no effect, so they are always safe to retry.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// This node is not the leader and knows no leader to ask.
    #[doc(alias = "ENOTLEADER")]
    #[error("not the leader{}", leader_hint(leader.as_ref()))]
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
    /// The deadline passed.
    #[error("the request timed out")]
    Timeout,
    /// The deadline passed while a client could connect to none of its addresses.
    #[error("the request timed out, because no node is reachable: {reason}")]
    Unreachable {
        /// The failure of each address.
        reason: String,
    },
    /// The connection to the node handling the request was lost.
    #[error("the connection was lost before the response arrived")]
    Disconnected,
    /// The node stopped.
    #[error("the node stopped")]
    Stopped,
    /// The state machine failed to answer the query, or the query or its answer could not be
    /// encoded or decoded.
    #[error("the query failed: {reason}")]
    Undecodable {
        /// The error message.
        reason: String,
    },
    /// The operation is not supported.
    #[error("{what} is not supported")]
    Unsupported {
        /// The unsupported operation.
        what: String,
    },
    /// A rejection that has no variant here, for example from a newer release.
    #[error("{}", .0.message)]
    Other(Box<wire::Refusal>),
    /// The node has not replayed its log since it started, so its state may lack acknowledged data.
    #[error(
        "the node is not ready: it has not replayed its log since it started, or has yet to join; \
         its status shows what it waits for. If a member has no leader, start a majority of the \
         voters, or see `skiff recover --help` if they are permanently lost"
    )]
    NotReplayed,
}

impl CommandError {
    /// The machine-readable error code, such as `ENOTLEADER` from the 2014 API.
    #[must_use]
    #[doc(alias = "ENOTLEADER")]
    #[doc(alias = "err.code")]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Busy { .. } => code::BUSY,
            Self::Full { .. } => code::FULL,
            Self::TooLarge { .. } => code::TOO_LARGE,
            Self::Timeout { .. } | Self::Unreachable { .. } => code::TIMEOUT,
            Self::LeadershipLost { .. } => code::LEADERSHIP_LOST,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped { .. } => code::STOPPED,
            Self::Undecodable { .. } => code::UNDECODABLE,
            Self::SessionExpired { .. } => code::SESSION_EXPIRED,
            Self::Acknowledged => code::ACKNOWLEDGED,
            Self::SessionsFull { .. } => code::SESSIONS_FULL,
            Self::ResponseLost => code::RESPONSE_LOST,
            Self::KeyReused => code::KEY_REUSED,
            Self::UpgradeRequired { .. } => code::UPGRADE_REQUIRED,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => code::intern(&refusal.code),
        }
    }

    /// Whether the command was or may be applied.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotLeader { .. }
            | Self::Busy { .. }
            | Self::Full { .. }
            | Self::TooLarge { .. }
            | Self::SessionsFull { .. }
            | Self::KeyReused
            | Self::Unreachable { .. }
            | Self::UpgradeRequired { .. }
            | Self::Unsupported { .. } => Outcome::NotApplied,
            Self::LeadershipLost { .. } | Self::Disconnected | Self::Acknowledged => {
                Outcome::Unknown
            }
            Self::ResponseLost => Outcome::AppliedResponseLost,
            Self::SessionExpired { outcome }
            | Self::Timeout { outcome, .. }
            | Self::Stopped { outcome, .. }
            | Self::Undecodable { outcome, .. } => *outcome,
            Self::Other(refusal) => refusal.outcome,
        }
    }

    /// The leader, if the rejecting node knew it.
    #[must_use]
    #[doc(alias = "err.leader")]
    pub fn leader(&self) -> Option<Leader> {
        match self {
            Self::NotLeader { leader } | Self::LeadershipLost { leader, .. } => leader.clone(),
            Self::Other(refusal) => leader_from(refusal),
            _ => None,
        }
    }

    /// The position of the command's entry, if it is known to have been appended.
    #[must_use]
    pub fn position(&self) -> Option<EntryPosition> {
        match self {
            Self::LeadershipLost { position, .. } => Some(*position),
            Self::Timeout { position, .. } | Self::Stopped { position, .. } => *position,
            Self::Other(refusal) => position_from(refusal),
            _ => None,
        }
    }
}

impl ReadError {
    /// The machine-readable error code.
    #[must_use]
    #[doc(alias = "ENOTLEADER")]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => code::NOT_LEADER,
            Self::Busy { .. } => code::BUSY,
            Self::Timeout | Self::Unreachable { .. } => code::TIMEOUT,
            Self::Disconnected => code::DISCONNECTED,
            Self::Stopped => code::STOPPED,
            Self::NotReplayed => code::NOT_REPLAYED,
            Self::Undecodable { .. } => code::UNDECODABLE,
            Self::Unsupported { .. } => code::UNSUPPORTED,
            Self::Other(refusal) => code::intern(&refusal.code),
        }
    }

    /// Always [`Outcome::NotApplied`], because reads have no effect.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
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

fn outcome_hint(outcome: Outcome, position: Option<&EntryPosition>) -> String {
    let place = position.map(|position| format!(" (entry {position})")).unwrap_or_default();
    match outcome {
        Outcome::NotApplied => "; the command was not applied".to_owned(),
        Outcome::Unknown => {
            format!("; the command may have been applied or may be applied later{place}")
        }
        // A slow state machine may not have applied the command yet.
        Outcome::AppliedResponseLost => format!(
            "; the command is committed{place}, so do not send it again: it takes effect, or \
             already has, but its response is lost"
        ),
    }
}

skiff_core::debug_as_display!(CommandError, ReadError);
