//! Benchmark of writes while a large snapshot is taken and sent.

use std::time::{Duration, Instant};

use bytes::Bytes;
use skiff::Client;
use skiff_kv::{Command, Kv};
use tokio::task::JoinSet;

use super::{
    args::Bench,
    durable::Setup,
    floor,
    row::{Report, Row},
};
use crate::{
    error::Failure,
    local_cluster::{Extra, NODES},
    output,
};

/// Size of each value that fills the store.
const VALUE_BYTES: usize = 16 << 10;
const CONCURRENT_WRITES: usize = 64;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Fills the store while one follower is down, so that it needs a snapshot. Measures writes during
/// the snapshot and its transfer, then again on the otherwise idle cluster.
pub(crate) async fn measure(args: &Bench, bytes: u64, report: Report<'_>) -> Result<(), Failure> {
    // Only the measured snapshot may run, and it must compact so much of the log that the follower
    // cannot catch up from entries.
    let options = ["--snapshot-after", "never", "--log-keep", "1000,1MiB"];
    let mut setup = Setup::start(args, &options, Extra::Nothing).await?;
    let lagging = (setup.leader + 1) % NODES;
    let at = setup.cluster.address(setup.leader).to_owned();
    for clients in &args.clients {
        setup.cluster.kill(lagging)?;
        fill(&setup.retrying_client(), bytes).await?;
        let floor = floor::durable_command(setup.cluster.dir())?;
        let measurement = setup.writes(*clients, args.seconds);
        let transfer = transfer_snapshot(&mut setup, lagging, &at);
        let (measurement, elapsed) = tokio::join!(measurement, transfer);
        let elapsed = elapsed?;
        output::note(format_args!("snapshot taken and sent in {:.1} s", elapsed.as_secs_f64()));
        if elapsed > args.seconds {
            output::note("the transfer outlasted the measurement; increase --seconds");
        }
        report(Row::new("snapshot", *clients, floor, &measurement?))?;
        let measurement = setup.writes(*clients, args.seconds).await?;
        report(Row::new("without", *clients, floor, &measurement))?;
    }
    Ok(())
}

async fn fill(client: &Client<Kv>, bytes: u64) -> Result<(), Failure> {
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    let count = bytes / VALUE_BYTES as u64;
    for first in (0..count).step_by(CONCURRENT_WRITES) {
        let mut writes = JoinSet::new();
        for number in first..count.min(first + CONCURRENT_WRITES as u64) {
            let client = client.clone();
            let value = value.clone();
            let write = Command::put(format!("large-{number}"), value);
            writes.spawn(async move { client.command(write).await });
        }
        for done in writes.join_all().await {
            done.map_err(Failure::failed)?;
        }
    }
    output::note(format_args!("loaded {} MiB into the store", bytes >> 20));
    Ok(())
}

/// Makes the leader take a snapshot, which compacts its log, then restarts the lagging follower.
/// Returns the time until the follower has installed the snapshot.
async fn transfer_snapshot(
    setup: &mut Setup,
    lagging: usize,
    at: &str,
) -> Result<Duration, Failure> {
    let started = Instant::now();
    let client = setup.client.clone().with_timeout(SNAPSHOT_TIMEOUT);
    let taken = client.snapshot(at).await.map_err(Failure::failed)?;
    setup.cluster.restart(lagging)?;
    setup.cluster.wait_for(lagging, |status| status.applied >= taken.index.0).await?;
    Ok(started.elapsed())
}
