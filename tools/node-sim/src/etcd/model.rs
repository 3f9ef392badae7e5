//! The specification of ranges, puts, deletions and transactions.
//!
//! The model runs a request on the history that the auditor has received. Comparisons see the
//! state before the request, and each operation sees the writes of the operations before it.

use std::{cmp::Ordering, collections::BTreeMap};

use bytes::Bytes;
use skiff_etcd::proto::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RangeResponse, TxnRequest,
    TxnResponse,
    compare::{CompareResult, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};

use super::{connection::revision, record::Versions, requests::Keys};

struct Model<'a> {
    versions: &'a Versions,
    /// The revision on which the request runs.
    base: i64,
    writes: BTreeMap<Bytes, Option<KeyValue>>,
}

/// Checks a response, and that a write has made exactly the `events` of its revision.
pub(super) fn check(versions: &Versions, request: &TxnRequest, found: &TxnResponse, events: usize) {
    let revision = revision(found.header);
    let base = revision - i64::from(has_written(found));
    let mut model = Model { versions, base, writes: BTreeMap::new() };
    let agrees = model.txn(request, found);
    require!(agrees, Reads, "on revision {base}, {request:?} must not return {found:?}");
    for (key, written) in &model.writes {
        let event = versions.get(key).and_then(|all| all.get(&revision));
        require!(event == Some(written), Watches, "{written:?} was delivered as {event:?}");
    }
    let writes = model.writes.len();
    let is_exact = writes == 0 || writes == events;
    require!(is_exact, Watches, "revision {revision} has {writes} writes and {events} events");
}

fn has_written(response: &TxnResponse) -> bool {
    response.responses.iter().any(|operation| match &operation.response {
        Some(Response::ResponsePut(_)) => true,
        Some(Response::ResponseDeleteRange(deletion)) => deletion.deleted > 0,
        Some(Response::ResponseTxn(inner)) => has_written(inner),
        _ => false,
    })
}

/// Each method for a request returns whether the response is correct.
impl Model<'_> {
    fn stored(&self, keys: &Keys, revision: i64) -> BTreeMap<Bytes, KeyValue> {
        let all = self.versions.range(keys.key.clone()..).take_while(|(key, _)| keys.contains(key));
        let live = all.filter_map(|(_, all)| all.range(..=revision).next_back()?.1.clone());
        live.map(|version| (version.key.clone(), version)).collect()
    }

    fn current(&self, keys: &Keys) -> Vec<KeyValue> {
        let mut found = self.stored(keys, self.base);
        let written = self.writes.range(keys.key.clone()..);
        for (key, version) in written.take_while(|(key, _)| keys.contains(key)) {
            match version {
                Some(version) => found.insert(key.clone(), version.clone()),
                None => found.remove(key),
            };
        }
        found.into_values().collect()
    }

    fn txn(&mut self, request: &TxnRequest, found: &TxnResponse) -> bool {
        let succeeds = request.compare.iter().all(|compare| self.holds(compare));
        let branch = if succeeds { &request.success } else { &request.failure };
        if succeeds != found.succeeded || branch.len() != found.responses.len() {
            return false;
        }
        branch.iter().zip(&found.responses).all(|(operation, result)| {
            match (&operation.request, &result.response) {
                (Some(Request::RequestRange(range)), Some(Response::ResponseRange(found))) => {
                    self.range(range, found)
                }
                (Some(Request::RequestPut(put)), Some(Response::ResponsePut(found))) => {
                    self.put(put, found.prev_kv.as_ref())
                }
                (
                    Some(Request::RequestDeleteRange(deletion)),
                    Some(Response::ResponseDeleteRange(found)),
                ) => self.delete(deletion, found.deleted, &found.prev_kvs),
                (Some(Request::RequestTxn(inner)), Some(Response::ResponseTxn(found))) => {
                    self.txn(inner, found)
                }
                _ => false,
            }
        })
    }

    fn holds(&self, compare: &Compare) -> bool {
        let mut found = self.stored(&Keys::new(&compare.key, &compare.range_end), self.base);
        if found.is_empty() {
            // A missing key has zero in its numbers, but no value to compare.
            if matches!(compare.target_union, Some(TargetUnion::Value(_))) {
                return false;
            }
            found.insert(Bytes::new(), KeyValue::default());
        }
        found.values().all(|version| {
            let ordering = match compare.target_union.as_ref().expect("the workload sets it") {
                TargetUnion::Version(number) => version.version.cmp(number),
                TargetUnion::CreateRevision(number) => version.create_revision.cmp(number),
                TargetUnion::ModRevision(number) => version.mod_revision.cmp(number),
                TargetUnion::Lease(number) => version.lease.cmp(number),
                TargetUnion::Value(value) => version.value.cmp(value),
            };
            match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
                CompareResult::NotEqual => ordering.is_ne(),
            }
        })
    }

    fn range(&self, request: &RangeRequest, found: &RangeResponse) -> bool {
        let keys = Keys::new(&request.key, &request.range_end);
        let mut kvs = match request.revision {
            ..=0 => self.current(&keys),
            past => self.stored(&keys, past).into_values().collect(),
        };
        let count = kvs.len();
        let is_within = |value, min, max| value >= min && (max == 0 || value <= max);
        kvs.retain(|it| {
            let created = it.create_revision;
            !request.count_only
                && is_within(it.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && is_within(created, request.min_create_revision, request.max_create_revision)
        });
        kvs.sort_by(|first, second| order(request, first, second));
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let has_more = limit.is_some_and(|limit| kvs.len() > limit);
        kvs.truncate(limit.unwrap_or(count));
        if request.keys_only {
            kvs.iter_mut().for_each(|version| version.value.clear());
        }
        found.kvs == kvs && found.more == has_more && usize::try_from(found.count) == Ok(count)
    }

    fn put(&mut self, request: &PutRequest, found: Option<&KeyValue>) -> bool {
        let previous = self.current(&Keys::one(request.key.clone())).pop();
        let old = previous.clone().unwrap_or_default();
        let revision = self.base + 1;
        let new = KeyValue {
            key: request.key.clone(),
            create_revision: if previous.is_some() { old.create_revision } else { revision },
            mod_revision: revision,
            version: old.version + 1,
            value: if request.ignore_value { old.value } else { request.value.clone() },
            lease: if request.ignore_lease { old.lease } else { request.lease },
        };
        self.writes.insert(request.key.clone(), Some(new));
        found == previous.as_ref().filter(|_| request.prev_kv)
    }

    fn delete(&mut self, request: &DeleteRangeRequest, count: i64, found: &[KeyValue]) -> bool {
        let previous = self.current(&Keys::new(&request.key, &request.range_end));
        self.writes.extend(previous.iter().map(|version| (version.key.clone(), None)));
        let reported = if request.prev_kv { &previous[..] } else { &[] };
        usize::try_from(count) == Ok(previous.len()) && found == reported
    }
}

fn order(request: &RangeRequest, first: &KeyValue, second: &KeyValue) -> Ordering {
    let ordering = match request.sort_target() {
        SortTarget::Key => first.key.cmp(&second.key),
        SortTarget::Version => first.version.cmp(&second.version),
        SortTarget::Create => first.create_revision.cmp(&second.create_revision),
        SortTarget::Mod => first.mod_revision.cmp(&second.mod_revision),
        SortTarget::Value => first.value.cmp(&second.value),
    };
    if request.sort_order() == SortOrder::Descend { ordering.reverse() } else { ordering }
}
