//! Whether a node's memory stays at what its data needs, after a restart and after large responses.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::{restart::load_keys, rotated};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::{
        Cluster, ETCD, Environment, Layout, System, Values, etcd::messages::RangeRequest, key,
    },
};

const VALUE_BYTES: usize = 6000;
/// Skiff frees the history 3 s after a compaction.
const SWEEP_WAIT: Duration = Duration::from_secs(4);

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "memory-reuse",
        title: "Memory of one node with 40,000 values of 6 kB".into(),
        axis: "",
        systems: &[SKIFF, ETCD],
        baselines: const { &[System::SkiffBaseline.name()] },
        metrics: const {
            &[
                Metric::lower("After / before"),
                Metric::lower("MiB before"),
                Metric::lower("MiB after"),
            ]
        },
        ..Report::default()
    };
    let mut systems = vec![System::SkiffEtcd, System::Etcd, System::Skiff];
    if args.baseline.is_some() {
        systems.push(System::SkiffBaseline);
    }
    let keys = if args.smoke { 120 } else { 40_000 };
    for round in 0..args.rounds(1) {
        for system in rotated(systems.clone(), round) {
            if let Err(error) = measure(environment, system, keys, &mut report).await {
                report.fail(system.name(), &error);
            }
        }
    }
    report
}

async fn measure(
    environment: &Environment,
    system: System,
    keys: u64,
    report: &mut Report,
) -> Result<()> {
    let mut record = |name, before: f64, after: f64| {
        let figures = vec![after / before, before, after];
        report.record(&Row::new(name, ""), system.name(), "", Ok(figures));
    };
    let layout = Layout { nodes: 1, delay: Duration::ZERO, for_restart: false };
    let mut cluster = Cluster::create(environment, system, layout)?;
    cluster.start()?;
    let values = Values::new(VALUE_BYTES, 0);
    load_keys(&cluster, 0..keys, &values).await?;
    rewrite(&cluster, system, keys, &values).await?;
    let before = cluster.mean_peak_mib()?;

    cluster.kill();
    cluster.start()?;
    rewrite(&cluster, system, keys, &values).await?;
    if system == System::Skiff {
        record("Peak across a restart, key-value engine", before, cluster.mean_peak_mib()?);
        return Ok(());
    }
    record("Peak across a restart", before, cluster.mean_peak_mib()?);

    let before = cluster.mean_resident_mib()?;
    let listed = keys / 12;
    for _ in 0..10 {
        let request = RangeRequest { key: key(0), range_end: key(listed), ..Default::default() };
        let count = cluster.etcd(0)?.range(request).await?.kvs.len() as u64;
        ensure!(count == listed, "{count} of {listed} keys were listed");
    }
    record("Resident across ten responses of 20 MB", before, cluster.mean_resident_mib()?);
    Ok(())
}

/// Puts every key again, with a compaction after each quarter if the store keeps a history.
async fn rewrite(cluster: &Cluster, system: System, keys: u64, values: &Values) -> Result<()> {
    for quarter in 0..4 {
        load_keys(cluster, quarter * keys / 4..(quarter + 1) * keys / 4, values).await?;
        if system != System::Skiff {
            cluster.etcd(0)?.compact().await?;
            sleep(SWEEP_WAIT).await;
        }
    }
    Ok(())
}
