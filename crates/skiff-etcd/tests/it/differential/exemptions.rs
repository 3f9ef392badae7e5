//! All that is not compared, and why.
//!
//! Erased from responses:
//!
//! - Cluster ID, member ID and term: they identify the server.
//! - The order of a list of leases, and of a lease's keys: etcd promises none.
//! - The remaining seconds of a lease, if plausible: they depend on timing.
//! - A lease ID that the server picks, if positive: it is random.
//! - The order among ties in a sort of more than 12 keys, and so which of them a limit cuts off:
//!   etcd's sort is unstable from that size on.
//! - The code, but not the text, of a store error from the Lock and Election services: etcd loses
//!   it and reports `Unknown`. Skiff reports the same code as for the KV service.
//! - One revision in the header of a Campaign by the leader itself: if the value changes, etcd
//!   reports the revision before that write.
//! - The grouping of events into responses and fragments, and so their header revisions: it depends
//!   on timing. `watch.rs` checks the rules for it on each server.
//! - The `prev_kv` of a delete event if the same transaction put the key: Skiff reports that put,
//!   and etcd the state before the transaction.
//!
//! Never sent:
//!
//! - A sort target with a limit but no order or filter: etcd sorts only the first limit + 1 keys.
//! - An unknown sort order or target: etcd 3.5 does not check them. Skiff refuses them.
//! - `ignore_value` or `ignore_lease` on a key that the same transaction may have deleted: etcd
//!   crashes.
//! - Lease 0 to the Lock and Election services: etcd grants a lease with a random ID for each call.
//! - A Lock by the holder, or a Campaign by the leader with the same value: etcd writes nothing.
//!   Skiff puts the key again, so that the cancellation of an earlier call cannot delete it.
//! - A leader key with revision 0: etcd's Proclaim then creates a key that never campaigned. Skiff
//!   refuses it.
//! - A watch from the compacted revision if that changed a key twice: etcd's compaction drops the
//!   first change, at an unknown time.
//! - A progress request while a compacted watch is not yet cancelled: etcd drops the request, and
//!   Skiff answers it. The same holds while a watch catches up, so it is then repeated for etcd.

use std::collections::HashSet;

use bytes::Bytes;
use skiff_etcd::proto::{
    Event, KeyValue, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse,
    event::EventType,
    range_request::{SortOrder, SortTarget},
    request_op::Request as Operation,
    response_op::Response as Outcome,
};
use tonic::Code;

use super::api::{Reply, Request, Response};

/// Go sorts this many items by insertion, which is stable.
const STABLE_SORT_MAX: i64 = 12;
/// No run takes this many seconds.
const RUN_SECONDS_MAX: i64 = 1_000_000;

pub(crate) const fn erase_identity(header: &mut Option<ResponseHeader>) {
    if let Some(header) = header {
        header.cluster_id = 0;
        header.member_id = 0;
        header.raft_term = 0;
    }
}

pub(crate) fn erase(request: &Request, etcd: &mut Reply, skiff: &mut Reply) {
    erase_reply(request, etcd);
    erase_reply(request, skiff);
    if let (Ok(Response::Campaign(etcd)), Ok(Response::Campaign(skiff))) = (etcd, skiff)
        && let (Some(stale), Some(header)) = (&mut etcd.header, skiff.header)
        && etcd.leader.as_ref().is_some_and(|leader| leader.rev < header.revision)
        && stale.revision + 1 == header.revision
    {
        stale.revision = header.revision;
    }
}

fn erase_reply(request: &Request, reply: &mut Reply) {
    use Request::{Campaign, Lock, Proclaim, Resign, Unlock};
    match (request, reply) {
        (_, Ok(response)) => erase_response(request, response),
        (Lock(_) | Unlock(_) | Campaign(_) | Proclaim(_) | Resign(_), Err((code, text)))
            if text.starts_with("etcdserver: ") =>
        {
            *code = Code::Unknown
        }
        _ => {}
    }
}

fn erase_response(request: &Request, response: &mut Response) {
    erase_identity(response.header());
    match (request, response) {
        (_, Response::LeaseLeases(list)) => list.leases.sort_by_key(|lease| lease.id),
        (_, Response::LeaseTimeToLive(lease)) => {
            lease.keys.sort();
            if lease.ttl > 0 && (0..RUN_SECONDS_MAX).contains(&(lease.granted_ttl - lease.ttl)) {
                lease.ttl = lease.granted_ttl;
            }
        }
        (Request::LeaseGrant(grant), Response::LeaseGrant(lease)) if grant.id == 0 => {
            lease.id = lease.id.signum();
        }
        (Request::Range(range), Response::Range(response)) => erase_ties(range, response),
        (Request::Txn(txn), Response::Txn(response)) => erase_nested_ties(txn, response),
        _ => {}
    }
}

fn erase_nested_ties(txn: &TxnRequest, response: &mut TxnResponse) {
    let branch = if response.succeeded { &txn.success } else { &txn.failure };
    for (operation, outcome) in branch.iter().zip(&mut response.responses) {
        match (&operation.request, &mut outcome.response) {
            (Some(Operation::RequestRange(range)), Some(Outcome::ResponseRange(response))) => {
                erase_ties(range, response);
            }
            (Some(Operation::RequestTxn(txn)), Some(Outcome::ResponseTxn(response))) => {
                erase_nested_ties(txn, response);
            }
            _ => {}
        }
    }
}

fn erase_ties(range: &RangeRequest, response: &mut RangeResponse) {
    if response.count <= STABLE_SORT_MAX {
        return;
    }
    let sorted_field = |kv: &KeyValue| {
        let mut only = KeyValue::default();
        match range.sort_target() {
            SortTarget::Key => only.key = kv.key.clone(),
            SortTarget::Version => only.version = kv.version,
            SortTarget::Create => only.create_revision = kv.create_revision,
            SortTarget::Mod => only.mod_revision = kv.mod_revision,
            SortTarget::Value => only.value = kv.value.clone(),
        }
        only
    };
    if range.sort_target() == SortTarget::Key {
        return;
    }
    let mut ties = response.kvs.chunk_by_mut(|a, b| sorted_field(a) == sorted_field(b));
    if let Some(cut) = response.more.then(|| ties.next_back()).flatten() {
        cut.fill(sorted_field(&cut[0]));
    }
    ties.for_each(|tie| tie.sort_by(|a, b| a.key.cmp(&b.key)));
}

pub(crate) fn avoid_partial_sort(range: &mut RangeRequest) {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    if range.sort_target != 0 && range.sort_order == 0 && range.limit > 0 && filters == [0; 4] {
        range.set_sort_order(SortOrder::Ascend);
    }
}

/// Only a delete without an upper bound gets past etcd's check for duplicate keys.
pub(crate) fn avoid_crash(txn: &mut TxnRequest) {
    fn visit(branch: &mut [RequestOp], deleted_from: &mut Vec<Bytes>) {
        for operation in branch.iter_mut().filter_map(|one| one.request.as_mut()) {
            match operation {
                Operation::RequestDeleteRange(delete) if delete.range_end == [0][..] => {
                    deleted_from.push(delete.key.clone());
                }
                Operation::RequestPut(put) if deleted_from.iter().any(|key| *key <= put.key) => {
                    put.ignore_value = false;
                    put.ignore_lease = false;
                }
                Operation::RequestTxn(nested) => {
                    visit(&mut nested.success, deleted_from);
                    visit(&mut nested.failure, deleted_from);
                }
                _ => {}
            }
        }
    }
    visit(&mut txn.success, &mut Vec::new());
    visit(&mut txn.failure, &mut Vec::new());
}

/// A value for a Campaign by the leader.
pub(crate) fn changed_value(value: Bytes, current: &[u8]) -> Bytes {
    if value == current { [current, b"+"].concat().into() } else { value }
}

/// Whether a watch may start at the compacted revision, which has these events.
pub(crate) fn survives_compaction<'a>(events: impl Iterator<Item = &'a Event>) -> bool {
    let mut keys = HashSet::new();
    events.flat_map(|event| &event.kv).all(|kv| keys.insert(&kv.key[..]))
}

/// Erases `prev_kv` from a delete event if one of the events of its `revision` puts its key.
pub(crate) fn erase_transient_previous<'a>(
    event: &mut Event,
    mut revision: impl Iterator<Item = &'a Event>,
) {
    let key = |event: &Event| event.kv.as_ref().map(|kv| kv.key.clone());
    if event.r#type() == EventType::Delete
        && revision.any(|other| other.r#type() == EventType::Put && key(other) == key(event))
    {
        event.prev_kv = None;
    }
}
