//! A command emits the same items on every node, also when they are replayed from a batch record.

use std::collections::BTreeMap;

use skiff_replica::{Emitted, Index};

use crate::{
    failure::{Verdict, must},
    hash,
};

/// The hash of each entry's items, from the first node that applied it.
#[derive(Debug, Default)]
pub(crate) struct Feed(BTreeMap<u64, Option<u64>>);

impl Feed {
    /// A node has applied or replayed the entries after `before`, up to `last`.
    pub(crate) fn applied(
        &mut self,
        before: Index,
        last: Index,
        emitted: &[(Index, Emitted)],
    ) -> Verdict {
        let mut emitted = emitted.iter().peekable();
        (before.next().0..=last.0).try_for_each(|index| {
            let items = emitted.next_if(|(at, _)| at.0 == index).map(|(_, all)| hash::of(&all.0));
            must(*self.0.entry(index).or_insert(items) == items, || {
                format!(
                    "the command at index {index} has other items than when it was first applied"
                )
            })
        })
    }
}
