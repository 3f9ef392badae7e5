//! Checks a request against the permissions of its user.

use std::sync::LazyLock;

use super::{Auth, ROOT, ranges::End, require};
use crate::{
    key_range::KeyRange,
    proto::{
        DeleteRangeRequest, Principal, PutRequest, Rejection, TxnRequest, User, command::Kind,
        request_op::Request,
    },
    store::{leases::Leases, validate::requests},
};

type Checked = Result<(), Rejection>;

/// The user of a certificate with an unknown name, such as that of a health check.
static STRANGER: LazyLock<User> = LazyLock::new(User::default);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Read,
    Write,
}

/// The permissions of one user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grants<'a> {
    auth: &'a Auth,
    /// `None` if everything is permitted.
    restricted: Option<&'a User>,
}

impl Auth {
    /// Fails if authentication is enabled, and the principal is missing or no longer valid.
    pub(crate) fn grants(&self, principal: &Option<Principal>) -> Result<Grants<'_>, Rejection> {
        let Some(secrets) = &self.secrets else {
            return Ok(Grants { auth: self, restricted: None });
        };
        let Principal { name, generation, node_key } =
            principal.as_ref().ok_or(Rejection::UserEmpty)?;
        let user = self.users.get(name);
        // A user that a certificate identifies has no password generation. The node key proves that
        // the principal comes from a node, and not from a client of the peer port.
        let is_current = generation.is_none() || *generation == user.map(|user| user.generation);
        require(is_current && *node_key == secrets.node_key, Rejection::InvalidToken)?;
        let user = user.unwrap_or(&STRANGER);
        Ok(Grants { auth: self, restricted: (!user.has_role(ROOT)).then_some(user) })
    }
}

impl<'a> Grants<'a> {
    pub(crate) fn root(self) -> Checked {
        self.root_or(|_| false)
    }

    pub(crate) fn root_or(self, is_permitted: impl FnOnce(&User) -> bool) -> Checked {
        require(self.restricted.is_none_or(is_permitted), Rejection::PermissionDenied)
    }

    /// Checks every possible key of a range, and the start of an empty one.
    pub(crate) fn range(self, action: Action, range: KeyRange<'a>) -> Checked {
        self.keys(action, Some(range.key), |from| range.contains(from).then_some(from))
    }

    pub(crate) fn read(self, key: &'a [u8], range_end: &'a [u8]) -> Checked {
        self.range(Action::Read, KeyRange::new(key, range_end))
    }

    /// Checks the keys that are attached to a lease.
    pub(crate) fn lease(self, action: Action, leases: &'a Leases, id: i64) -> Checked {
        self.keys(action, leases.next_key(id, &[]), |from| leases.next_key(id, from))
    }

    /// Checks an ordered set of keys in one step for each permitted range. `next` returns the first
    /// key of the set that is not before its argument.
    fn keys(
        self,
        action: Action,
        mut first: Option<&'a [u8]>,
        next: impl Fn(&'a [u8]) -> Option<&'a [u8]>,
    ) -> Checked {
        while let Some((user, key)) = self.restricted.zip(first) {
            let roles = user.roles.iter().filter_map(|name| self.auth.roles.get(name));
            // Jumps to the furthest end of a permitted range that contains `key`. Several roles can
            // thus cover a set of keys that none of them covers alone.
            first = match roles.filter_map(|role| role.reach(action, key)).max() {
                None => return Err(Rejection::PermissionDenied),
                Some(End::Open) => None,
                Some(End::Before(end)) => next(end),
            };
        }
        Ok(())
    }

    pub(crate) fn command(self, leases: &'a Leases, command: &'a Kind) -> Checked {
        match command {
            _ if self.restricted.is_none() => Ok(()),
            Kind::Put(put) => self.put(leases, put),
            Kind::Delete(delete) => self.delete(delete),
            Kind::Txn(txn) | Kind::LargeTxn(txn) => self.txn(leases, txn),
            Kind::Grant(grant) if leases.contains(grant.id) => Ok(()),
            // Imported keys may name a lease that does not exist yet.
            Kind::Grant(grant) => self.lease(Action::Write, leases, grant.id),
            Kind::Revoke(lease) => self.lease(Action::Write, leases, lease.id),
            _ => self.root(),
        }
    }

    /// Checks both branches at every depth.
    pub(crate) fn txn(self, leases: &'a Leases, txn: &'a TxnRequest) -> Checked {
        txn.compare.iter().try_for_each(|one| self.read(&one.key, &one.range_end))?;
        requests(&txn.success).chain(requests(&txn.failure)).try_for_each(|request| match request {
            Request::RequestRange(range) => self.read(&range.key, &range.range_end),
            Request::RequestPut(put) => self.put(leases, put),
            Request::RequestDeleteRange(delete) => self.delete(delete),
            Request::RequestTxn(nested) => self.txn(leases, nested),
        })
    }

    fn put(self, leases: &'a Leases, put: &'a PutRequest) -> Checked {
        self.write(KeyRange::new(&put.key, &[]), put.prev_kv)?;
        self.lease(Action::Write, leases, put.lease)
    }

    fn delete(self, delete: &'a DeleteRangeRequest) -> Checked {
        self.write(KeyRange::new(&delete.key, &delete.range_end), delete.prev_kv)
    }

    fn write(self, range: KeyRange<'a>, returns_previous: bool) -> Checked {
        self.range(Action::Write, range)?;
        if returns_previous { self.range(Action::Read, range) } else { Ok(()) }
    }
}
