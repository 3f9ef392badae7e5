//! Random requests of the KV service, with all options. The model checks their responses.

use std::ops::Range;

use skiff_etcd::proto::{
    CompactionRequest, Compare, DeleteRangeRequest, HeaderResponse, PutRequest, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, TxnRequest,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
};

use super::{
    connection::{Connection, Result},
    requests::{Keys, txn_of},
};

/// The keys are `d/a` to `d/l`.
const LETTERS: Range<u8> = b'a'..b'm';

fn key(letter: u8) -> String {
    format!("d/{}", char::from(letter))
}

/// One key or a range, within `letters`.
fn keys_within(etcd: &mut Connection, letters: Range<u8>) -> Keys {
    let first = etcd.rng.u8(letters.clone());
    if etcd.rng.bool() {
        return Keys::one(key(first));
    }
    Keys { key: key(first).into(), end: key(etcd.rng.u8(first + 1..=letters.end)).into() }
}

/// Keys to read or to watch, which may belong to other scenarios.
pub(super) fn any_keys(etcd: &mut Connection) -> Keys {
    match etcd.rng.u32(..8) {
        0 => Keys::all(),
        1 => Keys { key: "k".into(), end: "\0".into() },
        2 | 3 => Keys::below("d"),
        _ => keys_within(etcd, LETTERS),
    }
}

fn any_put(etcd: &mut Connection, letter: u8) -> PutRequest {
    let mut put = etcd.new_put(key(letter));
    put.prev_kv = etcd.rng.bool();
    put.ignore_lease = etcd.one_in(16);
    put.ignore_value = etcd.one_in(16);
    if put.ignore_value {
        put.value.clear();
    }
    put
}

fn any_deletion(etcd: &mut Connection, letters: Range<u8>) -> DeleteRangeRequest {
    DeleteRangeRequest { prev_kv: etcd.rng.bool(), ..keys_within(etcd, letters).delete() }
}

fn sometimes_revision(etcd: &mut Connection, one_in: u32) -> i64 {
    if etcd.one_in(one_in) { etcd.any_revision() } else { 0 }
}

/// A range with the options that RangeStream also takes.
fn plain_range(etcd: &mut Connection) -> RangeRequest {
    RangeRequest {
        limit: etcd.rng.i64(-4..5).max(0),
        revision: sometimes_revision(etcd, 4),
        keys_only: etcd.one_in(5),
        count_only: etcd.one_in(8),
        ..any_keys(etcd).range()
    }
}

fn any_range(etcd: &mut Connection) -> RangeRequest {
    let mut range = plain_range(etcd);
    if etcd.rng.bool() {
        range.sort_order = etcd.rng.i32(0..3);
        range.sort_target = etcd.rng.i32(0..5);
        range.min_mod_revision = sometimes_revision(etcd, 5);
        range.max_mod_revision = sometimes_revision(etcd, 5);
        range.min_create_revision = sometimes_revision(etcd, 5);
        range.max_create_revision = sometimes_revision(etcd, 5);
    }
    range
}

fn any_compare(etcd: &mut Connection) -> Compare {
    let Keys { key, end: range_end } = keys_within(etcd, LETTERS);
    let (target, operand) = match etcd.rng.u32(..5) {
        0 => (CompareTarget::Version, TargetUnion::Version(etcd.rng.i64(0..3))),
        1 => (CompareTarget::Create, TargetUnion::CreateRevision(etcd.any_revision())),
        2 => (CompareTarget::Mod, TargetUnion::ModRevision(etcd.any_revision())),
        3 => (CompareTarget::Lease, TargetUnion::Lease(0)),
        _ => (CompareTarget::Value, TargetUnion::Value(etcd.world.new_value(4).encode())),
    };
    let result = etcd.rng.i32(0..4);
    Compare { result, target: target.into(), key, range_end, target_union: Some(operand) }
}

/// The keys that a transaction may still write. No key is both put and deleted, or put twice, so
/// that a key has one event in a revision.
struct Writable {
    puts: Vec<u8>,
    deletions: Range<u8>,
}

fn any_txn(etcd: &mut Connection, writable: &mut Writable, depth: u32) -> TxnRequest {
    TxnRequest {
        compare: (0..etcd.rng.u32(..3)).map(|_| any_compare(etcd)).collect(),
        success: (0..etcd.rng.u32(..4)).map(|_| any_operation(etcd, writable, depth)).collect(),
        failure: (0..etcd.rng.u32(..3)).map(|_| any_operation(etcd, writable, depth)).collect(),
    }
}

fn any_operation(etcd: &mut Connection, writable: &mut Writable, depth: u32) -> RequestOp {
    let kind = etcd.rng.u32(..8);
    let letter = if kind < 4 { writable.puts.pop() } else { None };
    let request = match letter {
        Some(letter) => Request::RequestPut(any_put(etcd, letter)),
        None if kind == 4 && !writable.deletions.is_empty() => {
            Request::RequestDeleteRange(any_deletion(etcd, writable.deletions.clone()))
        }
        None if kind == 5 && depth < 3 => Request::RequestTxn(any_txn(etcd, writable, depth + 1)),
        None => Request::RequestRange(any_range(etcd)),
    };
    RequestOp { request: Some(request) }
}

pub(super) async fn transact(etcd: &mut Connection) -> Result {
    let split = etcd.rng.u8(LETTERS);
    let mut writable = match etcd.rng.u32(..5) {
        0 => Writable { puts: Vec::new(), deletions: 0..0 },
        1 | 2 => Writable { puts: (LETTERS.start..split).collect(), deletions: split..LETTERS.end },
        _ => Writable { puts: (split..LETTERS.end).collect(), deletions: LETTERS.start..split },
    };
    etcd.rng.shuffle(&mut writable.puts);
    let txn = any_txn(etcd, &mut writable, 0);
    etcd.txn(txn).await.map(drop)
}

pub(super) async fn write(etcd: &mut Connection) -> Result {
    if etcd.one_in(5) {
        let deletion = any_deletion(etcd, LETTERS);
        return etcd.delete(deletion).await.map(drop);
    }
    let letter = etcd.rng.u8(LETTERS);
    let put = any_put(etcd, letter);
    etcd.put(put).await.map(drop)
}

pub(super) async fn range(etcd: &mut Connection) -> Result {
    let range = RangeRequest { serializable: etcd.one_in(4), ..any_range(etcd) };
    etcd.range(range).await.map(drop)
}

pub(super) async fn range_stream(etcd: &mut Connection) -> Result {
    let range = RangeRequest { serializable: etcd.one_in(4), ..plain_range(etcd) };
    stream(etcd, range).await
}

/// The chunks of a stream, merged, must equal the response to a plain range.
async fn stream(etcd: &mut Connection, range: RangeRequest) -> Result {
    let floor = etcd.record().floor();
    let mut chunks =
        etcd.open::<_, RangeStreamResponse>("KV/RangeStream", range.clone(), false).await?;
    let mut merged = RangeResponse::default();
    while let Some(chunk) = chunks.next().await? {
        let chunk = chunk.range_response.unwrap_or_default();
        merged.kvs.extend(chunk.kvs);
        merged = RangeResponse { kvs: merged.kvs, ..chunk };
        if etcd.one_in(12) {
            return Ok(());
        }
    }
    // The stream of a failed connection may also end without an error.
    if merged.header.is_none() {
        return Ok(());
    }
    etcd.record_range(range, floor, Ok(merged)).map(drop)
}

pub(super) async fn compact(etcd: &mut Connection) -> Result {
    let revision = etcd.any_revision();
    let request = CompactionRequest { revision, physical: etcd.rng.bool() };
    {
        let mut record = etcd.record();
        record.compaction_attempted = record.compaction_attempted.max(revision);
    }
    etcd.call::<HeaderResponse>("KV/Compact", request).await?;
    let mut record = etcd.record();
    record.compacted = record.compacted.max(revision);
    Ok(())
}

/// Reaches the code for large responses, cached counts, large revisions and fragments.
pub(super) async fn bulk(etcd: &mut Connection) -> Result {
    let batch = etcd.world.plan.etcd.max_txn_ops.unwrap_or(128).min(300);
    let (count, length) = match etcd.rng.u32(..4) {
        0 if batch > 100 => (2_200, 4),
        1 => (6, 300_000),
        _ => (4 * batch, 600),
    };
    let numbers: Vec<usize> = (0..count).collect();
    let first_page = || RangeRequest { limit: 2, ..Keys::below("bulk").range() };
    for numbers in numbers.chunks(if length > 1_000 { 1 } else { batch }) {
        let puts = numbers.iter().map(|number| {
            let key = format!("bulk/{number:04}").into();
            let value = etcd.world.new_value(length).encode();
            Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })
        });
        etcd.txn(txn_of(puts)).await?;
        etcd.range(first_page()).await?;
    }
    let page = etcd.range(first_page()).await?;
    if let Some(last) = page.kvs.last() {
        etcd.range(RangeRequest { key: last.key.clone(), ..first_page() }).await?;
    }
    stream(etcd, Keys::below("bulk").range()).await?;
    etcd.pause(2_000).await;
    etcd.delete(Keys::below("bulk").delete()).await.map(drop)
}
