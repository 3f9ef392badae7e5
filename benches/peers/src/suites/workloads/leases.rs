//! Leases, and the locks that depend on them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, future::try_join_all, stream};
use tokio::time::{Instant, sleep_until};

use super::trial::{SMALL_VALUE_BYTES, Trial, bounds, call_each, key};
use crate::servers::etcd::{
    Etcd,
    messages::{
        Compare, DeleteRangeRequest, Empty, LeaseGrantRequest, LeaseKeepAliveRequest,
        LeaseKeepAliveResponse, PutRequest, RangeRequest, RequestOp, TxnRequest,
        WatchCreateRequest,
    },
};

/// In seconds. Such a lease outlasts its trial.
const LONG_TTL: u64 = 3600;
const LOCK: &str = "lock";
/// The `target` of a comparison with the revision that created a key.
const CREATE_REVISION: u64 = 1;
/// The `sort_order` and `sort_target` that put the oldest key first.
const ASCENDING: u64 = 1;
const BY_CREATION: u64 = 2;

/// Grants the lease with the ID `number + 1`, because 0 would let the server choose.
async fn grant(etcd: &Etcd, number: u64, ttl: u64) -> Result<()> {
    let request = LeaseGrantRequest { ttl, id: number + 1 };
    etcd.clone().call("/etcdserverpb.Lease/LeaseGrant", request).await.map(|Empty {}| ())
}

pub(super) async fn renewals(trial: &mut Trial<'_>) -> Result<()> {
    const SECONDS: u64 = 5;
    let leases = trial.scaled(300);
    let nodes = trial.connect_to_all()?;
    call_each(leases, async |number| grant(&nodes[0], number, LONG_TTL).await).await?;
    let start = Instant::now();
    // Each node gets one stream. The renewals are evenly spaced, so that few can share a batch.
    let renew = async |first: u64, mut etcd: Etcd| {
        let numbers = (first..SECONDS * leases).step_by(nodes.len());
        let count = numbers.clone().count();
        let requests = stream::iter(numbers).then(move |number| async move {
            sleep_until(start + Duration::from_micros(1_000_000 * number / leases)).await;
            LeaseKeepAliveRequest { id: 1 + number % leases }
        });
        let requests = requests.chain(stream::pending());
        let mut responses = etcd.exchange("/etcdserverpb.Lease/LeaseKeepAlive", requests).await?;
        for _ in 0..count {
            let LeaseKeepAliveResponse { ttl } =
                responses.message().await?.context("the stream has ended")?;
            ensure!(ttl == LONG_TTL, "a lease was renewed for {ttl} s");
        }
        Ok(())
    };
    let work = try_join_all((0..).zip(nodes.clone()).map(|(first, etcd)| renew(first, etcd)));
    trial.measure("Renew 300 leases a second for 5 s (3)", work).await.map(drop)
}

pub(super) async fn expiry(trial: &mut Trial<'_>) -> Result<()> {
    const TTL: u64 = 3;
    let leases = trial.scaled(5000);
    let etcd = trial.connect()?;
    let [first, range_end] = bounds("leased");
    let all = WatchCreateRequest { key: first, range_end, ..WatchCreateRequest::default() };
    let mut watch = trial.connect()?.watch_range(all).await?;
    let grant_and_use = async |number| {
        grant(&etcd, number, TTL).await?;
        let put =
            PutRequest { key: key("leased", number), lease: number + 1, ..Default::default() };
        etcd.clone().write(put).await.map(drop)
    };
    // Each key has an event for its put, and one for its expiry.
    let work = async {
        tokio::try_join!(call_each(leases, grant_and_use), watch.receive(2 * leases)).map(drop)
    };
    trial.measure("Grant, use and expiry of 5,000 leases", work).await
}

pub(super) async fn locks(trial: &mut Trial<'_>) -> Result<()> {
    const CONTENDERS: u64 = 8;
    const ROUNDS: u64 = 125;
    let former = trial.scaled(3000);
    trial.load(LOCK, 0..former, SMALL_VALUE_BYTES).await?;
    let etcd = trial.connect()?;
    let [first, range_end] = bounds(LOCK);
    delete(&etcd, first, range_end).await?;
    let contend = async |number| {
        grant(&etcd, number, LONG_TTL).await?;
        let own = key(LOCK, former + number);
        for _ in 0..ROUNDS {
            ensure!(etcd.clone().txn(entry(&own, number + 1)).await?.succeeded, "{own} exists");
            delete(&etcd, own.clone(), String::new()).await?;
        }
        Ok(())
    };
    let work = call_each(CONTENDERS, contend);
    trial.measure("1,000 entries to a mutex with 3,000 former holders", work).await
}

/// The transaction with which the mutex of etcd's Go client adds its key and finds the holder.
fn entry(own: &str, lease: u64) -> TxnRequest {
    let is_absent = Compare {
        target: CREATE_REVISION,
        key: own.to_owned(),
        create_revision: Some(0),
        mod_revision: None,
    };
    let put = PutRequest { key: own.to_owned(), lease, ..PutRequest::default() };
    let [key, range_end] = bounds(LOCK);
    let holder = RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: ASCENDING,
        sort_target: BY_CREATION,
        ..RangeRequest::default()
    };
    let success = vec![
        RequestOp { put: Some(put), ..RequestOp::default() },
        RequestOp { range: Some(holder), ..RequestOp::default() },
    ];
    TxnRequest { compare: vec![is_absent], success }
}

async fn delete(etcd: &Etcd, key: String, range_end: String) -> Result<()> {
    let request = DeleteRangeRequest { key, range_end };
    etcd.clone().call("/etcdserverpb.KV/DeleteRange", request).await.map(|Empty {}| ())
}
