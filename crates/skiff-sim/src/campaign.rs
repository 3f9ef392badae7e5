//! Runs many seeds in parallel. Each run is single-threaded and determined by its seed alone.

use serde::Serialize;

use crate::{
    coverage::Coverage,
    failure::Failure,
    parallel,
    plan::{Limits, Mode, SimPlan},
    random::mix,
    reached::Reached,
    report::Report,
    workload::Workload,
    world::World,
};

/// Every seed divisible by this is run twice to check determinism.
const RERUN_INTERVAL: u64 = 100;
/// With `canary` set, about one in this many seeds is a canary, which must fail.
const CANARY_IN: u64 = 100;

/// A range of seeds to run, and the settings for their plans.
#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    /// The first seed.
    pub first: u64,
    /// The number of seeds; `None` runs until the caller stops the campaign.
    pub count: Option<u64>,
    /// The fault mode; `None` mixes 70% crash, 20% recoverable and 10% unlimited.
    pub mode: Option<Mode>,
    /// The cluster size; `None` samples it for each seed.
    pub nodes: Option<usize>,
    /// The duration of the fault phase of each run, in nanoseconds.
    pub nanos: u64,
    /// Tests the checkers: in one seed in a hundred, disks report writes as durable without
    /// performing them. Those seeds must fail.
    pub canary: bool,
}

/// A seed that failed.
#[derive(Clone, Debug, Serialize)]
pub struct Failed {
    /// The seed.
    pub seed: u64,
    /// The seed's fault mode.
    pub mode: Mode,
    /// The failure that a checker reported.
    pub failure: Failure,
    /// Whether the seed was a canary, and so was expected to fail.
    pub canary: bool,
}

/// The accumulated results of a campaign.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Totals {
    /// The number of seeds run.
    pub seeds: u64,
    /// The number of canary seeds, which are expected to fail.
    pub canaries: u64,
    /// The number of simulated events.
    pub events: u64,
    /// The total simulated time, in nanoseconds.
    pub simulated: u64,
    /// The seeds that failed.
    pub failed: Vec<Failed>,
    /// How often each notable state was reached.
    pub reached: Reached,
}

impl Campaign {
    /// Generates the plan for `seed`.
    #[must_use]
    pub fn sim_plan(&self, seed: u64) -> SimPlan {
        let canary = self.canary && mix(seed ^ 1).is_multiple_of(CANARY_IN);
        let mode = match (self.mode, mix(seed) % 10) {
            // Modes that corrupt disks relax some checks, so they could miss a canary.
            _ if canary => Mode::Crash,
            (Some(mode), _) => mode,
            (None, 0..7) => Mode::Crash,
            (None, 7..9) => Mode::Recoverable,
            (None, _) => Mode::Unlimited,
        };
        let mut plan =
            SimPlan::of_seed(seed, Limits { mode, nodes: self.nodes, nanos: self.nanos });
        plan.canary = canary;
        plan
    }

    /// Runs the seeds on `threads` threads. `proceed` receives the totals after each seed and stops
    /// the campaign by returning `false`.
    pub fn run<W: Workload + Sync>(
        &self,
        workload: &W,
        threads: usize,
        proceed: impl Fn(&Totals) -> bool + Sync,
    ) -> Totals {
        self.run_with_coverage(workload, threads, proceed).0
    }

    /// Like [`run`](Self::run), and also returns how many runs had relaxed checks.
    pub fn run_with_coverage<W: Workload + Sync>(
        &self,
        workload: &W,
        threads: usize,
        proceed: impl Fn(&Totals) -> bool + Sync,
    ) -> (Totals, Coverage) {
        let mut totals = Totals::default();
        let mut coverage = Coverage::default();
        let run = |number| {
            let plan = self.sim_plan(self.first + number);
            (run_and_recheck(&plan, workload), plan)
        };
        let numbers = 0..self.count.unwrap_or(u64::MAX);
        parallel::for_each(threads, numbers, run, |((report, covered), plan)| {
            coverage.add(&covered);
            totals.add(&plan, report);
            proceed(&totals)
        });
        totals.failed.sort_by_key(|failed| failed.seed);
        (totals, coverage)
    }
}

/// Runs a plan. Reruns a sample of the passing seeds to check that they are deterministic.
fn run_and_recheck<W: Workload>(plan: &SimPlan, workload: &W) -> (Report, Coverage) {
    let (mut report, coverage) = World::new(plan, workload, None).run();
    if plan.seed.is_multiple_of(RERUN_INTERVAL) && report.failure.is_none() {
        let again = plan.run(workload);
        if again.hash != report.hash || again.reached != report.reached {
            let text = format!(
                "two runs of the same seed differ: hashes {} and {}",
                report.hash, again.hash
            );
            let judge = "determinism".to_owned();
            let at = report.simulated;
            report.failure = Some(Failure { judge, text, at });
        }
    }
    (report, coverage)
}

impl Totals {
    fn add(&mut self, plan: &SimPlan, report: Report) {
        self.seeds += 1;
        self.canaries += u64::from(plan.canary);
        self.events += report.events;
        self.simulated += report.simulated;
        self.reached.add(&report.reached);
        if let Some(failure) = report.failure {
            let seed = plan.seed;
            let mode = plan.mode;
            let canary = plan.canary;
            self.failed.push(Failed { seed, mode, failure, canary });
        }
    }

    /// Returns the failures of non-canary seeds, and the number of canaries that went undetected.
    #[must_use]
    pub fn unexpected(&self) -> (Vec<&Failed>, u64) {
        let seen = self.failed.iter().filter(|failed| failed.canary).count() as u64;
        (self.failed.iter().filter(|failed| !failed.canary).collect(), self.canaries - seen)
    }
}
