//! Majority arithmetic.
//!
//! Elections and commits both need a majority of the voters (dissertation 3.4, 3.5). Any two
//! majorities share a voter, so a term has one leader at most, and every election involves a voter
//! that holds each committed entry.

use alloc::{collections::BTreeSet, vec::Vec};

use crate::types::NodeId;

/// The size of the smallest majority of `voters`.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `agrees` holds for a majority of `voters`. False if there are no voters.
pub fn is_majority(voters: &BTreeSet<NodeId>, agrees: impl Fn(NodeId) -> bool) -> bool {
    voters.iter().filter(|id| agrees(**id)).count() >= majority(voters.len())
}

/// The largest value that a majority of `voters` has reached. `None` if there are no voters.
pub fn reached<T: Ord + Copy>(voters: &BTreeSet<NodeId>, value: impl Fn(NodeId) -> T) -> Option<T> {
    let mut values: Vec<T> = voters.iter().map(|id| value(*id)).collect();
    values.sort_unstable();
    let behind = values.len().checked_sub(majority(values.len()))?;
    values.get(behind).copied()
}
