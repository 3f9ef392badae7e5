//! A linearizable read sees everything that was committed when it was asked for, to anybody's
//! knowledge (dissertation 6.4). A bounded-staleness read sees what was committed that long before,
//! and a read of at least an index sees that index.

use skiff_replica::Index;

use crate::failure::{Verdict, must};

/// A read that must see `floor` is served at `index` by a machine that has applied up to `applied`.
pub(crate) fn served(floor: Index, index: Index, applied: Index) -> Verdict {
    must(index >= floor, || {
        format!("a read was served at index {index}, but its consistency requires {floor}")
    })?;
    must(applied >= index, || {
        format!("a read was served at index {index}, but the applied index is {applied}")
    })
}
