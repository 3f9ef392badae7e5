//! Histories as long as those of a simulation, and histories that exceed the state limit.

use fastrand::Rng;
use skiff_sim::linearizability::{
    Observed, Register, RegisterOp, RegisterOutput, Verdict, check, check_within,
};

use super::{
    generate::{Params, registers},
    operations::{add, on_key, read, read_empty, unknown_add, write},
};

/// Two thousand operations of twenty clients on eight keys.
const LONG: Params = Params {
    clients: 20,
    ops: 2_000,
    keys: 8,
    values: 1 << 40,
    unknown: 10,
    reads: 50,
    writes: 70,
};

#[test]
fn long_histories_of_correct_registers_are_linearizable() {
    for seed in 0..30 {
        let history = registers(&mut Rng::with_seed(seed), LONG);
        let verdict = check(&Register, &history);
        assert!(verdict.is_linearizable(), "seed {seed}: {verdict}");
    }
}

#[test]
fn one_stale_read_in_a_long_history_is_found() {
    let mut found = 0;
    for seed in 0..30 {
        let rng = &mut Rng::with_seed(seed);
        let mut history = registers(rng, LONG);
        // Gives a late read the response of a much earlier one.
        let mut reads: Vec<_> = (0..history.len())
            .filter(|op| {
                history[*op].op == (1, RegisterOp::Read) && history[*op].returned.is_some()
            })
            .collect();
        reads.sort_by_key(|op| history[*op].invoked);
        let old = reads[reads.len() / 4];
        let new = reads[reads.len() * 3 / 4];
        let response = history[old].returned.as_ref().unwrap().1;
        history[new].returned.as_mut().unwrap().1 = response;
        let verdict = check(&Register, &history);
        let Verdict::Violation(violation) = verdict else { panic!("seed {seed}: {verdict}") };
        assert_eq!(violation.key, 1, "seed {seed}");
        found += u32::from(violation.culprit == new);
    }
    // Occasionally another response exposes the violation first.
    assert!(found >= 20, "{found}");
}

/// No subset of even numbers has an odd sum, but the search must try every subset to find that out.
fn too_hard() -> Vec<Observed<(u64, RegisterOp), RegisterOutput>> {
    let numbers = (0..40).map(|number| unknown_add(1_000 + 2 * number, 0));
    numbers.chain([read(20_001, 10, 20)]).collect()
}

#[test]
fn inconclusive_check_does_not_pass() {
    let verdict = check_within(&Register, &too_hard(), 1_000);
    assert_eq!(verdict, Verdict::TooHard { key: 1, states: 1_000 });
    assert!(!verdict.is_linearizable() && !verdict.is_violation());
    assert_eq!(verdict.to_string(), "the check of key 1 is inconclusive after 1000 states");
}

#[test]
fn violation_is_reported_even_if_another_key_is_inconclusive() {
    let mut history = too_hard();
    history.extend([on_key(2, write(1, 0, 10)), on_key(2, read_empty(20, 30))]);
    let verdict = check_within(&Register, &history, 1_000);
    let Verdict::Violation(violation) = verdict else { panic!("{verdict}") };
    assert_eq!(violation.key, 2);
}

#[test]
fn linearizable_key_does_not_hide_an_inconclusive_key() {
    let mut history = too_hard();
    history.extend([on_key(0, write(1, 0, 10)), on_key(2, read_empty(20, 30))]);
    let verdict = check_within(&Register, &history, 1_000);
    assert_eq!(verdict, Verdict::TooHard { key: 1, states: 1_000 });
}

/// Without pruning rule 3, the search would try 2^40 subsets.
#[test]
fn many_equal_unknown_operations_need_few_states() {
    let mut history: Vec<_> = (0..40).map(|_| unknown_add(1, 0)).collect();
    history.extend([add(1, 21, 10, 20), read(21, 30, 40)]);
    assert!(check_within(&Register, &history, 100).is_linearizable());
    history.push(read(42, 50, 60));
    assert!(check_within(&Register, &history, 100).is_violation());
}

/// Without rules 1 and 5 there would be twenty factorial orders.
#[test]
fn many_concurrent_writes_need_few_states() {
    let mut history: Vec<_> = (0..20).map(|value| write(value, 0, 100)).collect();
    history.push(read(7, 110, 120));
    assert!(check_within(&Register, &history, 100).is_linearizable());
    history.push(read(8, 130, 140));
    assert!(check_within(&Register, &history, 100).is_violation());
}

#[test]
fn verdict_is_deterministic() {
    let mut history = registers(&mut Rng::with_seed(3), LONG);
    history.push(on_key(5, read(1, 0, 1)));
    assert_eq!(check(&Register, &history), check(&Register, &history));
    assert!(check(&Register, &history).is_violation());
}
