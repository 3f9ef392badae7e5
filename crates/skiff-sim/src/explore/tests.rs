//! Tests the search's key assumption: states with equal fingerprints have equal successors.

use std::collections::{BTreeMap, BTreeSet};

use skiff_replica::core::Options;

use super::{Bounds, bounds::UNLIMITED, member::Setup, memo::Memo, state::State};

/// The number of states to compare. One-off runs have compared tens of times as many.
const STATES: usize = 3_000;

/// Returns the successors of `state` and their fingerprints. Uses an empty memo: cached outcomes
/// are keyed by node fingerprint, so they would hide differences between nodes that share one.
fn successors(state: &State, setup: &Setup) -> (BTreeSet<u64>, Vec<State>) {
    let states: Vec<State> = state
        .steps(&setup.bounds)
        .into_iter()
        .filter_map(|step| state.transition(step, setup, &mut Memo::default()).unwrap())
        .collect();
    (states.iter().map(State::fingerprint).collect(), states)
}

/// Explores about `states_max` states and asserts that those with equal fingerprints have equal
/// successors. Returns the number of comparisons.
fn compare(bounds: Bounds, states_max: usize) -> usize {
    let setup = Setup::new(bounds);
    let mut known: BTreeMap<u64, (BTreeSet<u64>, State)> = BTreeMap::new();
    let mut compared = 0;
    let mut level = vec![State::initial(&setup).unwrap()];
    while !level.is_empty() && known.len() < states_max {
        let mut deeper = Vec::new();
        for state in level {
            let (fingerprints, states) = successors(&state, &setup);
            match known.get(&state.fingerprint()) {
                Some(others) => {
                    compared += 1;
                    assert_eq!(fingerprints, others.0, "{state:#?} {:#?}", others.1);
                }
                None => {
                    known.insert(state.fingerprint(), (fingerprints, state));
                    deeper.extend(states);
                }
            }
        }
        level = deeper;
    }
    compared
}

/// Bounds with two terms, three timeouts, a command and a read.
fn two_terms() -> Bounds {
    Bounds { max_term: 2, max_timeouts: 3, max_commands: 1, max_reads: 1, ..Bounds::calm() }
}

#[test]
fn equal_fingerprints_have_equal_successors_in_elections() {
    let bounds = Bounds { max_term: 3, max_crashes: 1, max_slow_writes: 1, ..Bounds::calm() };
    assert!(compare(bounds, STATES) > 1_000);
}

#[test]
fn equal_fingerprints_have_equal_successors_in_replication() {
    let bounds = Bounds {
        max_commands: 2,
        max_messages: 2,
        max_heartbeats: 1,
        max_duplicates: 1,
        max_disconnects: 1,
        ..Bounds::calm()
    };
    assert!(compare(bounds, STATES) > 1_000);
}

#[test]
fn equal_fingerprints_have_equal_successors_with_slow_disks() {
    let bounds = Bounds { max_slow_writes: UNLIMITED, max_crashes: 1, ..two_terms() };
    assert!(compare(bounds, STATES) > 1_000);
}

#[test]
fn equal_fingerprints_have_equal_successors_with_single_entry_appends() {
    let bounds = Bounds { one_by_one: true, max_heartbeats: 2, max_messages: 2, ..two_terms() };
    assert!(compare(bounds, STATES) > 1_000);
}

#[test]
fn equal_fingerprints_have_equal_successors_with_default_options() {
    let options = Options::default();
    let bounds = Bounds { options, max_timeouts: 4, max_heartbeats: 1, ..two_terms() };
    assert!(compare(bounds, STATES) > 1_000);
}

#[test]
fn equal_fingerprints_have_equal_successors_with_defaults_and_slow_disks() {
    let options = Options::default();
    let bounds = Bounds { options, max_slow_writes: UNLIMITED, max_disconnects: 1, ..two_terms() };
    assert!(compare(bounds, STATES) > 1_000);
}
