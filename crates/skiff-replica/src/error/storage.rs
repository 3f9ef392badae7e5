//! Storage failures that a driver reports to the replica.

use skiff_storage::StoreError;

/// A failure to store a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotKept {
    /// Whether the store is unchanged and still usable.
    pub recoverable: bool,
    /// The error message.
    pub reason: String,
}

impl From<StoreError> for NotKept {
    fn from(error: StoreError) -> Self {
        let recoverable = matches!(error, StoreError::Other(_)) || error.is_recoverable();
        Self { recoverable, reason: error.to_string() }
    }
}

/// A failure to repair, rescan or reset the log.
#[doc(alias = "repair")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotMended {
    /// Whether the store is unchanged and still usable.
    pub recoverable: bool,
    /// Whether data is corrupt or missing.
    pub damaged: bool,
    /// The error message.
    pub reason: String,
}

impl From<StoreError> for NotMended {
    fn from(error: StoreError) -> Self {
        let recoverable = error.is_recoverable();
        let damaged = error.is_damage();
        Self { recoverable, damaged, reason: error.to_string() }
    }
}
