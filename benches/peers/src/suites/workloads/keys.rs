//! The updates and lists of Kubernetes.

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;

use super::trial::{CALLERS, Trial, bounds, key};
use crate::servers::{
    Values,
    etcd::{
        Etcd,
        messages::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest},
    },
};

const PREFIX: &str = "objects";
const OBJECT_BYTES: usize = 2000;
const PAGE_KEYS: u64 = 500;
/// The `target` of a comparison with a key's last revision.
const MOD_REVISION: u64 = 2;

pub(super) async fn updates(trial: &mut Trial<'_>) -> Result<()> {
    let rounds = trial.scaled(100);
    let watch = |etcd: Etcd| {
        let [key, range_end] = bounds(PREFIX);
        etcd.watch_range(WatchCreateRequest { key, range_end, start_revision: 0, prev_kv: true })
    };
    let mut watches = try_join_all(trial.connect_to_all()?.into_iter().map(watch)).await?;
    let etcd = trial.connect()?;
    let callers = (0..CALLERS as u64).map(|number| update(etcd.clone(), number, rounds));
    let events = watches.iter_mut().map(|watch| watch.receive(CALLERS as u64 * rounds));
    let work = async { tokio::try_join!(try_join_all(callers), try_join_all(events)).map(drop) };
    trial.measure("6,400 guarded updates of 2 to 10 kB, with watches (3)", work).await
}

/// Updates one object repeatedly, each time on the condition that nobody else has.
async fn update(mut etcd: Etcd, number: u64, rounds: u64) -> Result<()> {
    let values = Values::new(OBJECT_BYTES * (1 + number as usize % 5), number);
    let key = key(PREFIX, number);
    let mut revision = 0;
    for round in 0..rounds {
        let unchanged = Compare {
            target: MOD_REVISION,
            key: key.clone(),
            create_revision: None,
            mod_revision: Some(revision),
        };
        let put = Some(PutRequest { key: key.clone(), value: values.get(round), lease: 0 });
        let success = vec![RequestOp { put, ..RequestOp::default() }];
        let response = etcd.txn(TxnRequest { compare: vec![unchanged], success }).await?;
        ensure!(response.succeeded, "an update of {key} has failed");
        revision = response.header.revision;
    }
    Ok(())
}

/// Lists all objects in pages, and checks that there are `expected`.
async fn list(mut etcd: Etcd, expected: u64, revision: u64, keys_only: bool) -> Result<()> {
    let [mut key, range_end] = bounds(PREFIX);
    let mut listed = 0;
    loop {
        let range_end = range_end.clone();
        let limit = PAGE_KEYS;
        let request =
            RangeRequest { key, range_end, limit, revision, keys_only, ..RangeRequest::default() };
        let page = etcd.range(request).await?;
        listed += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
        key = format!("{}\0", last.key);
    }
    ensure!(listed == expected, "{listed} of {expected} keys were listed");
    Ok(())
}

pub(super) async fn small_list(trial: &mut Trial<'_>) -> Result<()> {
    let keys = trial.scaled(10_000);
    trial.load(PREFIX, 0..keys, OBJECT_BYTES).await?;
    let revision = trial.revision().await?;
    let etcd = trial.connect()?;
    // One list is too short for the resolution of the CPU time.
    let work = async {
        for _ in 0..10 {
            list(etcd.clone(), keys, revision, false).await?;
        }
        Ok(())
    };
    trial.measure("List 10,000 keys of 2 kB ten times", work).await
}

pub(super) async fn large_list(trial: &mut Trial<'_>) -> Result<()> {
    let keys = trial.scaled(100_000);
    trial.load(PREFIX, 0..keys, OBJECT_BYTES).await?;
    let revision = trial.revision().await?;
    let etcd = trial.connect()?;
    trial.measure("List 100,000 keys of 2 kB", list(etcd.clone(), keys, revision, false)).await?;
    trial.measure("List their keys only", list(etcd.clone(), keys, revision, true)).await?;
    let counts = async {
        for _ in 0..100 {
            let [key, range_end] = bounds(PREFIX);
            let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
            let count = etcd.clone().range(request).await?.count;
            ensure!(count == keys, "{count} of {keys} keys were counted");
        }
        Ok(())
    };
    trial.measure("Count them 100 times", counts).await?;
    trial.load(PREFIX, 0..keys / 2, OBJECT_BYTES).await?;
    trial.measure("List them at an old revision", list(etcd, keys, revision, false)).await?;
    trial.measure_restart("Restart with them").await
}
