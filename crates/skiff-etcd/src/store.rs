//! The replicated state machine: etcd's keys with their history, leases, users and alarms.
//!
//! # The problem
//!
//! etcd's clients need more than the current value of a key. Each write that changes keys raises
//! the store's *revision* by one. A client can read the keys as of a past revision, or watch all
//! changes from one, until a *compaction* discards the older versions. This is unrelated to the
//! compaction of the Raft log. A key can also belong to a *lease*, and is deleted when that
//! expires.
//!
//! Every node must reach the same state from the log alone, including the moment at which a lease
//! expires. A read of a million keys must not hold up the commands that are being applied.
//!
//! # The design
//!
//! The store keeps every put and delete in one history. A *position* is a number of changes since
//! the store was created. A past revision, a step inside a transaction and the cursor of a watch
//! are all positions, and the keys can be read at each of them.
//!
//! - The collections are copy-on-write, so a clone is cheap and never changes. Reads and snapshots
//!   work on a clone, outside the node's lock.
//! - A command's outcome has no keys or values, only the position of its first change and a few
//!   numbers. The node that serves the client builds the response from its own history.
//! - `apply` reads neither a clock nor the node's options. A lease ends through a command of the
//!   leader; see `leases`. The quota arrives in a `Publish` command.
//! - A compaction refuses older reads at once, but frees nothing yet, because nodes may still be
//!   building responses from that history. The *sweep* frees it three seconds later, in bounded
//!   steps that are equal on all nodes.
//!
//! The module `apply` executes the commands, after `validate` and `plan` have checked them. The
//! modules `keyspace`, `history` and `record` hold the versions of the keys.
//!
//! # An example
//!
//! A new store is at revision 1. It applies a put, a transaction with two puts, and a delete:
//!
//! ```text
//! change     put a=1   put a=2   put b=1   delete b
//! revision      2         3         3         4
//! position 0         1         2         3          4
//! ```
//!
//! 1. A read at revision 2 uses position 1, and finds `a=1`. A range between the two puts of the
//!    transaction uses position 2, which no revision names.
//! 2. A watch from revision 3 starts at position 1, and reports the last three changes.
//! 3. A compaction to revision 3 makes the read at revision 2 fail, and `a=1` stops counting
//!    towards the quota.
//! 4. The sweep frees the first change, and the value of `a=1`. The changes of revision 3 stay,
//!    because a watch may still start there.

mod alarms;
mod apply;
mod auth;
mod codec;
mod history;
mod keyspace;
mod leases;
mod loader;
mod plan;
mod record;
mod reservations;
mod snapshot;
mod summary;
#[cfg(test)]
mod testing;
pub(crate) mod validate;

use std::{fmt, sync::Arc};

use imbl::OrdMap;

pub use self::summary::Summary;
use self::{alarms::Alarms, keyspace::Keyspace, leases::Leases, reservations::Reservations};
pub(crate) use self::{
    apply::{FROM_BACKUP, FROM_ETCD, RESTORE_BUMP_MAX},
    auth::{Action, Auth, ROOT},
    history::{Change, History},
    leases::{EXTENSIONS, Lease},
    loader::Loader,
    plan::{Plan, Work},
    record::Record,
};
use crate::proto::{AlarmType, PutRequest, Rejection, Reservation, Sweep};

const SECOND: u64 = 1_000_000_000;
/// The quota until a node has published one.
pub(crate) const DEFAULT_QUOTA: u64 = 2 << 30;

/// etcd's data model as a state machine: versioned keys with their history, leases, users and
/// alarms, in memory. Serve it with a [`Server`](crate::Server).
///
/// Clones share their memory, so a reader clones the store and works outside the node's lock.
#[derive(Clone)]
pub struct Store {
    keys: Keyspace,
    leases: Leases,
    alarms: Alarms,
    auth: Arc<Auth>,
    revision: i64,
    /// The revision of the last compaction, or -1.
    compacted: i64,
    /// The history position at that revision.
    compacted_position: u64,
    /// The scheduled release of compacted history, until it is complete.
    sweep: Option<Sweep>,
    /// The log time of the last command, in nanoseconds.
    time: u64,
    /// The limit on `used_bytes`; 0 until a node has published one.
    quota: u64,
    /// The cluster that created the state, or that last raised its revision after a restore.
    cluster_id: u64,
    /// The URLs at which clients reach each member, by the member's name.
    client_urls: OrdMap<String, Vec<String>>,
    reservations: Reservations,
}

impl Store {
    /// Creates an empty store at revision 1.
    #[must_use]
    pub fn new() -> Self {
        Self {
            keys: Keyspace::default(),
            leases: Leases::default(),
            alarms: Alarms::default(),
            auth: Arc::default(),
            revision: 1,
            compacted: -1,
            compacted_position: 0,
            sweep: None,
            time: 0,
            quota: 0,
            cluster_id: 0,
            client_urls: OrdMap::new(),
            reservations: Reservations::default(),
        }
    }

    /// The current revision.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// The current value of a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.keys.get(key).map(Record::value)
    }

    /// The bytes that count towards the quota: all versions since the last compaction, and leases.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.keys.bytes_from(self.compacted_position) + self.leases.len() * leases::COST
    }

    pub(crate) const fn keys(&self) -> &Keyspace {
        &self.keys
    }

    pub(crate) const fn leases(&self) -> &Leases {
        &self.leases
    }

    pub(crate) const fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    pub(crate) const fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    pub(crate) const fn compacted(&self) -> i64 {
        self.compacted
    }

    pub(crate) const fn quota(&self) -> Option<u64> {
        if self.quota == 0 { None } else { Some(self.quota) }
    }

    pub(crate) const fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    pub(crate) fn client_urls(&self, name: &str) -> &[String] {
        self.client_urls.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn reservations(&self) -> impl Iterator<Item = &Reservation> {
        self.reservations.iter()
    }

    /// The number of keys that one request may examine: a million, and the store four times.
    pub(crate) fn work_limit(&self) -> Work {
        Work(1_000_000 + 4 * (self.keys.records() + self.leases.len()))
    }

    /// The history position of the state at `revision`, unless that part has been released.
    pub(crate) fn position_at(&self, revision: i64) -> Option<u64> {
        let history = self.keys.history();
        let position = history.position_at(revision);
        (revision >= self.compacted || position > history.first()).then_some(position)
    }

    /// A hash of all changes up to `revision`, or up to now if it is not positive.
    pub(crate) fn hash_at(&self, revision: i64) -> Result<u64, Rejection> {
        self.check_readable(revision)?;
        let history = self.keys.history();
        let position = if revision > 0 { history.position_at(revision) } else { history.end() };
        Ok(history.totals_at(position).hash)
    }

    /// Checks that the store can be read at `revision`. One that is not positive means now.
    pub(crate) const fn check_readable(&self, revision: i64) -> Result<(), Rejection> {
        if revision > self.revision {
            Err(Rejection::FutureRevision)
        } else if 0 < revision && revision < self.compacted {
            Err(Rejection::Compacted)
        } else {
            Ok(())
        }
    }

    pub(crate) fn check_not_corrupt(&self) -> Result<(), Rejection> {
        if self.alarms.is_raised(AlarmType::Corrupt) {
            Err(Rejection::CorruptAlarm)
        } else {
            Ok(())
        }
    }

    /// A put that keeps the current value or lease needs an existing key.
    fn check_key(&self, put: &PutRequest) -> Result<(), Rejection> {
        let is_missing = (put.ignore_value || put.ignore_lease) && self.get(&put.key).is_none();
        if is_missing { Err(Rejection::KeyNotFound) } else { Ok(()) }
    }

    /// Checks that the lease exists. The ID 0 means no lease.
    fn check_lease(&self, id: i64) -> Result<(), Rejection> {
        if id == 0 || self.leases.contains(id) { Ok(()) } else { Err(Rejection::LeaseNotFound) }
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("revision", &self.revision)
            .field("compacted", &self.compacted)
            .field("used_bytes", &self.used_bytes())
            .finish_non_exhaustive()
    }
}
