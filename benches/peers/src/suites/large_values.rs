//! Puts of large values, against the bandwidth of the disk.

use std::{
    os::unix::fs::FileExt,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures_util::future::try_join_all;
use tokio::task::spawn_blocking;

use super::{
    ROUNDS,
    durable::{self, SERVER_CPU},
};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::{Cluster, Environment, Layout, System, Values, data_dir},
};

const NODES: usize = 3;
const VALUE_BYTES: usize = 256 << 10;
const CALLERS: u64 = 64;
/// A plain writer syncs after this many values.
const BATCH: usize = 16;
/// It overwrites its file after this many batches, as the log reuses its segments.
const FILE_BATCHES: usize = 16;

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
                Metric::higher("Ratio to three plain writers"),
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
    let (dir, duration) = (data_dir(args)?, args.duration(8));
    let writers = vec![dir; NODES]
        .into_iter()
        .map(|dir| spawn_blocking(move || write_plainly(dir, duration)));
    let plain = try_join_all(writers).await?.into_iter().sum::<Result<f64>>()? / NODES as f64;

    let layout = Layout { nodes: NODES, delay: Duration::ZERO, for_restart: false };
    let mut cluster = Cluster::create(environment, System::Skiff, layout)?;
    cluster.start()?;
    let (clients, values) = (cluster.connect_to_leader(1).await?, Values::new(VALUE_BYTES, 0));
    let mut figures = durable::trial(&cluster, &clients, CALLERS, values, duration).await?;
    figures.push(figures[0] / plain);
    Ok(figures)
}

/// Returns the values per second that one thread makes durable.
fn write_plainly(dir: PathBuf, duration: Duration) -> Result<f64> {
    let (file, batch) = (tempfile::tempfile_in(dir)?, Values::new(BATCH * VALUE_BYTES, 0).get(0));
    let (began, mut batches) = (Instant::now(), 0);
    while began.elapsed() < duration {
        file.write_all_at(&batch, (batches % FILE_BATCHES * batch.len()) as u64)?;
        file.sync_data()?;
        batches += 1;
    }
    Ok((batches * BATCH) as f64 / began.elapsed().as_secs_f64())
}
