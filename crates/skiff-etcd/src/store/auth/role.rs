//! A role, with an index of the keys that it may read and write.

use bytes::Bytes;

use super::Action;
use crate::proto::{Permission, Role, permission::Type};

/// The exclusive end of a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Bytes),
    Open,
}

/// A range of keys that a role may access. Ranges sort by their start, then by their end.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PermittedRange {
    /// The first key in the range.
    start: Bytes,
    /// The exclusive end.
    end: End,
}

#[derive(Debug)]
pub(super) struct IndexedRole {
    pub(super) role: Role,
    /// For each [`Action`], disjoint ranges in ascending order.
    ranges: [Vec<PermittedRange>; 2],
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

impl IndexedRole {
    pub(super) fn new(role: Role) -> Self {
        let ranges = [Type::Read, Type::Write].map(|wanted| {
            // An unknown type permits nothing.
            let types = [wanted, Type::Readwrite].map(i32::from);
            let permitted = role.permissions.iter().filter(|one| types.contains(&one.perm_type));
            // An old etcd may have stored an empty key, for which it permits nothing.
            let permitted = permitted.filter(|one| !one.key.is_empty());
            let mut ranges: Vec<_> = permitted
                .map(|one| PermittedRange { start: one.key.clone(), end: End::of(one) })
                .collect();
            ranges.sort();
            // Merges overlapping ranges, so that `reach` has to examine only one.
            ranges.dedup_by(|range, earlier| {
                let overlaps = earlier.end.is_after(&range.start);
                if overlaps && range.end > earlier.end {
                    earlier.end = range.end.clone();
                }
                overlaps
            });
            ranges
        });
        Self { role, ranges }
    }

    /// The end of the permitted range that contains `key`.
    pub(super) fn reach(&self, action: Action, key: &[u8]) -> Option<&End> {
        let ranges = &self.ranges[action as usize];
        let end = &ranges[..ranges.partition_point(|range| *range.start <= *key)].last()?.end;
        end.is_after(key).then_some(end)
    }
}
