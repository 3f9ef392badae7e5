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

#[derive(Debug)]
pub(super) struct IndexedRole {
    pub(super) role: Role,
    /// For each [`Action`], disjoint ranges in ascending order.
    ranges: [Vec<(Bytes, End)>; 2],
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
            let mut ranges: Vec<_> = permitted.map(|one| (one.key.clone(), End::of(one))).collect();
            ranges.sort();
            // Merges overlapping ranges, so that `reach` has to examine only one.
            ranges.dedup_by(|(start, end), (_, earlier)| {
                let overlaps = earlier.is_after(start);
                if overlaps && end > earlier {
                    *earlier = end.clone();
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
        let (_, end) = ranges[..ranges.partition_point(|(start, _)| **start <= *key)].last()?;
        end.is_after(key).then_some(end)
    }
}
