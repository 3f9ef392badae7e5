//! Checks of a request that do not depend on the state.

use std::{collections::BTreeSet, ops::Bound};

use crate::{
    key_range::KeyRange,
    proto::{
        DeleteRangeRequest, PutRequest, RangeRequest, Rejection, RequestOp, TxnRequest,
        command::Kind,
        range_request::{SortOrder, SortTarget},
        request_op::Request,
    },
};

/// The most comparisons, or operations in one branch. A nested transaction has what its parent
/// leaves of this.
pub(crate) const DEFAULT_OPERATIONS: usize = 128;
/// The most levels of transactions. The protobuf and JSON decoders would stop a little later.
pub(crate) const DEPTH_MAX: usize = 40;
/// In seconds.
const TTL_MAX: i64 = 9_000_000_000;

pub(crate) fn command(command: &Kind) -> Result<(), Rejection> {
    match command {
        Kind::Put(request) => put(request),
        Kind::Delete(request) => key(&request.key),
        Kind::Txn(request) => txn(request, DEFAULT_OPERATIONS),
        Kind::LargeTxn(request) => txn(request, usize::MAX),
        Kind::Grant(request) if request.ttl > TTL_MAX => Err(Rejection::TtlTooLarge),
        _ => Ok(()),
    }
}

pub(crate) fn range(request: &RangeRequest) -> Result<(), Rejection> {
    key(&request.key)?;
    let is_known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if is_known { Ok(()) } else { Err(Rejection::InvalidSort) }
}

/// The command for a transaction on a node with this limit on operations.
pub(crate) fn txn_command(request: TxnRequest, limit: usize) -> Result<Kind, Rejection> {
    operations(&request, limit, DEPTH_MAX)?;
    let is_large =
        limit > DEFAULT_OPERATIONS && operations(&request, DEFAULT_OPERATIONS, DEPTH_MAX).is_err();
    Ok(if is_large { Kind::LargeTxn(request) } else { Kind::Txn(request) })
}

pub(crate) fn txn(request: &TxnRequest, limit: usize) -> Result<(), Rejection> {
    operations(request, limit, DEPTH_MAX)?;
    writes(&request.success)?;
    writes(&request.failure).map(drop)
}

/// Whether an operation at any depth, in either branch, satisfies `predicate`.
pub(crate) fn has_operation(txn: &TxnRequest, predicate: fn(&Request) -> bool) -> bool {
    requests(&txn.success).chain(requests(&txn.failure)).any(|request| match request {
        Request::RequestTxn(nested) => has_operation(nested, predicate),
        request => predicate(request),
    })
}

pub(crate) fn requests(branch: &[RequestOp]) -> impl DoubleEndedIterator<Item = &Request> {
    branch.iter().filter_map(|operation| operation.request.as_ref())
}

const fn key(key: &[u8]) -> Result<(), Rejection> {
    if key.is_empty() { Err(Rejection::EmptyKey) } else { Ok(()) }
}

fn put(request: &PutRequest) -> Result<(), Rejection> {
    key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejection::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejection::LeaseProvided);
    }
    Ok(())
}

/// Checks each comparison and operation, and the limits: `allowed` items in the longest list, and
/// `levels` of nesting.
fn operations(txn: &TxnRequest, allowed: usize, levels: usize) -> Result<(), Rejection> {
    let levels = levels.checked_sub(1).ok_or(Rejection::TooManyOperations)?;
    let count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = allowed.checked_sub(count).ok_or(Rejection::TooManyOperations)?;
    txn.compare.iter().try_for_each(|compare| key(&compare.key))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => key(&request.key),
        Some(Request::RequestTxn(nested)) => operations(nested, left, levels),
        // This is etcd's error for an empty operation.
        None => Err(Rejection::KeyNotFound),
    })
}

/// The writes that a branch may execute.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a DeleteRangeRequest>,
}

impl Writes<'_> {
    /// Fails if one of the deletes covers one of these puts. As in etcd, a delete without an upper
    /// bound conflicts with none.
    fn check(&self, deletes: &[&DeleteRangeRequest]) -> Result<(), Rejection> {
        let conflicts = |delete: &&DeleteRangeRequest| {
            let range = KeyRange::new(&delete.key, &delete.range_end);
            let from = (Bound::Included(range.key), Bound::Unbounded);
            let first = self.puts.range::<[u8], _>(from).next();
            first.is_some_and(|&put| match range.end {
                [] => put == range.key,
                end => put < end,
            })
        };
        if deletes.iter().any(conflicts) { Err(Rejection::DuplicateKey) } else { Ok(()) }
    }
}

/// Fails if a branch may put a key twice, or put and delete it. The two branches of a nested
/// transaction exclude each other. As in etcd, a nested transaction may delete a key that an
/// earlier nested transaction has put.
fn writes(branch: &[RequestOp]) -> Result<Writes<'_>, Rejection> {
    let mut all = Writes::default();
    let mut own_deletes = Vec::new();
    for request in requests(branch) {
        match request {
            Request::RequestPut(put) if !all.puts.insert(&put.key) => {
                return Err(Rejection::DuplicateKey);
            }
            Request::RequestDeleteRange(delete) => own_deletes.push(delete),
            _ => {}
        }
    }
    // In reverse order, the deletes of a nested transaction meet only the branch's own puts and
    // those of later nested transactions.
    for request in requests(branch).rev() {
        let Request::RequestTxn(nested) = request else { continue };
        let mut either = writes(&nested.success)?;
        let mut failure = writes(&nested.failure)?;
        either.puts.append(&mut failure.puts);
        either.deletes.append(&mut failure.deletes);
        all.check(&either.deletes)?;
        if !all.puts.is_disjoint(&either.puts) {
            return Err(Rejection::DuplicateKey);
        }
        all.puts.extend(either.puts);
        all.deletes.append(&mut either.deletes);
    }
    all.check(&own_deletes)?;
    all.deletes.append(&mut own_deletes);
    Ok(all)
}
