//! Users and roles, and the commands that change them.
//!
//! As in etcd, a user has roles, and a role has permissions for ranges of keys. A user logs in with
//! a password, and gets a *token* for its further requests, or is identified by a certificate. The
//! cluster's `Secrets` hold the key that signs the tokens, and one by which a command proves that
//! it comes from a node.
//!
//! Every node applies the same changes, so nothing here is random. The node that proposes a change
//! has already generated its secrets or hashed its password.

mod grants;
mod ranges;
mod role;

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use prost::Message;

pub(crate) use self::grants::Action;
use self::role::IndexedRole;
use crate::{
    key_range::KeyRange,
    proto::{
        Permission, Principal, Rejection, Role, Secrets, StoredAuth, User, auth_change::Change,
    },
};

/// The name of the user and of the role that may do everything.
pub(crate) const ROOT: &str = "root";
/// A token contains its user's name, and must fit into a header.
const NAME_BYTES_MAX: usize = 1024;
/// The limit on all users and roles, as they are encoded.
const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Auth {
    /// Present while authentication is enabled.
    secrets: Option<Secrets>,
    /// etcd's `authRevision`, less one. It does not count every change.
    revisions: u64,
    /// The number of accepted changes, including those that had no effect.
    changes: u64,
    users: OrdMap<String, User>,
    roles: OrdMap<String, Arc<IndexedRole>>,
    /// The encoded length of all users and roles. Each method that changes one updates this.
    size: usize,
    is_imported: bool,
}

impl Auth {
    pub(super) fn restore(stored: StoredAuth) -> Self {
        let StoredAuth { secrets, revisions, changes, users, roles, is_imported } = stored;
        let mut auth = Self { secrets, revisions, changes, is_imported, ..Self::default() };
        for user in users {
            auth.set_user(user);
        }
        for role in roles {
            auth.set_role(IndexedRole::new(role));
        }
        auth
    }

    /// `None` if nothing has ever changed. The store's *digest*, the hash by which nodes compare
    /// their states, then equals that of a release without authentication.
    pub(super) fn to_stored(&self) -> Option<StoredAuth> {
        (self.changes > 0).then(|| StoredAuth {
            secrets: self.secrets.clone(),
            revisions: self.revisions,
            changes: self.changes,
            users: self.users().cloned().collect(),
            roles: self.roles().collect(),
            is_imported: self.is_imported,
        })
    }

    /// `None` while authentication is disabled.
    pub(crate) const fn secrets(&self) -> Option<&Secrets> {
        self.secrets.as_ref()
    }

    /// Whether the store was imported from etcd. By default it then follows etcd's rule for whether
    /// a certificate's common name identifies a user. Older releases drop this record, so neither a
    /// command nor the digest may depend on it.
    pub(crate) const fn is_imported(&self) -> bool {
        self.is_imported
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.revisions.saturating_add(1)
    }

    /// A number that grows with every change.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values()
    }

    /// Copies of the roles, with all their permissions.
    pub(crate) fn roles(&self) -> impl Iterator<Item = Role> {
        self.roles.values().map(|role| role.to_stored())
    }

    pub(crate) fn role_names(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    pub(crate) fn user(&self, name: &str) -> Result<&User, Rejection> {
        self.users.get(name).ok_or(Rejection::UserNotFound)
    }

    pub(crate) fn role(&self, name: &str) -> Result<&IndexedRole, Rejection> {
        self.roles.get(name).map(Arc::as_ref).ok_or(Rejection::RoleNotFound)
    }

    /// States that a node has identified a user. `None` while authentication is disabled.
    pub(crate) fn principal(&self, name: &str, generation: Option<u64>) -> Option<Principal> {
        let node_key = self.secrets()?.node_key.clone();
        Some(Principal { name: name.to_owned(), generation, node_key })
    }

    /// Returns the state after a change. It works on a copy, so a rejected change leaves no trace.
    pub(super) fn apply(&self, change: Change) -> Result<Self, Rejection> {
        let mut next = Self { changes: self.changes + 1, ..self.clone() };
        let is_revision = next.change(change)?;
        next.revisions = next.revisions.saturating_add(is_revision.into());
        // A state that is above the limit, as an imported one can be, may still shrink.
        require(next.size <= BYTES_MAX || next.size <= self.size, Rejection::AuthTooLarge)?;
        Ok(next)
    }

    /// Makes one change. An error may leave it half done, so `apply` calls this on a copy. Returns
    /// whether etcd counts the change in its `authRevision`. The store has already checked that the
    /// sender may make the change.
    fn change(&mut self, change: Change) -> Result<bool, Rejection> {
        let is_enabled = self.secrets.is_some();
        // A token names the *generation* of its user's password, and is valid only while the user
        // has that generation. `apply` has just raised `changes`, so the number never repeats: a
        // new password, or a new user with the same name, invalidates all earlier tokens.
        let generation = self.changes;
        // While authentication is enabled, the user `root` must keep its role, or the cluster could
        // be left without an administrator.
        let protect = |is_root| require(!(is_enabled && is_root), Rejection::InvalidAuthChange);
        match change {
            Change::Enable(secrets) => {
                let root = self.users.get(ROOT).ok_or(Rejection::NoRootUser)?;
                require(root.has_role(ROOT), Rejection::NoRootRole)?;
                // Enabling a second time keeps the secrets, and so the tokens that they have
                // signed.
                self.secrets.get_or_insert(secrets);
                return Ok(false);
            }
            // A restored or imported cluster sends this to invalidate the tokens of its
            // predecessor. It must not enable authentication if that was disabled meanwhile.
            Change::ReplaceSecrets(secrets) => {
                self.secrets = is_enabled.then_some(secrets);
                return Ok(false);
            }
            // This counts as a revision only if authentication was enabled.
            Change::Disable(_) => return Ok(self.secrets.take().is_some()),
            Change::AddUser(user) => {
                require(!user.name.is_empty(), Rejection::UserEmpty)?;
                require(user.name.len() <= NAME_BYTES_MAX, Rejection::AuthTooLarge)?;
                require(!self.users.contains_key(&user.name), Rejection::UserExists)?;
                self.set_user(User { generation, roles: Vec::new(), ..user });
            }
            Change::SetPassword(new) => {
                let mut user = self.user(&new.name)?.clone();
                // A user that was created with `no_password` never gets a password.
                user.password_hash =
                    if user.has_password() { new.password_hash } else { Bytes::new() };
                user.generation = generation;
                self.set_user(user);
            }
            Change::DeleteUser(user) => {
                protect(user.name == ROOT)?;
                let user = self.users.remove(&user.name).ok_or(Rejection::UserNotFound)?;
                self.size -= user.encoded_len();
            }
            Change::GrantRole(grant) => {
                // The role `root` works by its name alone, so it need not have been added.
                let exists = grant.role == ROOT || self.roles.contains_key(&grant.role);
                let mut user = self.user(&grant.user)?.clone();
                require(exists, Rejection::RoleNotFound)?;
                // A user's roles are sorted. Granting one again succeeds, but is no revision.
                let Err(place) = user.roles.binary_search(&grant.role) else { return Ok(false) };
                user.roles.insert(place, grant.role);
                self.set_user(user);
            }
            Change::RevokeRole(revoked) => {
                protect(revoked.name == ROOT && revoked.role == ROOT)?;
                let mut user = self.user(&revoked.name)?.clone();
                require(user.has_role(&revoked.role), Rejection::RoleNotGranted)?;
                user.roles.retain(|role| *role != revoked.role);
                self.set_user(user);
            }
            Change::AddRole(role) => {
                require(!role.name.is_empty(), Rejection::RoleEmpty)?;
                require(role.name.len() <= NAME_BYTES_MAX, Rejection::AuthTooLarge)?;
                require(!self.roles.contains_key(&role.name), Rejection::RoleExists)?;
                self.set_role(IndexedRole::new(Role { name: role.name, permissions: Vec::new() }));
            }
            Change::DeleteRole(deleted) => {
                protect(deleted.role == ROOT)?;
                let role = self.roles.remove(&deleted.role).ok_or(Rejection::RoleNotFound)?;
                self.size -= role.size();
                // Revoke the role, or its users would get any later role with the same name. The
                // loop changes the map, so it reads a clone, which is cheap.
                for user in self.users.clone().values().filter(|one| one.has_role(&deleted.role)) {
                    let mut user = user.clone();
                    user.roles.retain(|role| *role != deleted.role);
                    self.set_user(user);
                }
            }
            Change::GrantPermission(grant) => {
                self.grant(&grant.name, grant.perm.ok_or(Rejection::PermissionNotGiven)?)?;
            }
            Change::RevokePermission(revoked) => {
                let mut role = self.role(&revoked.role)?.clone();
                role.revoke(revoked.key, &revoked.range_end)?;
                self.set_role(role);
            }
        }
        Ok(true)
    }

    /// Adds a permission, or changes the type of the one for the same range.
    fn grant(&mut self, role: &str, new: Permission) -> Result<(), Rejection> {
        let is_valid = !new.key.is_empty() && !KeyRange::new(&new.key, &new.range_end).is_empty();
        require(is_valid, Rejection::InvalidAuthChange)?;
        let mut role = self.role(role)?.clone();
        role.grant(new);
        self.set_role(role);
        Ok(())
    }

    /// Adds a user, or replaces the one with the same name.
    fn set_user(&mut self, user: User) {
        self.size += user.encoded_len();
        if let Some(old) = self.users.insert(user.name.clone(), user) {
            self.size -= old.encoded_len();
        }
    }

    /// Adds a role, or replaces the one with the same name.
    fn set_role(&mut self, role: IndexedRole) {
        self.size += role.size();
        if let Some(old) = self.roles.insert(role.name().to_owned(), Arc::new(role)) {
            self.size -= old.size();
        }
    }
}

const fn require(holds: bool, otherwise: Rejection) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(otherwise) }
}

impl User {
    pub(crate) fn has_role(&self, name: &str) -> bool {
        self.roles.iter().any(|role| role == name)
    }

    pub(crate) fn has_password(&self) -> bool {
        !self.options.is_some_and(|options| options.no_password)
    }
}
