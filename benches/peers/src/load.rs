//! Closed-loop load: each caller is a task that waits for its result before it sends again.
//!
//! Of `n` callers, caller `c` sends the IDs `c`, `c + n`, `c + 2n` and so on.

use std::{
    iter::Sum,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};

const WARMING_UP: u8 = 0;
const MEASURING: u8 = 1;
const ENDED: u8 = 2;

pub(crate) trait Caller: Send + 'static {
    /// Whether to time each call. In memory, reading the clock would distort the throughput.
    const TIMED: bool;
    /// The mean pause before each call.
    const PAUSE: Duration = Duration::ZERO;

    /// Sends the command with this ID, waits for its result, and returns its checksum.
    fn call(&mut self, id: u64) -> impl Future<Output = Result<u64>> + Send;
}

/// The commands that were acknowledged, including the warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    pub(crate) count: u64,
    pub(crate) checksum: u64,
}

impl Acknowledged {
    pub(crate) const fn add(&mut self, count: u64, checksum: u64) {
        self.count += count;
        self.checksum = self.checksum.wrapping_add(checksum);
    }
}

impl Sum for Acknowledged {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut total = Self::default();
        for part in parts {
            total.add(part.count, part.checksum);
        }
        total
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) per_second: f64,
    pub(crate) acknowledged: Acknowledged,
    /// The last acknowledged ID of each caller.
    pub(crate) last_ids: Vec<u64>,
    /// Sorted; empty unless the callers are timed.
    latencies: Vec<Duration>,
}

impl Outcome {
    pub(crate) fn latency_ms(&self, percentile: usize) -> f64 {
        percentile_ms(&self.latencies, percentile)
    }
}

pub(crate) fn percentile_ms(sorted: &[Duration], percentile: usize) -> f64 {
    let rank = (sorted.len() * percentile).div_ceil(100).saturating_sub(1);
    sorted.get(rank).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
}

#[derive(Default)]
struct CallerLog {
    acknowledged: Acknowledged,
    measured: u64,
    last_id: Option<u64>,
    latencies: Vec<Duration>,
}

/// Runs the callers for `duration`, after a warm-up of a fifth of it.
pub(crate) async fn for_duration<C: Caller>(
    callers: Vec<C>,
    duration: Duration,
) -> Result<Outcome> {
    let phase = Arc::new(AtomicU8::new(WARMING_UP));
    let step = callers.len() as u64;
    let mut tasks = JoinSet::new();
    for (first, caller) in (0..).zip(callers) {
        tasks.spawn(run_caller(caller, first, step, Arc::clone(&phase)));
    }
    sleep(duration / 5).await;
    phase.store(MEASURING, Relaxed);
    let started = Instant::now();
    sleep(duration).await;
    phase.store(ENDED, Relaxed);
    let elapsed = started.elapsed();

    let (mut outcome, mut measured) = (Outcome::default(), 0);
    while let Some(log) = tasks.join_next().await {
        let log = log??;
        measured += log.measured;
        outcome.acknowledged.add(log.acknowledged.count, log.acknowledged.checksum);
        outcome.last_ids.extend(log.last_id);
        outcome.latencies.extend(log.latencies);
    }
    ensure!(measured > 0, "no command completed in {duration:?}; increase --seconds");
    outcome.per_second = measured as f64 / elapsed.as_secs_f64();
    outcome.latencies.sort_unstable();
    Ok(outcome)
}

async fn run_caller<C: Caller>(
    mut caller: C,
    mut id: u64,
    step: u64,
    phase: Arc<AtomicU8>,
) -> Result<CallerLog> {
    let mut log = CallerLog::default();
    loop {
        if !C::PAUSE.is_zero() {
            sleep(C::PAUSE.mul_f64(2.0 * fastrand::f64())).await;
        }
        let started = C::TIMED.then(Instant::now);
        log.acknowledged.add(1, caller.call(id).await?);
        log.last_id = Some(id);
        id += step;
        match phase.load(Relaxed) {
            WARMING_UP => {}
            MEASURING => {
                log.measured += 1;
                log.latencies.extend(started.map(|started| started.elapsed()));
            }
            _ => return Ok(log),
        }
    }
}

/// Sends each of `ids` once.
pub(crate) async fn for_ids<C: Caller>(callers: Vec<C>, ids: Range<u64>) -> Result<Acknowledged> {
    let step = callers.len();
    let mut tasks = JoinSet::new();
    for (first, mut caller) in (ids.start..).zip(callers) {
        tasks.spawn(async move {
            let mut acknowledged = Acknowledged::default();
            for id in (first..ids.end).step_by(step) {
                acknowledged.add(1, caller.call(id).await?);
            }
            anyhow::Ok(acknowledged)
        });
    }
    let mut total = Acknowledged::default();
    while let Some(acknowledged) = tasks.join_next().await {
        let Acknowledged { count, checksum } = acknowledged??;
        total.add(count, checksum);
    }
    Ok(total)
}
