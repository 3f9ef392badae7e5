//! A quiet cluster for scenarios to disturb.

#![allow(dead_code, reason = "each test uses a part of it")]

use skiff_sim::{
    Limits, Mode, Plan, Reached, Registers,
    plan::{Ailment, Knobs, MS, PlannedCall, SECOND},
    run,
};

/// A quiet cluster that is asked something every 20 ms, for ten seconds.
pub(crate) fn quiet(seed: u64, nodes: usize) -> Plan {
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
        ailment: Ailment::None,
        ..Plan::of_seed(seed, limits)
    }
}

/// Runs a scenario on so many seeds; an eighth of them where the code is slow, in debug builds. None
/// may fail. How many there were, and what all of them came across.
pub(crate) fn met(seeds: u64, plan: impl Fn(u64) -> Plan) -> (u64, Reached) {
    let program = std::env::current_exe().expect("the test has a path");
    let is_release = program.ancestors().nth(2).is_some_and(|profile| profile.ends_with("release"));
    let seeds = if is_release { seeds } else { seeds.div_ceil(8) };
    let mut met = Reached::default();
    for seed in 0..seeds {
        let report = run(&plan(seed), &Registers);
        if let Some(failure) = report.failure {
            panic!("seed {seed}: {failure}");
        }
        met.add(&report.reached);
    }
    (seeds, met)
}
