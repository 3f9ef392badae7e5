//! Benchmark results.

use std::time::Duration;

use comfy_table::Table;
use hdrhistogram::Histogram;
use serde::Serialize;

use crate::{error::Failure, local_cluster::NODES, output};

/// The result for one client count. The field names are a stable JSON interface.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Row {
    pub(crate) mode: &'static str,
    pub(crate) nodes: usize,
    pub(crate) clients: u32,
    pub(crate) ops_per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    /// Context switches per command, over all threads of the participating processes.
    pub(crate) switches_per_command: f64,
    /// Lower bound on the latency of one command on this machine.
    pub(crate) floor_us: f64,
    /// Median latency divided by `floor_us`.
    pub(crate) ratio_to_floor: f64,
}

/// Receives each row as soon as it is measured.
pub(super) type Report<'a> = &'a mut dyn FnMut(Row) -> Result<(), Failure>;

/// The raw result of a closed-loop run.
pub(crate) struct Measurement {
    pub(crate) commands: u64,
    pub(crate) elapsed: Duration,
    pub(crate) switches: u64,
    /// In nanoseconds.
    pub(crate) latency: Histogram<u64>,
}

impl Row {
    #[expect(clippy::cast_precision_loss, reason = "the values are far below 2^53")]
    pub(crate) fn new(
        mode: &'static str,
        clients: u32,
        floor: Duration,
        measurement: &Measurement,
    ) -> Self {
        let micros = |quantile| measurement.latency.value_at_quantile(quantile) as f64 / 1e3;
        let commands = measurement.commands.max(1) as f64;
        let floor_us = floor.as_secs_f64() * 1e6;
        Self {
            mode,
            nodes: NODES,
            clients,
            ops_per_second: (measurement.commands as f64 / measurement.elapsed.as_secs_f64())
                .round(),
            p50_us: hundredths(micros(0.5)),
            p99_us: hundredths(micros(0.99)),
            p999_us: hundredths(micros(0.999)),
            switches_per_command: (measurement.switches as f64 / commands * 1e3).round() / 1e3,
            floor_us: hundredths(floor_us),
            ratio_to_floor: hundredths(micros(0.5) / floor_us),
        }
    }

    fn cells(&self) -> [String; 10] {
        [
            self.mode.to_owned(),
            self.nodes.to_string(),
            self.clients.to_string(),
            self.ops_per_second.to_string(),
            self.p50_us.to_string(),
            self.p99_us.to_string(),
            self.p999_us.to_string(),
            self.switches_per_command.to_string(),
            self.floor_us.to_string(),
            self.ratio_to_floor.to_string(),
        ]
    }
}

fn hundredths(value: f64) -> f64 {
    (value * 1e2).round() / 1e2
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let header = [
        "MODE",
        "NODES",
        "CLIENTS",
        "OPS/S",
        "P50 US",
        "P99 US",
        "P99.9 US",
        "SWITCHES/CMD",
        "FLOOR US",
        "RATIO",
    ];
    output::table(header, 1..10, rows.iter().map(Row::cells))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_row_serializes_with_the_expected_json_fields() {
        let mut latency = Histogram::new(3).unwrap();
        for nanos in [1_000, 2_000, 3_000] {
            latency.record(nanos).unwrap();
        }
        let measurement =
            Measurement { commands: 3, elapsed: Duration::from_millis(1), switches: 6, latency };
        let row = Row::new("memory", 4, Duration::from_micros(1), &measurement);
        let json = serde_json::to_value(&row).unwrap();
        let names: Vec<&str> = json.as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!(names.len(), 10);
        assert_eq!(json["ops_per_second"], 3000.0);
        assert_eq!(json["switches_per_command"], 2.0);
        assert_eq!(json["p50_us"], 2.0);
        assert_eq!(json["ratio_to_floor"], 2.0);
        assert!(table(&[row]).to_string().contains("3000"));
    }
}
