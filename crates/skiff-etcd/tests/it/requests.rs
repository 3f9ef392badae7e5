//! Short constructors for requests.

use bytes::Bytes;
use skiff_etcd::proto::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
};

pub(crate) fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

/// The key and the end of a range. A trailing `*` makes it a prefix.
fn bounds(keys: &str) -> (Bytes, Bytes) {
    let Some(prefix) = keys.strip_suffix('*') else { return (bytes(keys), Bytes::new()) };
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    (bytes(prefix), end.into())
}

pub(crate) fn put(key: &str, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub(crate) fn range(keys: &str) -> RangeRequest {
    let (key, range_end) = bounds(keys);
    RangeRequest { key, range_end, ..RangeRequest::default() }
}

pub(crate) fn delete(keys: &str) -> DeleteRangeRequest {
    let (key, range_end) = bounds(keys);
    DeleteRangeRequest { key, range_end, prev_kv: true }
}

pub(crate) fn watch(keys: &str, start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = bounds(keys);
    WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() }
}

pub(crate) fn modified_at(keys: &str, revision: i64) -> Compare {
    let (key, range_end) = bounds(keys);
    let target = CompareTarget::Mod.into();
    let target_union = Some(TargetUnion::ModRevision(revision));
    Compare { key, range_end, target, target_union, result: 0 }
}

pub(crate) fn txn(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: success.collect(), ..TxnRequest::default() }
}

/// Puts `count` keys under a prefix, in nested transactions that take one revision.
pub(crate) fn put_many(prefix: &str, count: usize) -> TxnRequest {
    let puts =
        (0..count).map(|number| Request::RequestPut(put(&format!("{prefix}{number:05}"), "")));
    let puts: Vec<_> = puts.collect();
    txn(puts.chunks(64).map(|chunk| Request::RequestTxn(txn(chunk.to_vec()))))
}
