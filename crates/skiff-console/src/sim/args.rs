//! Options of `skiff sim`.

use std::{path::PathBuf, thread, time::Duration};

use clap::{Args, ValueEnum};
use skiff_sim::Part;

use crate::duration;

/// Simulate clusters with injected faults, checking invariants at every step
#[derive(Args, Debug)]
#[command(after_help = "\
A seed determines the cluster, its settings, the faults and the client requests. Each failure prints
the command that reproduces it. Exit code 5 if any run fails.

Example:
  skiff sim --seeds 2000 --nodes 5 --span 30s
  skiff sim --minutes 30 --mode crash --save failures --shrink
  skiff sim --seed 17 --trace
  skiff sim --plan failures/seed-17.json --trace")]
pub struct Sim {
    /// Number of seeds to run
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    pub(crate) seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    pub(crate) first: u64,
    /// Run seeds for this many minutes instead of a fixed number
    #[arg(long, conflicts_with_all = ["seeds", "seed"], value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    pub(crate) minutes: Option<u64>,
    /// Run a single seed
    #[arg(long, conflicts_with_all = ["seeds", "first"], value_name = "NUMBER")]
    pub(crate) seed: Option<u64>,
    /// Run a saved plan instead of a seed
    #[arg(long, conflicts_with_all = ["seeds", "first", "seed", "minutes"], value_name = "FILE")]
    pub(crate) plan: Option<PathBuf>,
    /// Fault model
    #[arg(long, default_value = "mix", value_enum, value_name = "MODE")]
    pub(crate) mode: ModeArg,
    /// Nodes per cluster. Default: one to seven, depending on the seed
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "COUNT")]
    pub(crate) nodes: Option<u8>,
    /// Simulated time during which faults are injected in each seed
    #[arg(long, default_value = "10s", value_parser = duration::parse, value_name = "DURATION")]
    pub(crate) span: Duration,
    /// Number of threads. Default: one per core
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), value_name = "COUNT")]
    pub(crate) jobs: Option<u16>,
    /// Print a trace of the seed or plan
    #[arg(long)]
    pub(crate) trace: bool,
    /// Minimise each failure and save it as a plan
    #[arg(long)]
    pub(crate) shrink: bool,
    /// Directory for the plans of the first ten failed seeds, named after the seed
    #[arg(long, value_name = "DIR")]
    pub(crate) save: Option<PathBuf>,
    /// Test the checkers: one seed in a hundred fails by design and must be detected
    #[arg(long)]
    pub(crate) canary: bool,
    /// Also fail if any tracked state is never reached
    #[arg(long)]
    pub(crate) all_states: bool,
    /// Check that every mutant (a deliberate bug) is detected; needs `--features mutants`
    #[arg(long, group = "kind")]
    pub(crate) mutants: bool,
    /// Run only the mutants whose names contain this text
    #[arg(long, requires = "mutants", value_name = "NAME")]
    pub(crate) only: Option<String>,
    /// Inject a power failure at every output and disk operation of short scripts
    #[arg(long, group = "kind")]
    pub(crate) crash_points: bool,
    /// Replay one crash point with a trace, given the name that its failure printed
    #[arg(long, requires = "crash_points", value_name = "SCRIPT/NODE/PLACE/LEFT/TIME")]
    pub(crate) case: Option<String>,
    /// Explore every ordering of events in a three-node cluster, within bounds
    #[arg(long, group = "kind")]
    pub(crate) explore: bool,
    /// Run only a small subset of --mutants, --crash-points or --explore
    #[arg(long, requires = "kind")]
    pub(crate) smoke: bool,
    /// Run only the Kth of N fixed shares of --mutants, --crash-points or --explore
    #[arg(
        long,
        requires = "kind",
        conflicts_with = "case",
        default_value = "1/1",
        value_name = "K/N"
    )]
    pub(crate) part: Part,
    /// Print the result as a JSON object, on the last line
    #[arg(long)]
    pub(crate) json: bool,
}

impl Sim {
    pub(super) fn threads(&self) -> usize {
        let cores = || thread::available_parallelism().map_or(1, usize::from);
        self.jobs.map_or_else(cores, usize::from)
    }

    /// The campaign that these options describe.
    pub(super) fn campaign(&self) -> skiff_sim::Campaign {
        skiff_sim::Campaign {
            first: self.first,
            count: self.minutes.is_none().then_some(self.seeds),
            mode: self.mode.mode(),
            nodes: self.nodes.map(usize::from),
            nanos: u64::try_from(self.span.as_nanos()).unwrap_or(u64::MAX),
            canary: self.canary,
        }
    }

    /// The command line that replays a failed seed with a trace.
    pub(super) fn replay_command(&self, failed: &skiff_sim::Failed) -> String {
        let mut command = format!("skiff sim --seed {}", failed.seed);
        if self.mode != ModeArg::Mix {
            command += &format!(" --mode {:?}", failed.mode).to_lowercase();
        }
        if let Some(nodes) = self.nodes {
            command += &format!(" --nodes {nodes}");
        }
        command += &format!(" --span {}ms", self.span.as_millis());
        if self.canary {
            command += " --canary";
        }
        command + " --trace"
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ModeArg {
    /// No synced data is corrupted; the cluster must keep all data and make progress
    Crash,
    /// A minority of the disks is also corrupted
    Recoverable,
    /// Any number of disks is corrupted, wiped or rolled back
    Unlimited,
    /// 70% crash, 20% recoverable and 10% unlimited
    Mix,
}

impl ModeArg {
    pub(crate) const fn mode(self) -> Option<skiff_sim::Mode> {
        match self {
            Self::Crash => Some(skiff_sim::Mode::Crash),
            Self::Recoverable => Some(skiff_sim::Mode::Recoverable),
            Self::Unlimited => Some(skiff_sim::Mode::Unlimited),
            Self::Mix => None,
        }
    }
}
