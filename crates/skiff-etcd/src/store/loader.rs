//! Builds a store from the changes that another store has kept, oldest first.

use std::sync::Arc;

use bytes::Bytes;

use super::{Auth, FROM_BACKUP, FROM_ETCD, Record, Store, leases::TTL_MIN};
use crate::proto::{KeyValue, StoredAuth};

pub(crate) struct Loader(Store);

impl Loader {
    pub(crate) fn new(compacted: i64, auth: StoredAuth) -> Self {
        let revision = compacted.max(1);
        let auth = Arc::new(Auth::restore(auth));
        Self(Store { revision, compacted, auth, ..Store::new() })
    }

    pub(crate) fn lease(&mut self, id: i64, ttl: i64) {
        self.0.leases.grant(id, ttl.max(TTL_MIN));
    }

    pub(crate) fn put(&mut self, kv: &KeyValue) {
        if kv.version > 1 {
            self.stub_previous(&kv.key, kv.mod_revision);
        }
        self.0.write(kv);
        self.reach(kv.mod_revision);
    }

    pub(crate) fn delete(&mut self, key: Bytes, revision: i64) {
        self.stub_previous(&key, revision);
        self.0.erase(&key, revision);
        self.reach(revision);
    }

    /// Raises the revision, and drops the history so far if it is compacted.
    pub(crate) fn reach(&mut self, revision: i64) {
        self.0.revision = self.0.revision.max(revision);
        if revision < self.0.compacted {
            self.0.keys.release(u64::MAX);
        }
    }

    /// Adds a placeholder record, if a change at the compacted revision has no earlier version to
    /// supersede. A watch can start at that revision, but etcd has dropped the earlier versions.
    /// Without a record, a delete would leave no change in the history.
    fn stub_previous(&mut self, key: &Bytes, revision: i64) {
        if revision == self.0.compacted && !self.0.keys.has_versions(key) {
            self.0
                .keys
                .insert(Record::new(&KeyValue { key: key.clone(), ..KeyValue::default() }, 0));
        }
    }

    /// `is_move` tells etcd's own data from a backup of Skiff.
    pub(crate) fn finish(mut self, is_move: bool) -> Store {
        self.0.cluster_id = if is_move { FROM_ETCD } else { FROM_BACKUP };
        self.0.set_compacted(self.0.compacted);
        self.0
    }
}
