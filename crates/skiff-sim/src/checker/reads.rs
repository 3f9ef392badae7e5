//! A linearizable read sees every entry that any node knew to be committed at request time
//! (dissertation 6.4). A bounded-staleness read sees every entry committed before its staleness
//! bound, and a read with a minimum index sees that index.
//!
//! The staleness bound is measured on the reader's clock. Only a node without leases may reject a
//! lease read.

use skiff_replica::Index;

use crate::failure::{Verdict, must};

/// Checks a read that must see `floor` and is served at `index`, with applied index `applied`.
pub(crate) fn served(floor: Index, index: Index, applied: Index) -> Verdict {
    must(index >= floor, || {
        format!("a read was served at index {index}, but its consistency requires {floor}")
    })?;
    must(applied >= index, || {
        format!("a read was served at index {index}, but the applied index is {applied}")
    })
}
