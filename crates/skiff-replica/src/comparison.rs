//! The result of a consistency check across all members.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skiff_core::Index;

/// The members' names, grouped by how their state machines compared at one index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Comparison {
    /// The last entry applied to the compared states. For rejections and migrations, the first
    /// entry by which the members are known to differ.
    #[serde(serialize_with = "serialize_index", deserialize_with = "deserialize_index")]
    pub index: Index,
    /// The members that match a majority of the voters; empty if no majority agrees.
    pub equal: Vec<String>,
    /// The members that diverged. They stop if a majority agrees. Otherwise, those that differ from
    /// the leader refuse reads.
    pub different: Vec<String>,
    /// The members that reported no comparable digest: they are unreachable or behind, skipped the
    /// entry by installing a snapshot, or run another state machine version.
    pub silent: Vec<String>,
    /// If members differ, the last index at which they are known to have agreed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agreed: Option<u64>,
    /// What the members have compared.
    #[serde(default)]
    pub subject: ComparisonSubject,
}

/// The subject of a [`Comparison`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ComparisonSubject {
    /// Which commands the members have [rejected](crate::StateMachine::IS_REJECTION).
    Rejections,
    /// The result of a [migration](crate::Snapshots::last_migration).
    Migration,
    /// The [digests](crate::StateMachine::digest) of their states. A subject that a later release
    /// adds is read as this one.
    #[default]
    #[serde(other)]
    State,
}

impl Comparison {
    pub(crate) fn new(index: Index) -> Self {
        Self { index, ..Self::default() }
    }

    /// Whether this names a further diverged member, or has gained or lost its majority.
    pub(crate) fn adds_to(&self, reported: Option<&Self>) -> bool {
        reported.is_none_or(|reported| {
            reported.equal.is_empty() != self.equal.is_empty()
                || self.different.iter().any(|name| !reported.different.contains(name))
        })
    }

    /// Whether a majority agrees and no member is known to have diverged.
    #[must_use]
    pub const fn is_equal(&self) -> bool {
        !self.equal.is_empty() && self.different.is_empty()
    }
}

/// Names the members that differ, and the first index or the narrowest range known.
impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index.0;
        if self.different.is_empty() {
            return write!(f, "no member is known to differ at index {index}");
        }
        let names = self.different.join("`, `");
        if self.equal.is_empty() {
            write!(f, "no majority agrees, and the states of `{names}` differ at index {index}")?;
        } else {
            write!(f, "the state of `{names}` has diverged from the majority at index {index}")?;
        }
        let first = self.agreed.map(|agreed| agreed.saturating_add(1));
        match (self.subject, first) {
            (ComparisonSubject::State, None) => Ok(()),
            (ComparisonSubject::State, Some(first)) => {
                write!(f, ": the difference arose at index {first} or later")
            }
            (ComparisonSubject::Migration, _) => write!(f, ": a migration had different results"),
            (ComparisonSubject::Rejections, Some(first)) if first == index => {
                write!(f, ": only some members rejected that command")
            }
            (ComparisonSubject::Rejections, Some(first)) => {
                write!(f, ": only some members rejected a command from index {first} to {index}")
            }
            (ComparisonSubject::Rejections, None) => {
                write!(f, ": only some members rejected that command or an earlier one")
            }
        }
    }
}

fn serialize_index<S: Serializer>(index: &Index, to: S) -> Result<S::Ok, S::Error> {
    index.0.serialize(to)
}

fn deserialize_index<'de, D: Deserializer<'de>>(from: D) -> Result<Index, D::Error> {
    u64::deserialize(from).map(Index)
}
