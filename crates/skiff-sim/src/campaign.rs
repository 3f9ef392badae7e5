//! Runs many seeds in parallel. Each run is single-threaded and determined by its seed alone.

use crate::{
    failure::Failure,
    parallel,
    plan::{Limits, Mode, SimPlan},
    random::mix,
    report::Report,
    totals::{Failed, Totals},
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
        let mut totals = Totals::default();
        let run = |number| run_and_recheck(&self.sim_plan(self.first + number), workload);
        let numbers = 0..self.count.unwrap_or(u64::MAX);
        parallel::for_each(threads, numbers, run, |of_seed| {
            totals.add(of_seed);
            proceed(&totals)
        });
        totals.failed.sort_by_key(|failed| failed.seed);
        totals
    }
}

/// Runs a plan, and returns the totals of that one seed. Reruns a sample of the passing seeds to
/// check that they are deterministic.
fn run_and_recheck<W: Workload>(plan: &SimPlan, workload: &W) -> Totals {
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
    let Report { failure, events, simulated, reached, .. } = report;
    let SimPlan { seed, mode, canary, .. } = *plan;
    let failed = Vec::from_iter(failure.map(|failure| Failed { seed, mode, failure, canary }));
    Totals { seeds: 1, canaries: u64::from(canary), events, simulated, failed, reached, ..coverage }
}
