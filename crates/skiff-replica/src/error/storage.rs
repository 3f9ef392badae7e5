//! Storage failures that a driver reports to the replica.

use skiff_storage::StoreError;

/// Why a store did not keep a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotKept {
    /// Whether the store is as before and can go on.
    pub recoverable: bool,
    /// Why, in words.
    pub reason: String,
}

impl From<StoreError> for NotKept {
    fn from(error: StoreError) -> Self {
        let is_as_before = matches!(error, StoreError::Other(_)) || error.is_recoverable();
        Self { recoverable: is_as_before, reason: error.to_string() }
    }
}

/// Why a store did not keep entries that were to mend it, or cannot be read again after that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotMended {
    /// Whether the store is as before and can go on.
    pub recoverable: bool,
    /// Whether data is damaged or lost.
    pub damaged: bool,
    /// Why, in words.
    pub reason: String,
}

impl From<StoreError> for NotMended {
    fn from(error: StoreError) -> Self {
        let (recoverable, damaged) = (error.is_recoverable(), error.is_damage());
        Self { recoverable, damaged, reason: error.to_string() }
    }
}
