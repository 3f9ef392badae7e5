//! What an engine reports about the migrations that it runs at an index of the log.

use skiff_core::Index;

/// The result of an engine's [latest migration](super::Snapshots::last_migration).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MigrationOutcome {
    /// The entry at which the migration ran.
    pub index: Index,
    /// A hash of the result. Members that have different hashes for one index have diverged, so the
    /// hash must depend neither on the program's version nor on the wording of an error.
    pub hash: u64,
    /// Why the migration failed, if it did. The node reports that as a condition.
    pub failure: Option<String>,
}

impl MigrationOutcome {
    /// Describes the migration at `index`.
    #[must_use]
    pub const fn new(index: Index, hash: u64, failure: Option<String>) -> Self {
        Self { index, hash, failure }
    }
}
