//! Command-line options.

use std::{path::PathBuf, time::Duration};

use clap::{Parser, ValueEnum, value_parser};

use crate::suites::workloads::Scenario;

/// Benchmarks Skiff against openraft, raft-rs and etcd, and prints Markdown tables.
#[derive(Debug, Parser)]
pub(crate) struct Args {
    /// Comma-separated suites to run. Default: all but workloads, large-store and large-snapshots
    #[arg(long, value_enum, value_delimiter = ',')]
    suite: Vec<Suite>,
    /// Trials per figure. Default: 3; 1 for scaling, etcd-memory, workloads, memory-reuse and
    /// large-store; 5 for etcd-cpu, log-append and log-reopen; 20 for log-writes
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Length of a trial, after a warm-up of a fifth of it. Default: 1; 2 for durable, etcd-api
    /// and etcd-cpu; 8 for large-values; 10 for large-store, large-snapshots and group-messages;
    /// 3 for groups; 20 for group-timers
    #[arg(long, value_parser = parse_seconds)]
    seconds: Option<Duration>,
    /// Comma-separated numbers of callers. Default: 1,64,256,1024; 1,64 for shapes; 64 for scaling;
    /// 1,64,256 for etcd-api
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u64).range(1..=4096))]
    callers: Vec<u64>,
    /// Comma-separated numbers of groups. Default: 1,48,1000 for groups; 1000 for group-messages
    /// and group-timers; 1000,10000 for hosts
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u32).range(1..=65_536))]
    groups: Vec<u32>,
    /// Comma-separated multiples of the sizes in workloads
    #[arg(long, value_delimiter = ',', default_value = "1,10", value_parser = value_parser!(u64).range(1..=100))]
    pub(crate) scales: Vec<u64>,
    /// Comma-separated scenarios of workloads. Default: all
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) scenarios: Vec<Scenario>,
    /// Run every suite briefly to check that it works. The figures mean nothing
    #[arg(long)]
    pub(crate) smoke: bool,
    /// Measure a wider list of peer settings in every round, and print each
    #[arg(long)]
    pub(crate) tune: bool,
    /// In log-reopen, add a log of 1,000,000 single-entry batches, which takes minutes to write
    #[arg(long)]
    pub(crate) long: bool,
    /// Directory for the SVG charts
    #[arg(long, value_name = "DIR")]
    pub(crate) charts: Option<PathBuf>,
    /// The skiff binary. Default: build it in the repository root
    #[arg(long, value_name = "PATH")]
    pub(crate) skiff: Option<PathBuf>,
    /// Another version of the skiff binary, which etcd-cpu, workloads and memory-reuse measure too
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// The group-host binary. Default: build it
    #[arg(long, value_name = "PATH")]
    pub(crate) host: Option<PathBuf>,
    /// A group-host binary with another version of Skiff, which groups, group-messages and
    /// group-timers measure too
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline_host: Option<PathBuf>,
    /// The etcd binary. Default: unpack Debian's package next to this program
    #[arg(long, value_name = "PATH")]
    pub(crate) etcd: Option<PathBuf>,
    /// A conda environment with rabbitmq-server, which includes ra. Default: do not run ra
    #[arg(long, value_name = "DIR")]
    pub(crate) ra: Option<PathBuf>,
    /// Directory for servers and logs; must be on a disk. Default: next to this program
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Run one job, given as JSON, and print its result
    #[arg(long, hide = true)]
    pub(crate) child: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    Memory,
    Durable,
    Restart,
    Shapes,
    LargeValues,
    Scaling,
    EtcdApi,
    EtcdCpu,
    EtcdMemory,
    Workloads,
    MemoryReuse,
    LargeStore,
    LargeSnapshots,
    Groups,
    GroupMessages,
    GroupTimers,
    Hosts,
    LogAppend,
    LogWrites,
    LogReopen,
}

impl Args {
    pub(crate) fn suites(&self) -> Vec<Suite> {
        let is_large =
            |suite| matches!(suite, Suite::Workloads | Suite::LargeStore | Suite::LargeSnapshots);
        let all = Suite::value_variants().iter().filter(|one| self.smoke || !is_large(**one));
        if self.suite.is_empty() { all.copied().collect() } else { self.suite.clone() }
    }

    pub(crate) fn rounds(&self, default: u32) -> usize {
        self.rounds.unwrap_or(if self.smoke { 1 } else { default }) as usize
    }

    pub(crate) fn duration(&self, default_seconds: u64) -> Duration {
        let millis = if self.smoke { 150 } else { default_seconds * 1000 };
        self.seconds.unwrap_or(Duration::from_millis(millis))
    }

    pub(crate) fn groups(&self, default: &[u32]) -> Vec<u32> {
        match (self.groups.is_empty(), self.smoke) {
            (false, _) => self.groups.clone(),
            (true, true) => vec![50],
            (true, false) => default.to_vec(),
        }
    }

    pub(crate) fn callers(&self, default: &[u64]) -> Vec<u64> {
        match (self.callers.is_empty(), self.smoke) {
            (false, _) => self.callers.clone(),
            (true, true) => vec![64],
            (true, false) => default.to_vec(),
        }
    }
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number from 0.01 to 3600")
}
