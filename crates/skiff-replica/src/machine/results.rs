//! The results of commands and migrations, as a state machine reports them for comparison.

use skiff_core::Index;
use skiff_transport::{Digest, Results};

use crate::sessions::Rejections;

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

/// A state machine's results up to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineResults {
    pub(crate) applied: Index,
    pub(crate) record: Option<Rejections>,
    pub(crate) migration: Option<MigrationOutcome>,
}

impl MachineResults {
    pub(crate) fn to_message(&self) -> Results {
        let record = self.record.as_ref();
        Results {
            applied: self.applied,
            since: record.map_or(Index::ZERO, Rejections::since),
            rejections: record.map(|record| record.ranges(self.applied)).unwrap_or_default(),
            migration: self.migration.as_ref().map(|it| Digest { index: it.index, value: it.hash }),
        }
    }
}

/// Identifies [`MachineResults`], apart from their applied index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultsKey {
    pub(super) hash: Option<u64>,
    pub(super) migration: Option<MigrationOutcome>,
}
