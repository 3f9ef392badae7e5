//! A set of keys, as disjoint ranges. A clone is cheap, and shares its memory with the original.

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;

use crate::proto::Permission;

/// The exclusive end of a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Bytes),
    Open,
}

/// The end of each range, by its first key. No range is empty, and none overlaps another.
#[derive(Clone, Debug, Default)]
pub(super) struct Ranges(OrdMap<Bytes, End>);

/// A range that was removed from the set.
pub(super) struct Removed {
    pub(super) start: Bytes,
    pub(super) end: End,
}

impl Ranges {
    /// The end of the range that contains `key`.
    pub(super) fn reach(&self, key: &[u8]) -> Option<&End> {
        self.containing(key).map(|(_, end)| end)
    }

    /// Adds the keys of a permission, and merges the ranges that they overlap.
    pub(super) fn insert(&mut self, permission: &Permission) {
        let mut start = permission.key.clone();
        let mut end = End::of(permission);
        // An old etcd may have stored an empty key or an empty range, for which it permits nothing.
        if start.is_empty() || !end.is_after(&start) {
            return;
        }
        if let Some((earlier, _)) = self.containing(&start) {
            start = earlier.clone();
        }
        while let Some((next, _)) = self.0.get_next(&start[..])
            && end.is_after(next)
        {
            let next = next.clone();
            if let Some(next_end) = self.0.remove(&next) {
                end = end.max(next_end);
            }
        }
        self.0.insert(start, end);
    }

    /// Removes the whole range that contains `key`.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Removed> {
        let start = self.containing(key)?.0.clone();
        let end = self.0.remove(&start)?;
        Some(Removed { start, end })
    }

    fn containing(&self, key: &[u8]) -> Option<(&Bytes, &End)> {
        self.0.get_prev(key).filter(|(_, end)| end.is_after(key))
    }
}

impl Removed {
    pub(super) fn bounds(self) -> (Bound<Bytes>, Bound<Bytes>) {
        let end = match self.end {
            End::Before(end) => Bound::Excluded(end),
            End::Open => Bound::Unbounded,
        };
        (Bound::Included(self.start), end)
    }
}

impl End {
    fn of(permission: &Permission) -> Self {
        match permission.range_end[..] {
            [] => Self::Before([&permission.key[..], &[0]].concat().into()),
            [0] => Self::Open,
            _ => Self::Before(permission.range_end.clone()),
        }
    }

    fn is_after(&self, key: &[u8]) -> bool {
        !matches!(self, Self::Before(end) if **end <= *key)
    }
}
