//! Puts of large values, and the bytes that a node writes for them.

use std::time::Duration;

use anyhow::Result;

use super::{
    ROUNDS,
    durable::{self, SERVER_CPU},
};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::{Cluster, Environment, Layout, System, Values},
};

const NODES: usize = 3;
const VALUE_BYTES: usize = 256 << 10;
const CALLERS: u64 = 64;

pub(super) async fn run(args: &Args, environment: &Environment) -> Report {
    let mut report = Report {
        name: "large-values",
        title: "Three processes, durable puts of 256 KiB".into(),
        axis: "Callers",
        systems: &[SKIFF],
        metrics: const {
            &[
                Metric::higher("Puts/s"),
                Metric::lower("p50 ms"),
                Metric::lower("p99 ms"),
                SERVER_CPU,
                Metric::lower("Bytes written per byte"),
            ]
        },
        ..Report::default()
    };
    for _ in 0..args.rounds(ROUNDS) {
        report.record(&Row::new("", CALLERS), SKIFF, "", round(args, environment).await);
    }
    report
}

async fn round(args: &Args, environment: &Environment) -> Result<Vec<f64>> {
    let layout = Layout { nodes: NODES, delay: Duration::ZERO, for_restart: false };
    let mut cluster = Cluster::create(environment, System::Skiff, layout)?;
    cluster.start()?;
    let (clients, values) = (cluster.connect_to_leader(1).await?, Values::new(VALUE_BYTES, 0));
    durable::trial(&cluster, &clients, CALLERS, values, args.duration(8)).await
}
