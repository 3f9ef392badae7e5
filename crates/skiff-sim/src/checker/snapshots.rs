//! The state after an entry is the same on every node, whether it was reached by applying entries
//! or by installing a snapshot (dissertation chapter 5).

use std::collections::BTreeMap;

use skiff_replica::{Index, Position};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The first state that was seen after each entry.
    states: BTreeMap<Index, ObservedState>,
}

/// A state machine's state after an entry.
#[derive(Clone, Copy, Debug)]
struct ObservedState {
    /// The position of the entry.
    at: Position,
    /// The hash of the state.
    hash: u64,
}

impl Snapshots {
    /// Whether the state at `index` has not been observed yet.
    pub(crate) fn is_first(&self, index: Index) -> bool {
        !self.states.contains_key(&index)
    }

    /// Checks the hash of a state machine's state after the entry at `at`.
    pub(crate) fn state(&mut self, at: Position, state: u64) -> Verdict {
        let first = *self.states.entry(at.index).or_insert(ObservedState { at, hash: state });
        must(first.at == at && first.hash == state, || {
            format!("the state after {at} differs from another node's state after {}", first.at)
        })
    }
}

/// Whether two captured states have the same content. A hash map may serialize in any order, as
/// long as responses do not depend on it.
pub(crate) fn is_same_content(first: &[u8], second: &[u8]) -> bool {
    first == second || is_reordered(first, second)
}

/// Whether two byte strings are different permutations of the same bytes.
pub(crate) fn is_reordered(first: &[u8], second: &[u8]) -> bool {
    let count = |bytes: &[u8]| {
        let mut counts = [0_usize; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    first != second && first.len() == second.len() && count(first) == count(second)
}
