//! Responses to commands.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::limits::Refusal;

/// The result of a [`Command`](crate::Command).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// The command took effect.
    Done {
        /// The previous value; `None` if the key was absent.
        previous: Option<Bytes>,
    },
    /// A compare-and-set did not find the expected value. Nothing changed.
    #[doc(alias = "mismatch")]
    Differs {
        /// The current value; `None` if the key is absent.
        found: Option<Bytes>,
    },
    /// The command is invalid. Nothing changed.
    Refused(Refusal),
}

impl Response {
    /// Returns `true` if the command took effect.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
