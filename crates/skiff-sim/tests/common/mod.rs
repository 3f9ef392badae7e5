//! A fault-free plan to which tests add faults, and a runner for it.

#![allow(dead_code, reason = "each test uses a part of it")]

use skiff_sim::{
    Limits, Mode, Plan, Reached, Registers,
    plan::{Knobs, MS, PermanentFault, PlannedCall, SECOND},
    run,
};

/// A plan without faults, with one request every 20 ms for ten seconds.
pub(crate) fn fault_free(seed: u64, nodes: usize) -> Plan {
    let limits = Limits { mode: Mode::Crash, nodes: Some(nodes), nanos: 10 * SECOND };
    let call = |number: u64| {
        let read = number % 4 == 3;
        PlannedCall { at: number * 20 * MS, seed: seed << 20 | number, read, patience: 2 * SECOND }
    };
    Plan {
        knobs: Knobs { forward: true, ..Knobs::plain(nodes) },
        faults: Vec::new(),
        sessions: Vec::new(),
        calls: (0..500).map(call).collect(),
        ailment: PermanentFault::None,
        ..Plan::of_seed(seed, limits)
    }
}

/// Runs `plan` on `seeds` seeds, or an eighth of them in debug builds, and panics on a failure.
/// Returns the number of runs and their summed counters.
pub(crate) fn run_seeds(seeds: u64, plan: impl Fn(u64) -> Plan) -> (u64, Reached) {
    let program = std::env::current_exe().expect("the test has a path");
    let is_release = program.ancestors().nth(2).is_some_and(|profile| profile.ends_with("release"));
    let seeds = if is_release { seeds } else { seeds.div_ceil(8) };
    let mut reached = Reached::default();
    for seed in 0..seeds {
        let report = run(&plan(seed), &Registers);
        if let Some(failure) = report.failure {
            panic!("seed {seed}: {failure}");
        }
        reached.add(&report.reached);
    }
    (seeds, reached)
}
