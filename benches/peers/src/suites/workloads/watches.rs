//! Many watches, and long histories.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::trial::{SMALL_VALUE_BYTES, Trial, bounds, key, small_puts};
use crate::servers::etcd::{
    Etcd, Watch,
    messages::{
        CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Empty, WatchCreateRequest,
    },
};

const WATCHES: u64 = 1000;
const CONNECTIONS: usize = 10;
/// Skiff frees the history 3 s after a compaction, in steps.
const SWEEP_WAIT: Duration = Duration::from_secs(6);

fn connect(trial: &Trial<'_>) -> Result<Vec<Etcd>> {
    (0..CONNECTIONS).map(|_| trial.connect()).collect()
}

/// Watches `count` keys under the prefix `quiet`, each as a prefix and on a stream of its own.
async fn watch_quiet_keys(connections: &[Etcd], count: u64, start: u64) -> Result<Vec<Watch>> {
    let watch = |(number, etcd): (u64, &Etcd)| {
        etcd.clone().watch_range(WatchCreateRequest {
            key: key("quiet", number),
            range_end: key("quiet", number + 1),
            start_revision: start,
            prev_kv: false,
        })
    };
    try_join_all((0..count).zip(connections.iter().cycle()).map(watch)).await
}

/// Waits for one event on each watch, which shows that it has passed all earlier changes.
async fn receive_one_each(watches: &mut [Watch]) -> Result<()> {
    try_join_all(watches.iter_mut().map(|watch| watch.receive(1))).await.map(drop)
}

pub(super) async fn delete(trial: &mut Trial<'_>) -> Result<()> {
    let keys = trial.scaled(100_000);
    for (name, count) in
        [("Delete 100,000 keys", 0), ("Delete 100,000 keys beside 1,000 watches", WATCHES)]
    {
        trial.load("old", 0..keys, SMALL_VALUE_BYTES).await?;
        let connections = connect(trial)?;
        let mut watches = watch_quiet_keys(&connections, count, 0).await?;
        let work = async {
            let [key, range_end] = bounds("old");
            let request = DeleteRangeRequest { key, range_end };
            let DeleteRangeResponse { deleted } =
                connections[0].clone().call("/etcdserverpb.KV/DeleteRange", request).await?;
            ensure!(deleted == keys, "{deleted} of {keys} keys were deleted");
            small_puts(&connections, "quiet", count).await?;
            receive_one_each(&mut watches).await
        };
        trial.measure(name, work).await?;
    }
    Ok(())
}

pub(super) async fn resume(trial: &mut Trial<'_>) -> Result<()> {
    for (name, changes) in [
        ("Resume 1,000 watches over 10,000 changes (3)", 10_000),
        ("Resume 1,000 watches over 100,000 changes (3)", 100_000),
    ] {
        let start = trial.revision().await?;
        trial.load("busy", 0..trial.scaled(changes), SMALL_VALUE_BYTES).await?;
        trial.load("quiet", 0..WATCHES, SMALL_VALUE_BYTES).await?;
        let connections = connect(trial)?;
        let work = async {
            receive_one_each(&mut watch_quiet_keys(&connections, WATCHES, start).await?).await
        };
        trial.measure(name, work).await?;
    }
    Ok(())
}

pub(super) async fn idle(trial: &mut Trial<'_>) -> Result<()> {
    let connections = connect(trial)?;
    let _watches = watch_quiet_keys(&connections, trial.scaled(2000), 0).await?;
    let puts = small_puts(&connections, "busy", trial.scaled(10_000));
    trial.measure("10,000 puts beside 2,000 watches", puts).await
}

pub(super) async fn replay(trial: &mut Trial<'_>) -> Result<()> {
    const VERSIONS: u64 = 10;
    let keys = trial.scaled(30_000);
    let start_revision = trial.revision().await?;
    for _ in 0..VERSIONS {
        trial.load("busy", 0..keys, SMALL_VALUE_BYTES).await?;
    }
    let mut etcd = trial.connect()?;
    let work = async {
        let [key, range_end] = bounds("busy");
        let request = WatchCreateRequest { key, range_end, start_revision, prev_kv: false };
        etcd.clone().watch_range(request).await?.receive(VERSIONS * keys).await
    };
    trial.measure("Replay 300,000 events to one watch", work).await?;

    let request = CompactionRequest { revision: trial.revision().await?, physical: true };
    let work = async {
        let compaction = etcd.call("/etcdserverpb.KV/Compact", request);
        tokio::join!(compaction, sleep(SWEEP_WAIT)).0.map(|Empty {}| ())
    };
    trial.measure("Compact 300,000 changes", work).await
}
