//! Requests that a server must refuse.

use skiff_etcd::proto::{
    CompactionRequest, Empty, LeaseGrantRequest, LeaseId, LockRequest, MemberRemoveRequest,
    MoveLeaderRequest, ProclaimRequest, PutRequest, RangeRequest, ResignRequest, TxnRequest,
    WatchCreateRequest, request_op::Request, watch_request::RequestUnion,
};

use super::{
    connection::{Connection, Result},
    requests::{Keys, txn_of},
    watches::{Stream, request_for, wrap},
};

/// No run reaches this revision, or grants a lease with this ID.
const UNUSED: i64 = 1 << 40;

pub(super) async fn any(etcd: &mut Connection) -> Result {
    let kind = etcd.rng.u32(..25);
    let result = attempt(etcd, kind).await;
    require!(result.is_err(), Mistakes, "the etcd mistake {kind} has succeeded");
    Ok(())
}

async fn attempt(etcd: &mut Connection, kind: u32) -> Result {
    let put = etcd.new_put("mistake");
    let range = Keys::below("d").range();
    let too_many = etcd.world.plan.etcd.max_txn_ops.unwrap_or(128) + 1;
    let length = etcd.world.plan.etcd.max_request_bytes.unwrap_or(3 << 19);
    let etcd = &*etcd;
    let send_put = |put| async { etcd.put(put).await.map(drop) };
    let send_txn = |txn: TxnRequest| async { etcd.txn(txn).await.map(drop) };
    let operation = Request::RequestPut(put.clone());
    let _: Empty = match kind {
        0 => return send_put(PutRequest { key: "".into(), ..put }).await,
        1 => return send_put(PutRequest { lease: UNUSED, ..put }).await,
        2 => return send_put(PutRequest { ignore_value: true, ..put }).await,
        3 => return send_put(PutRequest { ignore_lease: true, lease: UNUSED, ..put }).await,
        4 => {
            let value = etcd.world.new_value(length + 1_000).encode();
            return send_put(PutRequest { value, ..put }).await;
        }
        5 => return send_txn(txn_of([operation.clone(), operation])).await,
        6 => {
            let deletion = Request::RequestDeleteRange(Keys::one("mistake").delete());
            return send_txn(txn_of([deletion, Request::RequestTxn(txn_of([operation]))])).await;
        }
        7 => return send_txn(txn_of(vec![Request::RequestRange(range); too_many])).await,
        8 => {
            let nest = |inner, _| Request::RequestTxn(txn_of([inner]));
            return send_txn(txn_of([(0..42).fold(operation, nest)])).await;
        }
        9 => etcd.call("KV/Range", RangeRequest { revision: UNUSED, ..range }).await?,
        10 => etcd.call("KV/Range", RangeRequest { sort_order: 9, ..range }).await?,
        11 => etcd.call("KV/RangeStream", RangeRequest { sort_target: 2, ..range }).await?,
        12 => {
            etcd.call("KV/Compact", CompactionRequest { revision: UNUSED, physical: true }).await?
        }
        13 => etcd.call("Lease/LeaseGrant", LeaseGrantRequest { ttl: UNUSED, id: 0 }).await?,
        14 => etcd.call("Lease/LeaseRevoke", LeaseId { id: UNUSED }).await?,
        15 => etcd.call("Cluster/MemberRemove", MemberRemoveRequest { id: 1 }).await?,
        16 => etcd.call("Cluster/MemberAdd", Empty {}).await?,
        17 => etcd.call("Maintenance/MoveLeader", MoveLeaderRequest { target_id: 1 }).await?,
        18 => etcd.call("v3electionpb.Election/Proclaim", ProclaimRequest::default()).await?,
        19 => etcd.call("v3electionpb.Election/Resign", ResignRequest::default()).await?,
        20 => {
            let request = LockRequest { name: "lock".into(), lease: UNUSED };
            etcd.call("v3lockpb.Lock/Lock", request).await?
        }
        // The first field of this message has the wrong type for a put.
        21 => etcd.call("KV/Put", LeaseId { id: 1 }).await?,
        22 => return watch(etcd, request_for(Keys::all(), -1)).await,
        23 => return watch(etcd, request_for(Keys { key: "b".into(), end: "a".into() }, 0)).await,
        _ => etcd.call("KV/Unknown", Empty {}).await?,
    };
    Ok(())
}

async fn watch(etcd: &Connection, request: WatchCreateRequest) -> Result {
    let request = wrap(RequestUnion::CreateRequest(request));
    let mut stream: Stream = etcd.open("Watch/Watch", request, false).await?;
    let response = stream.expect().await?;
    if response.canceled { Err(tonic::Status::cancelled(response.cancel_reason)) } else { Ok(()) }
}
