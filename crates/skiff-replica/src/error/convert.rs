//! Converts [`Refused`] to and from its wire form, and into the error of each operation.

use skiff_transport::{self as wire, Outcome};

use super::{
    call::{CommandError, ReadError},
    change::ChangeError,
    code,
    reason::{
        ChangeRejection, NoSnapshot, leader_from, position_from, transfer_code, transfer_failure,
        transfer_outcome,
    },
    refused::Refused,
    sizes,
    snapshot::SnapshotError,
    transfer::TransferError,
};

impl From<Refused> for wire::Refusal {
    fn from(refused: Refused) -> Self {
        let error = match refused {
            Refused::Other(refusal) => return *refusal,
            Refused::NotTransferred { why } => {
                let refusal = not_applied(transfer_code(why), why.to_string());
                return Self { outcome: transfer_outcome(why), ..refusal };
            }
            Refused::Change { why, message } => return not_applied(why.code(), message),
            Refused::NoSnapshot { why, message } => return not_applied(why.code(), message),
            Refused::NotReplayed => {
                return not_applied(code::NOT_REPLAYED, ReadError::NotReplayed.to_string());
            }
            refused => CommandError::from(refused),
        };
        let message = match &error {
            CommandError::Busy { bytes } => sizes::write_busy(*bytes),
            CommandError::TooLarge { size, limit } => sizes::write_too_large(*size, *limit),
            CommandError::Unsupported { what } => what.clone(),
            CommandError::Undecodable { reason, .. } => reason.clone(),
            error => error.to_string(),
        };
        Self {
            code: error.code().to_owned(),
            message,
            leader: error.leader().map(|leader| (leader.name, leader.address)),
            outcome: error.outcome(),
            position: error.position().map(|at| (at.instance.0, at.place())),
        }
    }
}

impl From<wire::Refusal> for Refused {
    fn from(refusal: wire::Refusal) -> Self {
        let leader = leader_from(&refusal);
        let position = position_from(&refusal);
        let outcome = refusal.outcome;
        let numbers = sizes::read(&refusal.message);
        match (refusal.code.as_str(), position) {
            (code::NOT_LEADER, _) => Self::NotLeader { leader },
            (code::BUSY, _) if numbers.len() == 1 => Self::Busy { bytes: numbers[0] },
            (code::FULL, _) => Self::Full { reason: refusal.message },
            (code::TOO_LARGE, _) if numbers.len() == 2 => {
                Self::TooLarge { size: numbers[0], limit: numbers[1] }
            }
            (code::TIMEOUT, position) => Self::Timeout { outcome, position },
            (code::LEADERSHIP_LOST, Some(position)) => Self::LeadershipLost { position, leader },
            (code::DISCONNECTED, _) => Self::Disconnected,
            (code::STOPPED, position) => Self::Stopped { outcome, position },
            (code::UNDECODABLE, _) => Self::Undecodable { reason: refusal.message, outcome },
            (code::SESSION_EXPIRED, _) => Self::SessionExpired,
            (code::ACKNOWLEDGED, _) => Self::Acknowledged,
            (code::SESSIONS_FULL, _) => Self::SessionsFull { reason: refusal.message },
            (code::RESPONSE_LOST, _) => Self::ResponseLost,
            (code::KEY_REUSED, _) => Self::KeyReused,
            (code::UNSUPPORTED, _) => Self::Unsupported { what: refusal.message },
            (code::UPGRADE_REQUIRED, _) => Self::UpgradeRequired { reason: refusal.message },
            (code::NOT_REPLAYED, _) => Self::NotReplayed,
            (code, _) => {
                if let Some(why) = transfer_failure(code) {
                    return Self::NotTransferred { why };
                }
                if let Some(why) = ChangeRejection::from_code(code) {
                    return Self::Change { why, message: refusal.message };
                }
                if let Some(why) = NoSnapshot::from_code(code) {
                    return Self::NoSnapshot { why, message: refusal.message };
                }
                Self::Other(Box::new(refusal))
            }
        }
    }
}

fn not_applied(code: &str, message: String) -> wire::Refusal {
    wire::Refusal { code: code.to_owned(), message, ..wire::Refusal::default() }
}

impl From<Refused> for CommandError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader { leader } => Self::NotLeader { leader },
            Refused::Busy { bytes } => Self::Busy { bytes },
            Refused::Full { reason } => Self::Full { reason },
            Refused::TooLarge { size, limit } => Self::TooLarge { size, limit },
            Refused::Timeout { outcome, position } => Self::Timeout { outcome, position },
            Refused::LeadershipLost { position, leader } => {
                Self::LeadershipLost { position, leader }
            }
            Refused::Disconnected => Self::Disconnected,
            Refused::Stopped { outcome, position } => Self::Stopped { outcome, position },
            Refused::Undecodable { reason, outcome } => Self::Undecodable { reason, outcome },
            Refused::SessionExpired => Self::SessionExpired { outcome: Outcome::NotApplied },
            Refused::Acknowledged => Self::Acknowledged,
            Refused::SessionsFull { reason } => Self::SessionsFull { reason },
            Refused::ResponseLost => Self::ResponseLost,
            Refused::KeyReused => Self::KeyReused,
            Refused::UpgradeRequired { reason } => Self::UpgradeRequired { reason },
            Refused::Unsupported { what } => Self::Unsupported { what },
            Refused::Other(refusal) => Self::Other(refusal),
            // These reasons never apply to a command.
            other @ (Refused::NotTransferred { .. }
            | Refused::Change { .. }
            | Refused::NoSnapshot { .. }
            | Refused::NotReplayed) => Self::Other(Box::new(other.into())),
        }
    }
}

impl From<Refused> for ReadError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader { leader } | Refused::LeadershipLost { leader, .. } => {
                Self::NotLeader { leader }
            }
            Refused::Busy { bytes } => Self::Busy { bytes },
            // These reasons never apply to a read.
            other @ (Refused::Full { .. }
            | Refused::NotTransferred { .. }
            | Refused::Change { .. }
            | Refused::NoSnapshot { .. }
            | Refused::SessionExpired
            | Refused::Acknowledged
            | Refused::UpgradeRequired { .. }
            | Refused::SessionsFull { .. }
            | Refused::KeyReused
            | Refused::ResponseLost) => Self::Other(Box::new(other.into())),
            Refused::TooLarge { size, limit } => Self::Undecodable {
                reason: format!("the query is too large: {size} bytes, the limit is {limit}"),
            },
            Refused::Timeout { .. } => Self::Timeout,
            Refused::Disconnected => Self::Disconnected,
            Refused::Stopped { .. } => Self::Stopped,
            Refused::NotReplayed => Self::NotReplayed,
            Refused::Undecodable { reason, .. } => Self::Undecodable { reason },
            Refused::Unsupported { what } => Self::Unsupported { what },
            Refused::Other(refusal) => Self::Other(refusal),
        }
    }
}

impl From<Refused> for ChangeError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader { leader } => Self::NotLeader { leader },
            Refused::Change { why, message } => Self::Refused { why, message },
            Refused::Busy { bytes } => Self::Busy { bytes },
            Refused::Timeout { outcome, .. } => {
                Self::Timeout { begun: outcome != Outcome::NotApplied }
            }
            Refused::Stopped { .. } => Self::Stopped,
            Refused::Disconnected => Self::Disconnected,
            Refused::Other(refusal) => Self::Other(refusal),
            other => Self::Other(Box::new(other.into())),
        }
    }
}

impl From<Refused> for SnapshotError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NoSnapshot { why, message } => Self::Refused { why, message },
            Refused::NotLeader { leader } => Self::NotLeader { leader },
            Refused::Busy { bytes } => Self::Busy { bytes },
            Refused::Timeout { .. } => Self::Timeout,
            Refused::Disconnected => Self::Disconnected,
            Refused::Stopped { .. } => Self::Stopped,
            Refused::Unsupported { what } => Self::Unsupported { what },
            Refused::Other(refusal) => Self::Other(refusal),
            other => Self::Other(Box::new(other.into())),
        }
    }
}

impl From<Refused> for TransferError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader { leader } => Self::NotLeader { leader },
            Refused::NotTransferred { why } => Self::NotTransferred { why },
            Refused::Busy { bytes } => Self::Busy { bytes },
            Refused::Timeout { .. } => Self::Timeout,
            Refused::Disconnected => Self::Disconnected,
            Refused::Stopped { .. } => Self::Stopped,
            Refused::Unsupported { what } => Self::Unsupported { what },
            other => Self::Other(Box::new(other.into())),
        }
    }
}
