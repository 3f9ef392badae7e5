//! The CPU time of a request to the etcd API, and how the leader spreads it over its threads.
//!
//! All clusters of a round run side by side, and take each workload in turn. The trials that are
//! compared are thus only seconds apart.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    durable::{self, KEYS, SERVER_CPU},
    front_end::{VALUE_BYTES, WATCHERS, deliveries, gets},
    restart::load_keys,
    rotated,
};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::{Cluster, ETCD, Environment, Layout, System, Values},
};

const CALLERS: u64 = 256;
const CONNECTIONS: u64 = 16;

#[derive(Clone, Copy)]
enum Workload {
    Gets,
    Puts,
    Watches,
}

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "etcd-cpu",
        title: "CPU time of the etcd API on three durable nodes, 256 B values".into(),
        axis: "Clients",
        systems: &[SKIFF, ETCD],
        baselines: const { &[System::SkiffThreads.name(), System::SkiffBaseline.name()] },
        metrics: const {
            &[
                SERVER_CPU,
                Metric::lower("Leader's busiest thread, µs"),
                Metric::lower("Its share of the leader's CPU, %"),
                Metric::higher("Per second"),
            ]
        },
        ..Report::default()
    };
    let mut systems = vec![System::SkiffEtcd, System::SkiffThreads, System::Etcd];
    if args.baseline.is_some() {
        systems.push(System::SkiffBaseline);
    }
    for round in 0..args.rounds(5) {
        let systems = rotated(systems.clone(), round);
        if let Err(error) = measure(environment, &systems, args.duration(2), &mut report).await {
            report.fail("start", &error);
        }
    }
    report
}

async fn measure(
    environment: &Environment,
    systems: &[System],
    duration: Duration,
    report: &mut Report,
) -> Result<()> {
    let layout = Layout { nodes: 3, delay: Duration::ZERO, for_restart: false };
    let values = Values::new(VALUE_BYTES, 0);
    let mut clusters = Vec::new();
    for system in systems {
        let mut cluster = Cluster::create(environment, *system, layout)?;
        cluster.start()?;
        load_keys(&cluster, 0..KEYS, &values).await?;
        clusters.push(cluster);
    }
    // Puts come last, because they change the values and can leave a snapshot running.
    for (workload, row) in [
        (Workload::Gets, Row::new("Linearizable gets", CALLERS)),
        (Workload::Watches, Row::new("Watch events", WATCHERS)),
        (Workload::Puts, Row::new("Puts", CALLERS)),
    ] {
        for (system, cluster) in systems.iter().zip(&clusters) {
            let result = trial(cluster, workload, &values, duration).await;
            report.record(&row, system.name(), "", result);
        }
    }
    Ok(())
}

async fn trial(
    cluster: &Cluster,
    workload: Workload,
    stored: &Values,
    duration: Duration,
) -> Result<Vec<f64>> {
    let leader = cluster.wait_until_caught_up().await?;
    let before = cluster.cpu_times(leader)?;
    let figures = match workload {
        Workload::Gets => gets(cluster, CONNECTIONS, CALLERS, stored, duration).await?,
        Workload::Watches => deliveries(cluster, stored, duration).await?,
        Workload::Puts => {
            let clients = cluster.connect_to_leader(CONNECTIONS).await?;
            let values = Values::new(VALUE_BYTES, 1);
            durable::trial(cluster, &clients, CALLERS, values, duration).await?
        }
    };
    let after = cluster.cpu_times(leader)?;
    ensure!(cluster.wait_until_caught_up().await? == leader, "the leader has changed");

    let per_second = figures[0];
    let per_request = figures[3];
    let busiest = after.busiest_thread_since(&before);
    let of_cluster = busiest / (after.cluster - before.cluster);
    let of_leader = busiest / (after.node - before.node);
    Ok(vec![per_request, per_request * of_cluster, 100.0 * of_leader, per_second])
}
