//! A requested snapshot or backup covers every entry acknowledged before the request, and contains
//! exactly the state applied up to its last entry (dissertation chapter 5 and section 6.4).
//!
//! Each backup must also be restorable, which `world::clients` checks.

use skiff_replica::{Index, Position};

use crate::failure::{Verdict, must};

/// Checks that a snapshot ending at `index` covers `floor`, which was acknowledged at request time.
pub(crate) fn covers(floor: Index, index: Index) -> Verdict {
    must(index >= floor, || {
        format!("entry {floor} was acknowledged, but the snapshot or backup ends at {index}")
    })
}

/// Compares the returned `state` with `applied`, the result of applying all entries up to `at`.
pub(crate) fn matches_reference(at: Position, state: &[u8], applied: &[u8]) -> Verdict {
    must(state == applied, || {
        let offset = state.iter().zip(applied).take_while(|(one, other)| one == other).count();
        let actual = state.len();
        let expected = applied.len();
        format!(
            "the state after {at} ({actual} bytes) differs from the reference state ({expected} bytes) \
             at byte {offset}"
        )
    })
}
