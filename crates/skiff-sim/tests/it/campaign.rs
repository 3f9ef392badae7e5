//! Canary runs, whose disks ignore syncs, fail, and other runs pass. Runs are reproducible, and a
//! failing plan can be shrunk.

use std::fs;

use skiff_sim::{Campaign, Limits, Mode, Registers, SimPlan};

const SECOND: u64 = 1_000_000_000;

fn campaign(canary: bool) -> Campaign {
    Campaign { first: 0, count: Some(200), mode: None, nodes: None, nanos: 2 * SECOND, canary }
}

#[test]
#[ignore = "long simulation: .ci/run runs it"]
fn only_the_canary_seeds_fail() {
    let totals = campaign(true).run(&Registers, 2, |_| true);
    let (unexpected, missed) = totals.unexpected();
    assert!(unexpected.is_empty(), "{unexpected:?}");
    assert_eq!(missed, 0, "{:?}", totals.failed);
    assert!(totals.canaries > 0);
}

#[test]
#[ignore = "long simulation: .ci/run runs it"]
fn without_a_canary_nothing_fails() {
    let totals = campaign(false).run(&Registers, 2, |_| true);
    assert!(totals.failed.is_empty(), "{:?}", totals.failed);
    assert_eq!((totals.seeds, totals.canaries), (200, 0));
}

fn canary_plan() -> SimPlan {
    let limits = Limits { mode: Mode::Crash, nodes: Some(5), nanos: 4 * SECOND };
    let mut plan = SimPlan::of_seed(7, limits);
    plan.canary = true;
    plan
}

#[test]
fn shrunk_plan_is_small_and_still_fails() {
    let plan = canary_plan();
    let failure = plan.run(&Registers).failure.unwrap();
    let shrunk = plan.shrink(&Registers, |_| true).unwrap();
    assert_eq!(shrunk.failure.judge, failure.judge);
    assert!(shrunk.plan.actions.is_empty(), "{:?}", shrunk.plan.actions);
    assert!(shrunk.plan.calls.len() <= 1 && shrunk.plan.nodes <= 3, "{:?}", shrunk.plan);
    assert_eq!(shrunk.plan.run(&Registers).failure, Some(shrunk.failure));
}

#[test]
fn plan_round_trips_through_json() {
    let plan = canary_plan();
    let saved = serde_json::to_string(&plan).unwrap();
    let parsed = SimPlan::from_json(&saved).unwrap();
    assert_eq!(parsed, plan);
    assert_eq!(parsed.run(&Registers).hash, plan.run(&Registers).hash);
}

/// A seed has the same hash in every build profile and on every platform. An unintended change
/// means changed behaviour or nondeterminism.
#[test]
fn seeds_produce_the_golden_run_hashes() {
    let hashes: Vec<String> = (0..6)
        .map(|seed| {
            let limits = Limits { mode: Mode::Crash, nodes: None, nanos: 2 * SECOND };
            format!("{:016x}", SimPlan::of_seed(seed, limits).run(&Registers).hash)
        })
        .collect();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/skiff-sim/tests/hashes.txt");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(file, hashes.join("\n") + "\n").unwrap();
    }
    let saved = fs::read_to_string(file).unwrap();
    assert_eq!(hashes, saved.lines().collect::<Vec<_>>(), "if intended, set UPDATE_GOLDENFILES=1");
}
