//! The result of a consistency check across all members.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skiff_core::Index;

/// The members' names, grouped by how their state machines compared at one index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Comparison {
    /// The last entry applied to the compared states.
    #[serde(serialize_with = "serialize_index", deserialize_with = "deserialize_index")]
    pub index: Index,
    /// The members that match a majority of the voters; empty if no majority agrees.
    pub equal: Vec<String>,
    /// The members that diverged. They stop if a majority agrees.
    pub different: Vec<String>,
    /// The members that reported no comparable digest: they are unreachable or behind, skipped the
    /// entry by installing a snapshot, or run another state machine version.
    pub silent: Vec<String>,
}

impl Comparison {
    pub(crate) fn new(index: Index) -> Self {
        Self { index, ..Self::default() }
    }

    /// Whether a majority agrees and no member is known to have diverged.
    #[must_use]
    pub const fn is_equal(&self) -> bool {
        !self.equal.is_empty() && self.different.is_empty()
    }
}

fn serialize_index<S: Serializer>(index: &Index, to: S) -> Result<S::Ok, S::Error> {
    index.0.serialize(to)
}

fn deserialize_index<'de, D: Deserializer<'de>>(from: D) -> Result<Index, D::Error> {
    u64::deserialize(from).map(Index)
}
