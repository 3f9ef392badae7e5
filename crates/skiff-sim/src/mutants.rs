//! Mutation tests: one-line bugs planted in the core, the log and the replica.
//!
//! The simulator must detect each one. A surviving mutant means that a checker is missing or that
//! the generator never reaches the state that exposes the bug.
//!
//! No normal build contains the bugs, whatever its features. They are in the repository's
//! `mutants/` directory, an overlay that is applied to a copy of the workspace. The `mutants`
//! feature compiles the search, which panics outside that copy.

#[cfg(feature = "mutants")]
mod search;
mod table;

#[cfg(feature = "mutants")]
pub use self::search::{Hunt, Quarry, Seen, planted};
pub use self::table::{Ground, Mutant, Row, TABLE};
use crate::plan::Scenario;

impl Row {
    /// The scenario that searches for the mutant, if one does.
    #[must_use]
    pub fn scenario(&self) -> Option<Scenario> {
        let Ground::Scenario(name) = self.ground else { return None };
        Scenario::named(name)
    }
}

/// Looks up a mutant by name.
#[must_use]
pub fn named(name: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.name == name)
}
