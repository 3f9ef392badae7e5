//! Time to the first put after all three nodes were killed, and memory use afterwards.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use tokio::{task::JoinSet, time};

use super::{ROUNDS, rotated};
use crate::{
    args::Args,
    load::{self, Caller},
    report::{Metric, Report, Row, SKIFF},
    servers::{self, Client, Cluster, ETCD, Environment, Layout, System, Values, etcd::TXN_PUTS},
    table,
};

const VALUE_BYTES: usize = 256;
const SAMPLED_KEYS: usize = 50;
const LOAD_ATTEMPTS: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "restart",
        title: "Restart of three killed nodes, 256 B values".into(),
        axis: "Keys",
        systems: &[SKIFF, ETCD],
        metrics: const { &[Metric::lower("ms to first put"), Metric::lower("Resident MiB per node")] },
        ..Report::default()
    };
    let values = Values::new(VALUE_BYTES, 0);
    for &keys in if args.smoke { &[2000][..] } else { &[100_000, 1_000_000] } {
        let row = Row::new("", table::number(keys as f64));
        let mut clusters = Vec::new();
        for system in System::ALL {
            match loaded_cluster(environment, system, keys, &values).await {
                Ok(cluster) => clusters.push((system, cluster)),
                Err(error) => report.record(&row, system.name(), "", Err(error)),
            }
        }
        for round in 0..args.rounds(ROUNDS) {
            for (system, cluster) in rotated(clusters.iter_mut().collect::<Vec<_>>(), round) {
                let result = restart(cluster, keys, &values).await;
                cluster.kill();
                report.record(&row, system.name(), "", result);
            }
        }
    }
    report
}

/// Returns a killed cluster that holds `keys` keys.
async fn loaded_cluster(
    environment: &Environment,
    system: System,
    keys: u64,
    values: &Values,
) -> Result<Cluster> {
    let layout = Layout { nodes: 3, delay: Duration::ZERO, for_restart: true };
    let mut cluster = Cluster::create(environment, system, layout)?;
    cluster.start()?;
    load_keys(&cluster, 0..keys, values).await?;
    cluster.agreed_state().await?;
    cluster.kill();
    rustix::fs::sync();
    Ok(cluster)
}

pub(super) async fn load_keys(cluster: &Cluster, keys: Range<u64>, values: &Values) -> Result<()> {
    let clients = cluster.connect_to_leader(1).await?;
    let batches = (keys.end - keys.start).div_ceil(TXN_PUTS);
    let loader = Loader { client: clients[0].clone(), keys, values: values.clone() };
    load::for_ids(vec![loader; 8], 0..batches).await.map(drop)
}

#[derive(Clone)]
struct Loader {
    client: Client,
    keys: Range<u64>,
    values: Values,
}

impl Caller for Loader {
    const TIMED: bool = false;

    async fn call(&mut self, batch: u64) -> Result<u64> {
        let mut attempts = 1;
        loop {
            let first = self.keys.start + batch * TXN_PUTS;
            let ids = first..self.keys.end.min(first + TXN_PUTS);
            let pairs = ids.map(|id| (servers::key(id), self.values.get(id))).collect();
            match self.client.put_all(pairs).await {
                Err(_) if attempts < LOAD_ATTEMPTS => attempts += 1,
                result => return result.map(|()| batch),
            }
        }
    }
}

async fn restart(cluster: &mut Cluster, keys: u64, values: &Values) -> Result<Vec<f64>> {
    let started = Instant::now();
    cluster.start()?;
    first_put(cluster, values).await?;
    let elapsed = started.elapsed();
    // Before the digests, which page in all of etcd's database file.
    cluster.wait_until_caught_up().await?;
    let resident = cluster.mean_resident_mib()?;

    let found = cluster.agreed_state().await?.keys;
    ensure!(found == keys, "{found} keys after the restart, expected {keys}");
    for id in (0..keys).rev().step_by(keys as usize / SAMPLED_KEYS) {
        cluster.check_value(&servers::key(id), &values.get(id)).await?;
    }
    Ok(vec![elapsed.as_secs_f64() * 1e3, resident])
}

/// Rewrites a key. Attempts overlap and use new connections, so no client backoff is measured.
pub(super) async fn first_put(cluster: &Cluster, values: &Values) -> Result<()> {
    let (mut attempts, mut interval) = (JoinSet::new(), time::interval(PROBE_INTERVAL));
    let (started, mut node) = (Instant::now(), 0);
    while started.elapsed() < RESTART_TIMEOUT {
        tokio::select! {
            _ = interval.tick() => {
                node = (node + 1) % cluster.nodes();
                let (mut client, value) = (cluster.client(node)?, values.get(0));
                let put = async move { client.put(servers::key(0), value).await };
                attempts.spawn(time::timeout(PROBE_TIMEOUT, put));
            }
            Some(attempt) = attempts.join_next() => {
                if matches!(attempt?, Ok(Ok(()))) {
                    return Ok(());
                }
            }
        }
    }
    bail!("no put succeeded within {RESTART_TIMEOUT:?}{}", cluster.log_tails())
}
