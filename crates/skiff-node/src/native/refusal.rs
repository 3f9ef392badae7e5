//! The library's errors in the form that JavaScript reads.

use std::fmt::Display;

use serde::Serialize;
use skiff::{
    ChangeError, CommandError, FeedError, Leader, NodeError, Outcome, ReadError, SnapshotError,
    TransferError, backup::BackupError,
};

use super::values::Position;

/// Why a request got no result.
#[derive(Debug, Serialize)]
pub(crate) struct Refusal(Box<Details>);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Details {
    code: String,
    message: String,
    outcome: Option<&'static str>,
    leader: Option<String>,
    leader_address: Option<String>,
    position: Option<Position>,
    /// The first index from which a feed can start.
    first: Option<u64>,
}

impl Refusal {
    pub(crate) fn new(error: &impl Display, code: &str, leader: Option<Leader>) -> Self {
        Self(Box::new(Details {
            code: code.to_owned(),
            message: error.to_string(),
            leader: leader.as_ref().map(|leader| leader.name.clone()),
            leader_address: leader.map(|leader| leader.address),
            ..Details::default()
        }))
    }

    pub(crate) fn invalid(error: impl Display) -> Self {
        Self::new(&format!("invalid argument: {error}"), "EINVAL", None).with(Outcome::NotApplied)
    }

    /// Replaces the message of a stopped node, if the addon knows a better one.
    pub(crate) fn with_stop_reason(mut self, reason: Option<String>) -> Self {
        if let Some(reason) = reason
            && self.0.code == "ESTOPPED"
        {
            self.0.message = reason;
        }
        self
    }

    fn with(mut self, outcome: Outcome) -> Self {
        self.0.outcome = Some(match outcome {
            Outcome::NotApplied => "not applied",
            Outcome::Unknown => "unknown",
            Outcome::AppliedResponseLost => "applied",
        });
        self
    }
}

impl From<CommandError> for Refusal {
    fn from(mut error: CommandError) -> Self {
        // JavaScript adds the causes to every timeout of a client, with its own remedies.
        if let CommandError::Unreachable { .. } = error {
            error = CommandError::Timeout { outcome: Outcome::NotApplied, position: None };
        }
        let mut refusal = Self::new(&error, error.code(), error.leader()).with(error.outcome());
        refusal.0.position = error.position().map(Into::into);
        refusal
    }
}

impl From<ReadError> for Refusal {
    fn from(mut error: ReadError) -> Self {
        if let ReadError::Unreachable { .. } = error {
            error = ReadError::Timeout;
        }
        Self::new(&error, error.code(), error.leader())
    }
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        Self::new(&error, error.code(), error.leader()).with(error.outcome())
    }
}

impl From<TransferError> for Refusal {
    fn from(error: TransferError) -> Self {
        Self::new(&error, error.code(), error.leader()).with(error.outcome())
    }
}

impl From<SnapshotError> for Refusal {
    fn from(error: SnapshotError) -> Self {
        Self::new(&error, error.code(), error.leader()).with(error.outcome())
    }
}

impl From<BackupError> for Refusal {
    fn from(error: BackupError) -> Self {
        Self::new(&error, "EBACKUP", None)
    }
}

impl From<NodeError> for Refusal {
    fn from(error: NodeError) -> Self {
        let code = match error {
            NodeError::Removed => "EREMOVED",
            NodeError::Superseded => "EOTHERINSTANCE",
            _ => "ESTOPPED",
        };
        Self::new(&error, code, None)
    }
}

impl From<FeedError> for Refusal {
    fn from(error: FeedError) -> Self {
        let mut refusal = Self::new(&error, error.code(), None);
        if let FeedError::Compacted { first, .. } = error {
            refusal.0.first = Some(first.0);
        }
        refusal
    }
}
