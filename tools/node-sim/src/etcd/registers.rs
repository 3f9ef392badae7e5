//! The operations that the linearizability checker covers. Each returns the value that it found.

use futures_util::future::join_all;
use skiff::Outcome;
use skiff_etcd::proto::{
    Compare, KeyValue, PutRequest, RequestOp,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};

use super::{
    connection::{Connection, Result, is_refusal},
    requests::{Keys, txn_of},
};
use crate::{
    checks::Op,
    engine::{KEYS, Key, Value, key_name},
    world::lock,
};

pub(super) async fn any(etcd: &mut Connection) -> Result {
    let key = etcd.rng.usize(..KEYS);
    let new = etcd.world.new_value(etcd.rng.usize(4..100));
    let op = match etcd.rng.u32(..10) {
        0 => Op::Set(key, None),
        1 | 2 => {
            let expected = lock(&etcd.world.groups[&1].history).latest(key);
            Op::CompareAndSet { key, expected, new }
        }
        3..6 => Op::Set(key, Some(new)),
        _ => Op::Read(key),
    };
    perform(etcd, op).await
}

/// Keeps reads in flight on one server while writes are acknowledged, so that a read which joins
/// an earlier one returns an old value. The writers may use other servers, which apply sooner.
pub(super) async fn contend(etcd: &mut Connection) -> Result {
    let key = etcd.rng.usize(..KEYS);
    let client = |number| {
        let mut etcd = etcd.fork();
        async move {
            let mut writer = etcd.fork();
            if writer.one_in(2) {
                writer.switch_server();
            }
            for _ in 0..if number < 2 { 4 } else { 8 } {
                if number < 2 {
                    perform(&writer, Op::Set(key, Some(etcd.world.new_value(8)))).await?;
                } else {
                    etcd.pause(4).await;
                }
                perform(&etcd, Op::Read(key)).await?;
            }
            Ok(())
        }
    };
    join_all((0..5).map(client)).await.into_iter().collect()
}

pub(super) async fn perform(etcd: &Connection, op: Op) -> Result {
    let group = &etcd.world.groups[&1];
    let ticket = group.invoke(op);
    match send(etcd, op).await {
        Ok(found) => {
            let found = found.map(|version| Value::decode(&version.value));
            note!("{op:?} has found {found:?}");
            group.complete(ticket, found);
            Ok(())
        }
        Err(status) => {
            if is_refusal(&status) {
                lock(&group.history).conclude(ticket, Outcome::NotApplied);
            }
            Err(status)
        }
    }
}

fn put(key: Key, value: Value) -> PutRequest {
    let key = key_name(key).into();
    PutRequest { key, value: value.encode(), prev_kv: true, ..PutRequest::default() }
}

async fn send(etcd: &Connection, op: Op) -> Result<Option<KeyValue>> {
    let keys = |key| Keys::one(key_name(key));
    Ok(match op {
        Op::Read(key) => etcd.range(keys(key).range()).await?.kvs.pop(),
        Op::Set(key, Some(value)) => etcd.put(put(key, value)).await?.prev_kv,
        Op::Set(key, None) => etcd.delete(keys(key).delete()).await?.prev_kvs.pop(),
        Op::CompareAndSet { key, expected, new } => {
            let (target, operand) = match expected {
                Some(value) => (CompareTarget::Value, TargetUnion::Value(value.encode())),
                None => (CompareTarget::Version, TargetUnion::Version(0)),
            };
            let mut txn = txn_of([Request::RequestPut(put(key, new))]);
            txn.compare.push(Compare {
                key: key_name(key).into(),
                target: target.into(),
                target_union: Some(operand),
                ..Compare::default()
            });
            txn.failure.push(RequestOp { request: Some(Request::RequestRange(keys(key).range())) });
            match etcd.txn(txn).await?.responses.pop().and_then(|it| it.response) {
                Some(Response::ResponsePut(put)) => put.prev_kv,
                Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
                other => fail!(Outcomes, "{op:?} has returned {other:?}"),
            }
        }
    })
}
