//! Majority arithmetic.
//!
//! Elections and commits both need a majority of the voters (dissertation 3.4, 3.5). Any two
//! majorities share a voter, so a term has one leader at most, and every election involves a voter
//! that holds each committed entry.

use alloc::{collections::BTreeSet, vec::Vec};

use crate::types::NodeId;

/// The values of this many voters are sorted without an allocation.
const INLINE_VOTERS: usize = 7;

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
    let behind = voters.len().checked_sub(majority(voters.len()))?;
    let mut values = voters.iter().map(|id| value(*id));
    let (mut few, mut many);
    let sorted = if voters.len() <= INLINE_VOTERS {
        few = [values.next()?; INLINE_VOTERS];
        few[1..].iter_mut().zip(values).for_each(|(slot, value)| *slot = value);
        &mut few[..voters.len()]
    } else {
        many = Vec::from_iter(values);
        &mut many[..]
    };
    sorted.sort_unstable();
    sorted.get(behind).copied()
}
