//! A role, with an index of the keys that it may read and write.
//!
//! A role can have many thousands of permissions, and readers keep using its previous state during
//! a change. Its maps are therefore persistent, and a change visits only the permissions with the
//! same key. A change that withdraws access also visits the permissions that overlap, directly or
//! through others, because those may still permit some of the keys.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use prost::{Message, encoding::message::encoded_len_repeated};

use super::{
    Action,
    ranges::{End, Ranges},
    require,
};
use crate::proto::{Permission, Rejection, Role, permission::Type};

/// The number of the field `permissions` in `Role`.
const PERMISSIONS_FIELD: u32 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct IndexedRole {
    name: String,
    /// The permissions with the same key keep the order in which they were granted.
    by_key: OrdMap<Bytes, Arc<[Permission]>>,
    /// The whole list, if an import did not have it in the order of its keys. The order is part of
    /// the state that nodes compare, so it must be kept.
    unsorted: Option<Arc<[Permission]>>,
    /// The permitted keys for each [`Action`].
    ranges: [Ranges; 2],
    /// The length of the encoded [`Role`].
    size: usize,
}

impl IndexedRole {
    pub(super) fn new(role: Role) -> Self {
        let size = role.encoded_len();
        let Role { name, mut permissions } = role;
        let mut indexed = Self { name, size, ..Self::default() };
        if !permissions.is_sorted_by_key(|one| one.key.clone()) {
            indexed.unsorted = Some(permissions.as_slice().into());
            permissions.sort_by_key(|one| one.key.clone());
        }
        for group in permissions.chunk_by(|one, next| one.key == next.key) {
            indexed.by_key.insert(group[0].key.clone(), group.into());
            for action in [Action::Read, Action::Write] {
                index(&mut indexed.ranges[action as usize], action, group);
            }
        }
        indexed
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn permissions(&self) -> Vec<Permission> {
        match &self.unsorted {
            Some(all) => all.to_vec(),
            None => self.by_key.values().flat_map(|group| group.iter().cloned()).collect(),
        }
    }

    pub(super) fn to_stored(&self) -> Role {
        Role { name: self.name.clone(), permissions: self.permissions() }
    }

    /// The end of the permitted range that contains `key`.
    pub(super) fn reach(&self, action: Action, key: &[u8]) -> Option<&End> {
        self.ranges[action as usize].reach(key)
    }

    /// Adds a permission, or changes the type of those for the same range.
    pub(super) fn grant(&mut self, new: Permission) {
        let key = new.key.clone();
        let mut list = self.list_with(&key);
        let mut exists = false;
        for same in list.iter_mut().filter(|one| one.is_for(&new.key, &new.range_end)) {
            same.perm_type = new.perm_type;
            exists = true;
        }
        if !exists {
            list.insert(list.partition_point(|one| one.key <= new.key), new);
        }
        self.replace_list(key, list);
    }

    /// Removes the permissions for exactly this range.
    pub(super) fn revoke(&mut self, key: Bytes, range_end: &[u8]) -> Result<(), Rejection> {
        let mut list = self.list_with(&key);
        let is_revoked = |one: &Permission| one.is_for(&key, range_end);
        require(list.iter().any(is_revoked), Rejection::PermissionNotGranted)?;
        list.retain(|one| !is_revoked(one));
        self.replace_list(key, list);
        Ok(())
    }

    /// A copy of the part of the list that a change at `key` concerns.
    fn list_with(&self, key: &[u8]) -> Vec<Permission> {
        let list = self.unsorted.as_ref().or_else(|| self.by_key.get(key));
        list.map(|list| list.to_vec()).unwrap_or_default()
    }

    /// Stores the changed result of `list_with`, and updates the index and the size.
    fn replace_list(&mut self, key: Bytes, list: Vec<Permission>) {
        if self.unsorted.is_some() {
            *self = Self::new(Role { name: self.name.clone(), permissions: list });
            return;
        }
        let old = if list.is_empty() {
            self.by_key.remove(&key)
        } else {
            self.by_key.insert(key.clone(), list.as_slice().into())
        };
        let old = old.unwrap_or_default();
        self.size += encoded_len_repeated(PERMISSIONS_FIELD, &list);
        self.size -= encoded_len_repeated(PERMISSIONS_FIELD, &old);
        for action in [Action::Read, Action::Write] {
            let ranges = &mut self.ranges[action as usize];
            // One change adds or removes permissions for one range, so the counts show a loss.
            let count = |list: &[Permission]| list.iter().filter(|one| one.permits(action)).count();
            if count(&list) < count(&old)
                && let Some(removed) = ranges.remove(&key)
            {
                for (_, group) in self.by_key.range::<_, Bytes>(removed.bounds()) {
                    index(ranges, action, group);
                }
            }
            index(ranges, action, &list);
        }
    }
}

impl Permission {
    fn is_for(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.key == key && self.range_end == range_end
    }

    /// An unknown type permits nothing.
    fn permits(&self, action: Action) -> bool {
        let wanted = match action {
            Action::Read => Type::Read,
            Action::Write => Type::Write,
        };
        [wanted, Type::Readwrite].map(i32::from).contains(&self.perm_type)
    }
}

/// Adds the keys on which the permissions allow the action.
fn index(ranges: &mut Ranges, action: Action, permissions: &[Permission]) {
    for permission in permissions.iter().filter(|one| one.permits(action)) {
        ranges.insert(permission);
    }
}
