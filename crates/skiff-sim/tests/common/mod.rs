//! A fault-free plan to which tests add faults, and a runner for it.

#![allow(dead_code, reason = "each test uses a part of it")]

use skiff_sim::{
    Reached, Registers, SimPlan,
    plan::{ClientCall, Fault, MS, Request, SECOND},
};

/// A plan without faults, with one request every 20 ms for ten seconds.
pub(crate) fn fault_free(seed: u64, nodes: usize) -> SimPlan {
    let call = |number: u64| {
        let request = if number % 4 == 3 { Request::Read } else { Request::Command };
        ClientCall::new(number * 20 * MS, seed << 20 | number, request, 2 * SECOND)
    };
    let mut plan = SimPlan::new(seed, nodes, 10 * SECOND);
    plan.knobs.forward = true;
    plan.calls = (0..500).map(call).collect();
    plan
}

/// The plan of [`fault_free`] with `faults`, each of which has its start time.
pub(crate) fn with_faults(
    seed: u64,
    nodes: usize,
    faults: impl IntoIterator<Item = (u64, Fault)>,
) -> SimPlan {
    let mut plan = fault_free(seed, nodes);
    for (at, fault) in faults {
        plan.add(at, fault);
    }
    plan
}

/// Runs `plan` on `seeds` seeds, or an eighth of them in debug builds, and panics on a failure.
/// Returns the number of runs and their summed counters.
pub(crate) fn run_seeds(seeds: u64, plan: impl Fn(u64) -> SimPlan) -> (u64, Reached) {
    let program = std::env::current_exe().expect("the test has a path");
    let is_release = program.ancestors().nth(2).is_some_and(|profile| profile.ends_with("release"));
    let seeds = if is_release { seeds } else { seeds.div_ceil(8) };
    let mut reached = Reached::default();
    for seed in 0..seeds {
        let report = plan(seed).run(&Registers);
        if let Some(failure) = report.failure {
            panic!("seed {seed}: {failure}");
        }
        reached.add(&report.reached);
    }
    (seeds, reached)
}
