//! The cumulative metrics behind the charts, read from Prometheus text.

use std::collections::BTreeMap;

/// Counts since a node started or, after [`since`](Self::since), within an interval.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Readings {
    pub(super) requests: f64,
    pub(super) commit: Histogram,
    pub(super) disk: Histogram,
}

impl Readings {
    /// Adds up all series of each metric, and ignores any other line.
    pub(crate) fn parse(text: &str) -> Self {
        let mut readings = Self::default();
        for line in text.lines() {
            let Some((name, rest)) = line.split_once('{') else { continue };
            // The node's name is a label and can contain anything, so the rest is read backwards.
            let Some((labels, value)) = rest.rsplit_once("} ") else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            if name == "skiff_calls_total" {
                readings.requests += value;
            } else if let Some(part) = name.strip_prefix("skiff_replication_seconds_") {
                readings.commit.read(part, labels, value);
            } else if let Some(part) = name.strip_prefix("skiff_write_seconds_") {
                readings.disk.read(part, labels, value);
            }
        }
        readings
    }

    /// The increase over earlier readings of the same node.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let mut increase = self.clone();
        // Counters fall only at a restart. They then count from zero, so the new readings are the
        // increase.
        let has_restarted =
            self.requests < earlier.requests || self.disk.count < earlier.disk.count;
        if !has_restarted {
            increase.combine(earlier, -1.0);
        }
        increase
    }

    /// Adds the readings of another node.
    pub(crate) fn add(&mut self, other: &Self) {
        self.combine(other, 1.0);
    }

    fn combine(&mut self, other: &Self, sign: f64) {
        self.requests += sign * other.requests;
        self.commit.combine(&other.commit, sign);
        self.disk.combine(&other.disk, sign);
    }
}

/// A distribution of durations in seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Histogram {
    sum: f64,
    count: f64,
    /// Cumulative counts by the bits of the upper bound, which sort like the positive number.
    buckets: BTreeMap<u64, f64>,
}

impl Histogram {
    pub(super) fn mean(&self) -> Option<f64> {
        (self.count > 0.0).then(|| self.sum / self.count)
    }

    /// Interpolates within a bucket, like Prometheus. The result is capped at the sum, which no
    /// single duration exceeds; beyond the last bound it is at least the mean.
    pub(super) fn quantile(&self, quantile: f64) -> Option<f64> {
        let mean = self.mean()?;
        let rank = quantile * self.count;
        let mut lower = 0.0;
        let mut below = 0.0;
        for (bound, &count) in &self.buckets {
            let upper = f64::from_bits(*bound);
            if count >= rank && upper.is_finite() {
                let estimate = lower + (upper - lower) * (rank - below) / (count - below);
                return Some(estimate.min(self.sum));
            }
            if upper.is_finite() {
                lower = upper;
                below = count;
            }
        }
        Some(mean.max(lower))
    }

    fn read(&mut self, part: &str, labels: &str, value: f64) {
        match part {
            "sum" => self.sum += value,
            "count" => self.count += value,
            "bucket" => {
                let bound = labels.rsplit_once("le=\"").map(|(_, rest)| rest.trim_end_matches('"'));
                if let Some(bound) = bound.and_then(|bound| bound.parse::<f64>().ok()) {
                    *self.buckets.entry(bound.to_bits()).or_default() += value;
                }
            }
            _ => {}
        }
    }

    fn combine(&mut self, other: &Self, sign: f64) {
        self.sum += sign * other.sum;
        self.count += sign * other.count;
        for (bound, count) in &other.buckets {
            *self.buckets.entry(*bound).or_default() += sign * count;
        }
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    /// The readings of a node with an awkward name after these log writes.
    fn after(writes: &[f64]) -> Readings {
        let builder = PrometheusBuilder::new().set_buckets(&[0.001, 0.01, 0.1]).unwrap();
        let recorder = builder.build_recorder();
        metrics::with_local_recorder(&recorder, || {
            let name = "a\"} 9\nskiff_calls_total{le=\"7\"} 1000\\";
            let histogram = metrics::histogram!("skiff_write_seconds", "node" => name);
            writes.iter().for_each(|seconds| histogram.record(*seconds));
            for from in ["here", "there"] {
                metrics::counter!("skiff_calls_total", "node" => name, "from" => from)
                    .increment(writes.len() as u64);
            }
        });
        Readings::parse(&recorder.handle().render())
    }

    fn assert_near(value: Option<f64>, expected: f64) {
        assert!((value.unwrap() - expected).abs() < 1e-9, "{value:?} is not {expected}");
    }

    #[test]
    fn an_interval_counts_only_its_own_writes() {
        let interval = after(&[0.09, 0.004, 0.008]).since(&after(&[0.09]));
        assert_eq!(interval.requests, 4.0);
        assert_near(interval.disk.mean(), 0.006);
        assert_near(interval.disk.quantile(0.5), 0.0055);
        assert_eq!((interval.commit.mean(), interval.commit.quantile(0.99)), (None, None));
    }

    #[test]
    fn a_restart_counts_from_zero() {
        assert_eq!(after(&[0.004]).since(&after(&[0.09, 0.09])), after(&[0.004]));
    }

    #[test]
    fn the_quantile_of_one_write_is_its_duration() {
        assert_near(after(&[0.02]).disk.quantile(0.99), 0.02);
        assert_near(after(&[7.0]).disk.quantile(0.99), 7.0);
    }
}
