//! An etcd store of several GiB: its import, a stream of it, its latency, memory and restart.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::{
    ROUNDS,
    restart::{first_put, load_keys},
};
use crate::{
    args::Args,
    load::{self, Caller, Outcome},
    report::{Metric, Report, Row, SKIFF},
    servers::{Cluster, Environment, Layout, System, Values, etcd::Etcd, key},
};

const VALUE_BYTES: usize = 1024;
/// The bytes that a key counts towards the quota.
const COUNTED_BYTES: u64 = VALUE_BYTES as u64 + 11 + 192;
const CALLERS: usize = 16;
/// The callers pause, so that the latency is not that of saturated processors.
const THINK_TIME: Duration = Duration::from_millis(8);
const FREE_TIMEOUT: Duration = Duration::from_secs(180);

type Figures = Vec<(&'static str, f64)>;

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = report("large-store", "Large etcd stores, 1 KiB values");
    for _ in 0..args.rounds(1) {
        record(&mut report, "2 GiB from etcd", migrate(environment, keys(args, 2048)).await);
        record(&mut report, "10 GiB on one node", restart(environment, keys(args, 10_240)).await);
    }
    report
}

pub(super) async fn run_snapshots(args: &Args, environment: &Environment) -> Report {
    let mut report = report("large-snapshots", "Puts to etcd stores on three nodes, 1 KiB values");
    if let Err(error) = compare(args, environment, &mut report).await {
        report.fail("Three nodes", &error);
    }
    report
}

fn report(name: &'static str, title: &str) -> Report {
    Report {
        name,
        title: title.into(),
        axis: "Measurement",
        systems: &[SKIFF],
        metrics: const { &[Metric::lower("")] },
        ..Report::default()
    }
}

fn record(report: &mut Report, group: &str, result: Result<Figures>) {
    match result {
        Ok(figures) => figures.into_iter().for_each(|(name, value)| {
            report.record(&Row::new(group, name), SKIFF, "", Ok(vec![value]));
        }),
        Err(error) => report.fail(group, &error),
    }
}

/// The number of keys in a store of this size.
const fn keys(args: &Args, mib: u64) -> u64 {
    (mib << if args.smoke { 10 } else { 20 }) / COUNTED_BYTES
}

fn values() -> Values {
    Values::new(VALUE_BYTES, 0)
}

fn create(environment: &Environment, system: System, nodes: usize) -> Result<Cluster> {
    Cluster::create(environment, system, Layout { nodes, delay: Duration::ZERO, for_restart: true })
}

async fn loaded(mut cluster: Cluster, keys: u64) -> Result<Cluster> {
    cluster.start()?;
    load_keys(&cluster, 0..keys, &values()).await?;
    Ok(cluster)
}

async fn seconds(work: impl Future<Output = Result<()>>) -> Result<f64> {
    let began = Instant::now();
    work.await.map(|()| began.elapsed().as_secs_f64())
}

async fn migrate(environment: &Environment, keys: u64) -> Result<Figures> {
    let etcd = loaded(create(environment, System::Etcd, 1)?, keys).await?;
    let mut skiff = create(environment, System::SkiffEtcd, 1)?;
    etcd.etcd(0)?.save_snapshot(&skiff.path("etcd.db")).await?;
    let original = etcd.agreed_state().await?;
    drop(etcd);
    let restore = format!("restore etcd.db --data-dir n1 --id n1 --listen {}", skiff.peer(0));
    let import = seconds(skiff.run(&restore)).await?;
    skiff.start()?;
    let copy = skiff.agreed_state().await?;
    ensure!(
        (copy.keys, copy.writes) == (original.keys, original.writes),
        "the import has {copy:?}"
    );

    let (before, mut extra, mut received) = (skiff.mean_resident_mib()?, 0.0_f64, 0);
    let (mut client, values) = (skiff.etcd(0)?, values());
    let stream = seconds(client.stream_values(|chunk| {
        for value in chunk {
            ensure!(value == values.get(received), "key {received} has a wrong value");
            received += 1;
        }
        extra = extra.max(skiff.mean_resident_mib()? - before);
        Ok(())
    }));
    let stream = stream.await?;
    ensure!(received == keys, "streamed {received} of {keys} keys");
    skiff.run(&format!("backup own --timeout 10m --nodes {}", skiff.peer(0))).await?;
    Ok(vec![
        ("Import, s", import),
        ("Export, s", seconds(skiff.run("snapshot export own exported.db")).await?),
        ("RangeStream of all keys, s", stream),
        ("Its extra memory, MiB", extra),
    ])
}

#[derive(Clone)]
struct Overwriter {
    client: Etcd,
    keys: u64,
    values: Values,
}

impl Caller for Overwriter {
    const TIMED: bool = true;
    const PAUSE: Duration = THINK_TIME;

    async fn call(&mut self, id: u64) -> Result<u64> {
        self.client.put(key(fastrand::u64(..self.keys)), self.values.get(id)).await.map(|()| id)
    }
}

struct LoadedStore {
    name: &'static str,
    keys: u64,
    cluster: Cluster,
}

/// Measures stores of two sizes in interleaved rounds: during a snapshot, and without any.
async fn compare(args: &Args, environment: &Environment, report: &mut Report) -> Result<()> {
    let duration = args.duration(10);
    let mut stores = Vec::new();
    for (name, mib) in [("4 GiB", 4096), ("64 MiB", 64)] {
        let keys = keys(args, mib);
        let cluster = loaded(create(environment, System::SkiffEtcd, 3)?, keys).await?;
        // The loading has started snapshots on all nodes at once. They must end before the trials.
        try_join_all((0..cluster.nodes()).map(|node| take_snapshot(&cluster, node))).await?;
        stores.push(LoadedStore { name, keys, cluster });
    }
    for round in 0..args.rounds(ROUNDS) {
        for LoadedStore { name, keys, cluster } in &stores {
            let trial = churn(cluster, *keys, duration).await?;
            let figures = vec![
                ("Puts/s", trial.per_second),
                ("p99, ms", trial.latency_ms(99)),
                ("Slowest put, ms", trial.latency_ms(100)),
            ];
            record(report, name, Ok(figures));
            let node = round % cluster.nodes();
            record(report, name, during_snapshot(cluster, node, *keys, duration).await);
            ensure!(cluster.agreed_state().await?.keys == *keys, "the number of keys has changed");
        }
    }
    Ok(())
}

/// Ends when the node has also freed the snapshot that the new one makes obsolete.
async fn take_snapshot(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.run(&format!("snapshot take --timeout 10m --nodes {}", cluster.peer(node))).await?;
    let began = Instant::now();
    while cluster.holds_removed_file(node)? {
        ensure!(began.elapsed() < FREE_TIMEOUT, "node {node} still holds a removed file");
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Overwrites random keys, and compacts once meanwhile.
async fn churn(cluster: &Cluster, keys: u64, duration: Duration) -> Result<Outcome> {
    let mut client = cluster.etcd(cluster.wait_until_caught_up().await?)?;
    let callers = vec![Overwriter { client: client.clone(), keys, values: values() }; CALLERS];
    let compact = async {
        sleep(duration / 2).await;
        client.compact().await
    };
    Ok(tokio::try_join!(load::for_duration(callers, duration), compact)?.0)
}

/// Repeats the trial until `node` has taken a snapshot.
async fn during_snapshot(
    cluster: &Cluster,
    node: usize,
    keys: u64,
    duration: Duration,
) -> Result<Figures> {
    let is_done = Cell::new(false);
    let mut figures = Vec::new();
    let snapshot = async {
        sleep(duration / 4).await;
        let elapsed = seconds(take_snapshot(cluster, node)).await;
        is_done.set(true);
        elapsed
    };
    let trials = async {
        while !is_done.get() {
            let trial = churn(cluster, keys, duration).await?;
            figures.push(("p99 during snapshots, ms", trial.latency_ms(99)));
            figures.push(("Slowest put during snapshots, ms", trial.latency_ms(100)));
        }
        Ok(())
    };
    let ((), elapsed) = tokio::try_join!(trials, snapshot)?;
    figures.push(("Snapshot, s", elapsed));
    Ok(figures)
}

async fn restart(environment: &Environment, keys: u64) -> Result<Figures> {
    let mut cluster = loaded(create(environment, System::SkiffEtcd, 1)?, keys).await?;
    let (counted, before) =
        ((keys * COUNTED_BYTES) as f64 / 1024.0 / 1024.0, cluster.mean_resident_mib()?);
    cluster.kill();
    cluster.start()?;
    let elapsed = seconds(first_put(&cluster, &values())).await?;
    ensure!(cluster.agreed_state().await?.keys == keys, "keys are missing after the restart");
    Ok(vec![
        ("Memory over the counted size", before / counted),
        ("Restart after a kill, s", elapsed),
        ("Memory over the counted size, afterwards", cluster.mean_resident_mib()? / counted),
    ])
}
