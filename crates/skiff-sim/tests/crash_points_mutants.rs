//! Crash-point testing detects the mutants that break durability.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::{Mutex, PoisonError};

use skiff_sim::{
    crash_points::{CrashPoints, replay},
    mutants::{Hunt, Mutant, named, planted},
};

/// Every crash point, with a few outcomes of the unsynced operations at each.
const SAMPLE: CrashPoints = CrashPoints { every: 1, choices_max: 5, downs_max: 1 };

/// A mutant is active in the whole process, so these tests run one at a time.
static MUTANT_LOCK: Mutex<()> = Mutex::new(());

/// Asserts that, with the mutant, the script passes without a power cut and fails with one.
#[track_caller]
fn assert_detected(mutant: Mutant, script: &str) {
    let _guard = MUTANT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let report =
        planted(mutant, || SAMPLE.run_one(script, 1, |progress| progress.failed == 0)).unwrap();
    let first = report.failures.first().unwrap_or_else(|| panic!("{mutant:?} was not detected"));
    let case = first.case.as_ref().unwrap_or_else(|| panic!("{mutant:?}: {first:?}"));
    // The case can be replayed from its name, and passes without the mutant.
    let case = case.to_string().parse().unwrap();
    let replayed = planted(mutant, || replay(&case, &mut |_| {}));
    assert_eq!(replayed, Ok(Some(first.failure.clone())), "{mutant:?} at {case}");
    assert_eq!(replay(&case, &mut |_| {}), Ok(None), "{mutant:?} at {case}");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_missing_log_syncs() {
    assert_detected(Mutant::BatchNotSynced, "roll");
    assert_detected(Mutant::SegmentNameNotSynced, "roll");
    assert_detected(Mutant::ReplacedNotSynced, "roll");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_log_recovery_bugs() {
    assert_detected(Mutant::ReplacedInPlace, "recycle");
    assert_detected(Mutant::BareVoteForgotten, "roll");
    assert_detected(Mutant::BootNotCounted, "alone");
    assert_detected(Mutant::TornIsDamaged, "alone");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_a_vote_sent_before_it_is_durable() {
    assert_detected(Mutant::VoteReplyUngated, "rivals");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_a_message_sent_before_its_term_is_durable() {
    assert_detected(Mutant::TermUngated, "form");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_a_leader_counting_unsynced_entries() {
    assert_detected(Mutant::LeaderCountsUndurable, "slow");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn crash_points_detect_writes_to_acknowledged_pages() {
    assert_detected(Mutant::BatchesSharePages, "alone");
    assert_detected(Mutant::TailRewrittenWithoutCopy, "recycle");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn the_search_has_the_same_result_on_any_number_of_threads() {
    let _guard = MUTANT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    for name in ["tail-rewritten-without-copy", "votes-for-shorter-log"] {
        let search = |threads| Hunt { seeds_max: 100, threads }.run(named(name).unwrap(), || true);
        let sequential = search(1);
        assert!(sequential.seen.is_some(), "{name}");
        assert_eq!(search(8), sequential);
    }
}
