//! Skiff's etcd front end and etcd, with the same gRPC client.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

use super::{
    ROUNDS,
    durable::{self, KEYS, SERVER_CPU},
    restart::load_keys,
    rotated,
};
use crate::{
    args::Args,
    load::{self, Caller},
    report::{Metric, Report, Row, SKIFF},
    servers::{self, Cluster, ETCD, Environment, Layout, System, Values, etcd::Etcd},
    table,
};

const SYSTEMS: [System; 2] = [System::SkiffEtcd, System::Etcd];
pub(super) const VALUE_BYTES: usize = 256;
pub(super) const WATCHERS: usize = 1000;
/// The connections of the watchers to each node.
const WATCH_CONNECTIONS: usize = 4;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Workload {
    Puts,
    Gets,
}

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "etcd-api",
        title: "The etcd API on three durable nodes, 256 B values".into(),
        axis: "Clients",
        systems: &[SKIFF, ETCD],
        metrics: const {
            &[
                Metric::higher("Per second"),
                Metric::lower("p50 ms"),
                Metric::lower("p99 ms"),
                SERVER_CPU,
            ]
        },
        ..Report::default()
    };
    for round in 0..args.rounds(ROUNDS) {
        for system in rotated(SYSTEMS, round) {
            if let Err(error) = measure(args, environment, system, &mut report).await {
                report.fail(system.name(), &error);
            }
        }
    }
    report
}

async fn measure(
    args: &Args,
    environment: &Environment,
    system: System,
    report: &mut Report,
) -> Result<()> {
    let layout = Layout { nodes: 3, delay: Duration::ZERO, for_restart: false };
    let mut cluster = Cluster::create(environment, system, layout)?;
    cluster.start()?;
    let (duration, stored) = (args.duration(2), Values::new(VALUE_BYTES, 0));
    load_keys(&cluster, 0..KEYS, &stored).await?;
    let mut seeds = 1..;
    // Gets come first, while the keys have known values.
    for (group, workload) in [("Linearizable gets", Workload::Gets), ("Puts", Workload::Puts)] {
        for callers in args.callers(&[1, 64, 256]) {
            let row = Row::new(group, callers);
            let candidates = system.connections(callers, args.tune);
            for connections in report.shortlist(&row, system.name(), candidates, args.tune) {
                let result = match workload {
                    Workload::Gets => {
                        gets(&cluster, connections.0, callers, &stored, duration).await
                    }
                    Workload::Puts => {
                        let clients = cluster.connect_to_leader(connections.0).await?;
                        let values = Values::new(VALUE_BYTES, seeds.next().unwrap_or_default());
                        durable::trial(&cluster, &clients, callers, values, duration).await
                    }
                };
                report.record(&row, system.name(), &connections.to_string(), result);
            }
        }
    }
    let result = deliveries(&cluster, &stored, duration).await;
    report.record(
        &Row::new("Watch events", table::number(WATCHERS as f64)),
        system.name(),
        "",
        result,
    );
    Ok(())
}

struct Reader {
    client: Etcd,
    values: Values,
}

impl Caller for Reader {
    const TIMED: bool = true;

    async fn call(&mut self, id: u64) -> Result<u64> {
        let value = self.client.get(servers::key(id % KEYS), false).await?;
        ensure!(value == Some(self.values.get(id % KEYS)), "a get returned a wrong value");
        Ok(id)
    }
}

pub(super) async fn gets(
    cluster: &Cluster,
    connections: u64,
    callers: u64,
    values: &Values,
    duration: Duration,
) -> Result<Vec<f64>> {
    let leader = cluster.wait_until_caught_up().await?;
    let clients: Vec<_> = (0..connections).map(|_| cluster.etcd(leader)).collect::<Result<_>>()?;
    let reader = |client: &Etcd| Reader { client: client.clone(), values: values.clone() };
    let readers = clients.iter().cycle().take(callers as usize).map(reader).collect();
    let cpu = cluster.cpu_micros()?;
    let outcome = load::for_duration(readers, duration).await?;
    let cpu = (cluster.cpu_micros()? - cpu) / outcome.acknowledged.count as f64;
    Ok(vec![outcome.per_second, outcome.latency_ms(50), outcome.latency_ms(99), cpu])
}

/// Puts one key, and times its delivery to each watcher. The next put follows the last delivery.
pub(super) async fn deliveries(
    cluster: &Cluster,
    values: &Values,
    duration: Duration,
) -> Result<Vec<f64>> {
    const KEY: &str = "watched";
    let mut writer = cluster.etcd(cluster.wait_until_caught_up().await?)?;
    let connections =
        (0..WATCH_CONNECTIONS * cluster.nodes()).map(|n| cluster.etcd(n % cluster.nodes()));
    let connections: Vec<_> = connections.collect::<Result<_>>()?;
    let clients = connections.iter().cycle().take(WATCHERS).cloned();
    let watches = try_join_all(clients.map(|client| client.watch(KEY.into()))).await?;
    let ((delivered, mut arrivals), mut watchers) = (mpsc::unbounded_channel(), JoinSet::new());
    for mut watch in watches {
        let (delivered, values) = (delivered.clone(), values.clone());
        watchers.spawn(async move {
            for id in 0.. {
                let arrival = watch.next().await.and_then(|value| {
                    ensure!(value == values.get(id), "a watcher missed or repeated event {id}");
                    Ok(Instant::now())
                });
                if delivered.send(arrival).is_err() {
                    break;
                }
            }
        });
    }
    let (mut latencies, mut busy, began) = (Vec::new(), Duration::ZERO, Instant::now());
    let (cpu, mut events) = (cluster.cpu_micros()?, 0);
    for id in 0.. {
        events += WATCHERS;
        let sent = Instant::now();
        let is_measured = sent - began >= duration / 5;
        writer.put(KEY.into(), values.get(id)).await?;
        for _ in 0..WATCHERS {
            let arrival =
                timeout(DELIVERY_TIMEOUT, arrivals.recv()).await?.context("no watchers")??;
            latencies.extend(is_measured.then(|| arrival - sent));
        }
        busy += if is_measured { sent.elapsed() } else { Duration::ZERO };
        if busy >= duration {
            break;
        }
    }
    let cpu = (cluster.cpu_micros()? - cpu) / events as f64;
    latencies.sort_unstable();
    let rate = latencies.len() as f64 / busy.as_secs_f64();
    Ok(vec![rate, load::percentile_ms(&latencies, 50), load::percentile_ms(&latencies, 99), cpu])
}

/// Resident memory of running nodes as the number of keys grows.
pub(super) async fn run_memory(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "etcd-memory",
        title: "Memory behind the etcd API, 256 B values".into(),
        axis: "Keys",
        systems: &[SKIFF, ETCD],
        metrics: const { &[Metric::lower("Resident MiB per node")] },
        ..Report::default()
    };
    let sizes = if args.smoke { &[2000][..] } else { &[100_000, 500_000, 1_000_000] };
    for round in 0..args.rounds(1) {
        for system in rotated(SYSTEMS, round) {
            if let Err(error) = grow(environment, system, sizes, &mut report).await {
                report.fail(system.name(), &error);
            }
        }
    }
    report
}

async fn grow(
    environment: &Environment,
    system: System,
    sizes: &[u64],
    report: &mut Report,
) -> Result<()> {
    let layout = Layout { nodes: 3, delay: Duration::ZERO, for_restart: true };
    let mut cluster = Cluster::create(environment, system, layout)?;
    cluster.start()?;
    let (values, mut loaded) = (Values::new(VALUE_BYTES, 0), 0);
    for &keys in sizes {
        load_keys(&cluster, loaded..keys, &values).await?;
        loaded = keys;
        cluster.wait_until_caught_up().await?;
        let resident = cluster.mean_resident_mib().map(|mib| vec![mib]);
        report.record(&Row::new("", table::number(keys as f64)), system.name(), "", resident);
    }
    // Last, because the digests page in all of etcd's database file.
    let found = cluster.agreed_state().await?.keys;
    ensure!(found == loaded, "{found} keys are stored, expected {loaded}");
    Ok(())
}
