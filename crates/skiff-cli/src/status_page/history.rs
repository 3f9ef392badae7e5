//! A bounded series of measurements for the charts.

use std::{collections::VecDeque, time::Duration};

use serde::Serialize;

use super::Readings;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which a sample is dropped.
const RETENTION_MS: u64 = 5 * 60 * 1000;

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) samples: VecDeque<Sample>,
    /// The time and the commit index at the end of the last interval.
    previous: Option<(u64, Option<u64>)>,
}

/// What was measured at the end of an interval.
pub(super) struct Measurement<'a> {
    /// `None` if the commit index may be out of date: its next jump would not be throughput.
    pub(super) committed: Option<u64>,
    pub(super) has_leader: bool,
    pub(super) lag: Option<u64>,
    /// Stands in for the commit latency on a node that does not measure it.
    pub(super) leader_commit_us: Option<u64>,
    pub(super) increase: &'a Readings,
}

/// One interval. Rates are per second, and `None` means that nothing was measured.
#[derive(Debug, Serialize)]
pub(super) struct Sample {
    at_ms: u64,
    /// Whether a leader was known throughout.
    has_leader: bool,
    commits: Option<f64>,
    requests: f64,
    commit_ms: Option<f64>,
    commit_p99_ms: Option<f64>,
    disk_ms: Option<f64>,
    lag: Option<u64>,
}

impl History {
    pub(super) fn record(&mut self, at_ms: u64, measured: &Measurement<'_>) {
        let Measurement { committed, has_leader, lag, leader_commit_us, increase } = *measured;
        let previous = self.previous.replace((at_ms, committed));
        // A rate needs an earlier measurement, and an interval that is not zero.
        let Some((since, before)) = previous.filter(|(since, _)| *since < at_ms) else { return };
        let rate = |count: f64| round(count * 1000.0 / (at_ms - since) as f64);
        let millis = |seconds: f64| round(seconds * 1000.0);
        // The commit index can fall after a restart, and that interval has no rate.
        let commits = committed.zip(before).and_then(|(now, before)| now.checked_sub(before));
        self.samples.push_back(Sample {
            at_ms,
            has_leader,
            commits: commits.map(|count| rate(count as f64)),
            requests: rate(increase.requests),
            commit_ms: increase
                .commit
                .mean()
                .or_else(|| leader_commit_us.map(|us| us as f64 / 1e6))
                .map(millis),
            commit_p99_ms: increase.commit.quantile(0.99).map(millis),
            disk_ms: increase.disk.mean().map(millis),
            lag,
        });
        while self.samples.front().is_some_and(|oldest| at_ms - oldest.at_ms >= RETENTION_MS) {
            self.samples.pop_front();
        }
    }
}

/// Three decimals keep the report short.
fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(history: &mut History, at_ms: u64, committed: Option<u64>) {
        let increase = &Readings::default();
        history.record(
            at_ms,
            &Measurement {
                committed,
                has_leader: true,
                lag: None,
                leader_commit_us: None,
                increase,
            },
        );
    }

    #[test]
    fn rates_use_the_real_interval_and_skip_jumps() {
        let mut history = History::default();
        let points = [(0, Some(10)), (2000, Some(110)), (3000, None), (4000, Some(9000))];
        for (at_ms, committed) in points.into_iter().chain([(5000, Some(9007)), (6000, Some(1))]) {
            record(&mut history, at_ms, committed);
        }
        let commits: Vec<_> = history.samples.iter().map(|sample| sample.commits).collect();
        assert_eq!(commits, [Some(50.0), None, None, Some(7.0), None]);
    }

    #[test]
    fn only_five_minutes_are_kept() {
        let mut history = History::default();
        (0..=1000).for_each(|second| record(&mut history, second * 1000, Some(second)));
        assert_eq!((history.samples.len(), history.samples[0].at_ms), (300, 701_000));
    }
}
