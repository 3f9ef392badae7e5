//! The demo's final report.

use std::time::Duration;

use serde::Serialize;

use super::{ledger::Ledger, plan::Plan, verify::Findings};
use crate::{
    error::Failure,
    local_cluster::{LocalCluster, NODES},
    output,
};

const MAX_LISTED_KEYS: usize = 10;

/// The field names are a stable JSON interface.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    nodes: usize,
    clients: u16,
    file_system: String,
    seed: u64,
    commands: u64,
    acknowledged: u64,
    retries: u64,
    seconds: f64,
    commands_per_second: f64,
    latency_ms: Latency,
    kills: usize,
    failovers_ms: Vec<f64>,
    failover_median_ms: Option<f64>,
    nodes_agree: bool,
    lost: usize,
    lost_keys: Vec<String>,
    unknown_keys: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Latency {
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

impl Report {
    pub(crate) fn new(
        plan: &Plan,
        clients: u16,
        cluster: &LocalCluster,
        ledger: &Ledger,
        elapsed: Duration,
        failovers: &[Duration],
        findings: Findings,
    ) -> Self {
        let latency = |quantile| output::millis(ledger.latency(quantile));
        let seconds = elapsed.as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "the count is far below 2^53")]
        let commands_per_second = (ledger.count() as f64 / seconds).round();
        Self {
            nodes: NODES,
            clients,
            file_system: cluster.file_system().to_owned(),
            seed: plan.seed,
            commands: plan.commands,
            acknowledged: ledger.count(),
            retries: ledger.retries(),
            seconds: (seconds * 1e3).round() / 1e3,
            commands_per_second,
            latency_ms: Latency {
                p50: latency(0.5),
                p90: latency(0.9),
                p99: latency(0.99),
                p999: latency(0.999),
                max: latency(1.0),
            },
            kills: failovers.len(),
            failovers_ms: failovers.iter().copied().map(output::millis).collect(),
            failover_median_ms: median(failovers).map(output::millis),
            nodes_agree: findings.agree(),
            lost: findings.lost.len(),
            lost_keys: findings.lost,
            unknown_keys: findings.unknown,
        }
    }

    pub(crate) fn print(&self) {
        let latency = &self.latency_ms;
        output::line(format_args!(
            "\n{} commands acknowledged in {} s: {} per second, on {}",
            self.acknowledged, self.seconds, self.commands_per_second, self.file_system
        ));
        output::line(format_args!(
            "latency in ms: p50 {}, p90 {}, p99 {}, p99.9 {}, max {}",
            latency.p50, latency.p90, latency.p99, latency.p999, latency.max
        ));
        if let Some(median) = self.failover_median_ms {
            let all: Vec<String> = self.failovers_ms.iter().map(ToString::to_string).collect();
            output::line(format_args!(
                "failover (kill to next acknowledgement) in ms: {}; median {median}",
                all.join(", ")
            ));
        }
        output::line(format_args!("{} retries", self.retries));
        output::line(match self.nodes_agree {
            true => "all nodes have the same state",
            false => "the nodes have DIVERGED",
        });
        output::line(format_args!("lost {}", self.lost));
    }

    /// Fails if an acknowledged write is missing or the nodes have diverged.
    pub(crate) fn verdict(&self) -> Result<(), Failure> {
        let mut problems = Vec::new();
        if self.lost > 0 {
            let listed = &self.lost_keys[..self.lost_keys.len().min(MAX_LISTED_KEYS)];
            problems.push(format!(
                "{} acknowledged keys are lost: {}",
                self.lost,
                listed.join(", ")
            ));
        }
        if !self.unknown_keys.is_empty() {
            let listed = &self.unknown_keys[..self.unknown_keys.len().min(MAX_LISTED_KEYS)];
            problems.push(format!("found keys that were never written: {}", listed.join(", ")));
        }
        if !self.nodes_agree {
            problems.push("the nodes have diverged".to_owned());
        }
        if self.acknowledged != self.commands {
            problems.push(format!(
                "only {} of {} commands were acknowledged",
                self.acknowledged, self.commands
            ));
        }
        if problems.is_empty() { Ok(()) } else { Err(Failure::corrupt(problems.join("; "))) }
    }
}

fn median(durations: &[Duration]) -> Option<Duration> {
    let mut sorted = durations.to_vec();
    sorted.sort();
    let middle = sorted.len().checked_sub(1)? / 2;
    sorted.get(middle).copied()
}
