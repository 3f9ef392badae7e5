//! The model checker detects mutants of elections, replication and reads.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::{Mutex, PoisonError};

use skiff_sim::{
    explore::{Bounds, explore, replay},
    mutants::{Mutant, planted},
};

/// A mutant is active in the whole process, so these tests run one at a time.
static MUTANT_LOCK: Mutex<()> = Mutex::new(());

/// Asserts that, with the mutant, the named smoke search violates `rule`, and that the same path
/// passes without the mutant.
#[track_caller]
fn assert_violates(mutant: Mutant, search: &str, rule: &str) {
    let _guard = MUTANT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let bounds = Bounds::smoke().into_iter().find(|bounds| bounds.name == search).unwrap();
    let report = planted(mutant, || explore(&bounds, 1, &mut |_| true));
    let violation = report.violation.unwrap_or_else(|| panic!("{mutant:?} is not found"));
    assert!(violation.rule.contains(rule), "{mutant:?}: {violation:#?}");
    assert_eq!(replay(&bounds, &violation.path).1, None, "{mutant:?}: {violation:#?}");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn explorer_detects_election_bugs() {
    assert_violates(Mutant::VotesTwice, "elections", "a node votes at most once per term");
    assert_violates(Mutant::VotesForShorterLog, "elections", "a leader has every committed entry");
    assert_violates(
        Mutant::VoteReplyUngated,
        "elections",
        "a vote is durable before it is granted",
    );
    assert_violates(
        Mutant::TermUngated,
        "elections",
        "a term is durable before a message is sent in it",
    );
    assert_violates(
        Mutant::PromisesOutliveTheTerm,
        "elections",
        "a vote is durable before it is granted",
    );
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn explorer_detects_acknowledgement_bugs() {
    assert_violates(Mutant::AcksWholeLog, "reads", "committed entries are durable on a majority");
    assert_violates(Mutant::AcksUnverified, "reads", "committed entries are durable on a majority");
    assert_violates(
        Mutant::AcksUndurable,
        "elections",
        "entries are durable before they are acknowledged",
    );
    assert_violates(
        Mutant::ConflictIgnored,
        "elections",
        "committed entries are durable on a majority",
    );
    assert_violates(
        Mutant::TruncatesOnOverlap,
        "late messages",
        "a follower's matched prefix is within its log",
    );
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn explorer_detects_commit_bugs() {
    assert_violates(
        Mutant::CommitsUnverified,
        "reads",
        "committed entries are the same on all nodes",
    );
    assert_violates(
        Mutant::LeaderCountsUndurable,
        "elections",
        "committed entries are durable on a majority",
    );
    assert_violates(
        Mutant::CommitsOldTerms,
        "elections",
        "a leader advances its commit index only to an entry of its own term",
    );
    assert_violates(Mutant::CutStaysDurable, "elections", "durable entries were sent to the store");
    assert_violates(Mutant::PersistedAba, "elections", "durable entries were sent to the store");
    assert_violates(Mutant::AppliesUndurable, "elections", "only durable entries are applied");
}

#[test]
#[cfg_attr(not(feature = "overlay"), ignore = "run `cargo run -p skiff-mutants -- test`")]
fn explorer_detects_read_bugs() {
    let rule = "a read sees every entry committed before it was requested";
    assert_violates(Mutant::ReadsWithoutRound, "reads", rule);
    assert_violates(Mutant::ReadJoinsOldRound, "reads", rule);
    assert_violates(Mutant::AnyAnswerProves, "reads", rule);
    assert_violates(Mutant::ReadsBeforeNoop, "reads", rule);
}
