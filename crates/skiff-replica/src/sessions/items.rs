//! Records which commands have last emitted items, so that a relay can continue after a restore.
//!
//! A backup has the feed's holds, but not the feed. After a restore or a recovery, a hold therefore
//! does not show whether items were still pending. This record does. It must tell the items of the
//! earlier instance from those that the new one emits before its relay starts. Their terms do that,
//! because a new instance [jumps](crate::fencing) to a far higher term.
//!
//! For example, the last item is at index 40, the hold at 45 and the backup at 50. After the restore, a
//! command emits at 53, in a jumped term. The record then says that no item lies between 40 and 53, so
//! the relay continues after 52.
//!
//! A jump that is missed or imagined can only make the relay wait for an operator.

use bytes::{Buf, BufMut};
use skiff_core::{Index, Position, Term};

/// The least distance between the terms of two instances. A jump counts microseconds.
const JUMP_MIN: u64 = 1 << 12;

/// The range without items that separates the earlier instances of a cluster from the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ItemBoundary {
    /// No earlier instance has an item after this index.
    pub earlier_through: Index,
    /// All items of the current instance follow this index.
    pub own_after: Index,
}

impl ItemBoundary {
    /// Whether a hold of an earlier instance had no pending item.
    #[must_use]
    pub fn contains(self, held: Index) -> bool {
        (self.earlier_through..=self.own_after).contains(&held)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ItemRecord {
    /// No command between this index and `first` has emitted.
    before: Index,
    /// The first command that has emitted in the instance of `last`.
    first: Index,
    /// The last command that has emitted.
    last: Position,
}

impl ItemRecord {
    /// The record of the first item after `since`. Earlier commands may have emitted too.
    pub(super) const fn new(since: Index, item: Position) -> Self {
        Self { before: since, first: item.index, last: item }
    }

    pub(super) const fn add(&mut self, item: Position) {
        if self.precedes_instance_of(item.term) {
            self.before = self.last.index;
            self.first = item.index;
        }
        self.last = item;
    }

    /// See [`Sessions::item_boundary`](super::Sessions::item_boundary).
    pub(super) const fn boundary(&self, term: Term, applied: Index) -> ItemBoundary {
        if self.precedes_instance_of(term) {
            return ItemBoundary { earlier_through: self.last.index, own_after: applied };
        }
        ItemBoundary { earlier_through: self.before, own_after: self.first.prev() }
    }

    const fn precedes_instance_of(&self, term: Term) -> bool {
        term.0.saturating_sub(self.last.term.0) >= JUMP_MIN
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        for number in [self.before.0, self.first.0, self.last.term.0, self.last.index.0] {
            out.put_u64_le(number);
        }
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let mut number = || from.try_get_u64_le().ok();
        let before = Index(number()?);
        let first = Index(number()?);
        let last = Position { term: Term(number()?), index: Index(number()?) };
        Some(Self { before, first, last })
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::Secret;

    use super::*;
    use crate::sessions::Sessions;

    const RESTORED: u64 = 1 << 50;
    const RESTORED_AGAIN: u64 = RESTORED + 1_000_000;

    fn table(items: &[(u64, u64)]) -> Sessions {
        let mut table = Sessions::default();
        table.offer_secret(Index(2), Secret([7; 16]));
        for (term, index) in items {
            table.add_items(Position { term: Term(*term), index: Index(*index) });
        }
        assert_eq!(Sessions::decode(&table.encode()).as_ref(), Ok(&table));
        table
    }

    fn continuation(items: &[(u64, u64)], held: u64, term: u64) -> Option<u64> {
        let boundary = table(items).item_boundary(Term(term), Index(99))?;
        boundary.contains(Index(held)).then_some(boundary.own_after.0)
    }

    #[test]
    fn a_hold_continues_only_if_the_earlier_instance_emitted_nothing_after_it() {
        assert_eq!(continuation(&[], 5, RESTORED), Some(99));
        assert_eq!(continuation(&[(1, 10), (3, 40)], 40, RESTORED), Some(99));
        assert_eq!(continuation(&[(1, 10), (3, 40)], 39, RESTORED), None);

        let with_new_items = [(1, 10), (3, 40), (RESTORED, 53), (RESTORED + 2, 60)];
        assert_eq!(continuation(&with_new_items, 45, RESTORED + 3), Some(52));
        assert_eq!(continuation(&with_new_items, 39, RESTORED + 3), None);
        assert_eq!(continuation(&with_new_items, 45, RESTORED_AGAIN), None);
        assert_eq!(continuation(&with_new_items, 60, RESTORED_AGAIN), Some(99));
    }

    #[test]
    fn a_hold_from_before_the_secret_never_continues() {
        assert_eq!(continuation(&[], 1, RESTORED), None);
        assert_eq!(continuation(&[(RESTORED, 53)], 1, RESTORED), None);
        let without_secret = Sessions::default();
        assert_eq!(without_secret.item_boundary(Term(RESTORED), Index(9)), None);
    }
}
