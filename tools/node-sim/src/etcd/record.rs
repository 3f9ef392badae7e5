//! What all etcd clients have observed, and the properties of that record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_etcd::proto::{
    KeyValue, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
};

use super::{connection::revision, model, requests::Keys};
use crate::{engine::Value, world::World};

/// The known versions of each key, by revision. `None` is a deletion.
pub(super) type Versions = BTreeMap<Bytes, BTreeMap<i64, Option<KeyValue>>>;

/// A put or a deletion of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub(super) revision: i64,
    pub(super) key: Bytes,
    pub(super) is_deletion: bool,
}

/// The events that a watch has received, in all of its streams.
pub(super) struct Delivery {
    pub(super) keys: Keys,
    pub(super) skips_puts: bool,
    pub(super) skips_deletions: bool,
    pub(super) first: i64,
    /// The servers have claimed that the watch has all events before this revision.
    pub(super) next: i64,
    pub(super) changes: BTreeSet<Change>,
}

impl Delivery {
    pub(super) fn selects(&self, change: &Change) -> bool {
        let is_skipped = if change.is_deletion { self.skips_deletions } else { self.skips_puts };
        !is_skipped && self.keys.contains(&change.key)
    }
}

/// What a linearizable request that begins now must see.
#[derive(Clone, Copy)]
pub(super) struct Floor {
    pub(super) latest: i64,
    pub(super) compacted: i64,
}

/// A successful request. A range, a put and a deletion count as transactions.
struct Exchange {
    request: TxnRequest,
    response: TxnResponse,
}

#[derive(Default)]
pub(crate) struct Record {
    /// The highest revision that any client has seen.
    pub(super) latest: i64,
    /// The highest revision of an acknowledged compaction.
    pub(super) compacted: i64,
    /// The highest revision that a client has tried to compact to.
    pub(super) compaction_attempted: i64,
    pub(super) root_token: Option<String>,
    /// Once a client has tried to disable authentication, that may take effect at any time.
    pub(super) auth_may_be_disabled: bool,
    pub(super) deliveries: Vec<Delivery>,
    /// The auditor has received every event up to this revision.
    pub(super) complete_through: i64,
    /// The next revision of the auditor, which continues after a gap that a compaction has left.
    pub(super) audited_until: i64,
    /// The hash of the store, by compacted revision and then by revision.
    pub(super) hashes: BTreeMap<i64, BTreeMap<i64, u32>>,
    versions: Versions,
    /// The changes in events, and those that responses to writes imply.
    changes: BTreeSet<Change>,
    exchanges: Vec<Exchange>,
    /// The error for each value whose put was reported as not applied.
    refusals: BTreeMap<Value, String>,
}

impl Record {
    pub(super) const fn floor(&self) -> Floor {
        Floor { latest: self.latest, compacted: self.compacted }
    }

    pub(super) const fn may_be_compacted(&self, world: &World, revision: i64) -> bool {
        let options = &world.plan.etcd;
        let is_automatic = options.keep_ms.is_some() || options.keep_revisions.is_some();
        is_automatic || revision < self.compaction_attempted
    }

    /// Adds a version that a watch has reported. All observers must agree on it.
    pub(super) fn add_version(&mut self, change: Change, version: Option<KeyValue>) {
        self.latest = self.latest.max(change.revision);
        let versions = self.versions.entry(change.key.clone()).or_default();
        let known = versions.entry(change.revision).or_insert_with(|| version.clone());
        require!(*known == version, Watches, "{change:?} was {known:?}, and is now {version:?}");
        self.changes.insert(change);
    }

    /// Adds a successful request, whose revision must be at least `least`.
    pub(super) fn add_exchange(&mut self, request: TxnRequest, response: TxnResponse, least: i64) {
        let found = revision(response.header);
        require!(found >= least, Linearizable, "got revision {found} before {least}: {request:?}");
        self.latest = self.latest.max(found);
        self.add_writes(&request, &response, found);
        self.exchanges.push(Exchange { request, response });
    }

    /// These changes do not come from a watch, so they reveal an event that all watches miss.
    fn add_writes(&mut self, request: &TxnRequest, response: &TxnResponse, revision: i64) {
        let branch = if response.succeeded { &request.success } else { &request.failure };
        for (operation, result) in branch.iter().zip(&response.responses) {
            match (&operation.request, &result.response) {
                (Some(Request::RequestPut(put)), _) => {
                    let key = put.key.clone();
                    self.changes.insert(Change { revision, key, is_deletion: false });
                }
                (_, Some(Response::ResponseDeleteRange(deletion))) => {
                    for previous in &deletion.prev_kvs {
                        let key = previous.key.clone();
                        self.changes.insert(Change { revision, key, is_deletion: true });
                    }
                }
                (Some(Request::RequestTxn(inner)), Some(Response::ResponseTxn(result))) => {
                    self.add_writes(inner, result, revision);
                }
                _ => {}
            }
        }
    }

    pub(super) fn add_refusal(&mut self, request: &TxnRequest, error: &str) {
        for operation in request.success.iter().chain(&request.failure) {
            match &operation.request {
                Some(Request::RequestPut(put)) if !put.value.is_empty() => {
                    self.refusals.insert(Value::decode(&put.value), error.to_owned());
                }
                Some(Request::RequestTxn(inner)) => self.add_refusal(inner, error),
                _ => {}
            }
        }
    }

    /// Checks what only later observations could refute.
    pub(super) fn check(&self) {
        for delivery in &self.deliveries {
            let Delivery { keys, first, next, .. } = delivery;
            let start = Change { revision: *first, key: Bytes::new(), is_deletion: false };
            for change in self.changes.range(start..).take_while(|it| it.revision < *next) {
                let is_missing = delivery.selects(change) && !delivery.changes.contains(change);
                require!(!is_missing, Watches, "a watch of {keys:?} has passed {change:?}");
            }
        }
        for version in self.versions.values().flat_map(BTreeMap::values).flatten() {
            if version.value.len() >= 4
                && let Some(error) = self.refusals.get(&Value::decode(&version.value))
            {
                let revision = version.mod_revision;
                fail!(Outcomes, "the put at revision {revision} was refused with `{error}`");
            }
        }
        let mut counts = BTreeMap::<i64, usize>::new();
        for change in &self.changes {
            *counts.entry(change.revision).or_default() += 1;
        }
        let mut modelled = 0;
        for Exchange { request, response } in &self.exchanges {
            let revision = revision(response.header);
            if revision <= self.complete_through {
                let events = counts.get(&revision).copied().unwrap_or(0);
                model::check(&self.versions, request, response, events);
                modelled += 1;
            }
        }
        note!("the model has repeated {modelled} of {} requests", self.exchanges.len());
    }
}
