//! Closed-loop load: each client waits for a response before it sends the next request.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use super::row::Measurement;
use crate::{error::Failure, platform};

/// Upper bound of the latency histogram: one minute.
const MAX_LATENCY_NANOS: u64 = 60_000_000_000;

struct Shared {
    latency: Mutex<Histogram<u64>>,
    ended: AtomicBool,
}

impl Shared {
    fn latency(&self) -> MutexGuard<'_, Histogram<u64>> {
        self.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs `clients` clients for `duration`, after a warm-up of one fifth of it. Context switches are
/// counted for `processes`.
pub(crate) async fn measure<F>(
    clients: u32,
    duration: Duration,
    processes: &[u32],
    call: impl Fn(u32) -> F + Clone + Send + 'static,
) -> Result<Measurement, Failure>
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let histogram = Histogram::new_with_bounds(1, MAX_LATENCY_NANOS, 3);
    let latency = Mutex::new(histogram.map_err(Failure::failed)?);
    let shared = Arc::new(Shared { latency, ended: AtomicBool::new(false) });
    let mut tasks = JoinSet::new();
    for client in 0..clients {
        tasks.spawn(run_client(client, Arc::clone(&shared), call.clone()));
    }
    tokio::select! {
        measurement = sample(&shared, duration, processes) => {
            shared.ended.store(true, Ordering::Relaxed);
            while let Some(ended) = tasks.join_next().await {
                check_exit(ended)?;
            }
            Ok(measurement)
        }
        // A client ends early only if it fails. The remaining clients would measure a lighter load.
        Some(ended) = tasks.join_next() => {
            check_exit(ended)?;
            Err(Failure::failed("a client task exited early"))
        }
    }
}

async fn sample(shared: &Shared, duration: Duration, processes: &[u32]) -> Measurement {
    tokio::time::sleep(duration / 5).await;
    // Discard the samples of the warm-up.
    shared.latency().reset();
    let switches = platform::context_switches(processes);
    let started = Instant::now();
    tokio::time::sleep(duration).await;
    let latency = shared.latency().clone();
    let elapsed = started.elapsed();
    let switches = platform::context_switches(processes).saturating_sub(switches);
    Measurement { commands: latency.len(), elapsed, switches, latency }
}

async fn run_client<F>(
    client: u32,
    shared: Arc<Shared>,
    call: impl Fn(u32) -> F + Send,
) -> Result<(), String>
where
    F: Future<Output = Result<(), String>> + Send,
{
    let mut number = client;
    while !shared.ended.load(Ordering::Relaxed) {
        let started = Instant::now();
        call(number).await?;
        let nanos = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        shared.latency().saturating_record(nanos);
        // The number selects the key. A prime stride makes each client visit all keys.
        number = number.wrapping_add(7919);
    }
    Ok(())
}

fn check_exit(ended: Result<Result<(), String>, tokio::task::JoinError>) -> Result<(), Failure> {
    ended.map_err(|error| Failure::failed(format!("a client task failed: {error}")))?.map_err(
        |error| Failure::failed(format!("benchmark aborted because a command failed: {error}")),
    )
}
