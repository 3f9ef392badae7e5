//! Checks the register model's pruning hints against `step`, exhaustively for small values.

use skiff_sim::linearizability::{Leaves, Model, Needs, Register, RegisterOp, RegisterOutput};

type Op = (u64, RegisterOp);

const STATES: [Option<u64>; 6] = [None, Some(0), Some(1), Some(2), Some(3), Some(4)];

/// Every pair of operation and response over a few small values.
fn all() -> Vec<(Op, Option<RegisterOutput>)> {
    let values = || (0..3).map(Some).chain([None]);
    let mut all = vec![(RegisterOp::Read, None)];
    for value in values() {
        all.push((RegisterOp::Read, Some(RegisterOutput::Value(value))));
        for new in 0..3 {
            let act = RegisterOp::Cas { expected: value, new };
            all.extend([true, false].map(|done| (act, Some(RegisterOutput::Swapped(done)))));
            all.push((act, None));
        }
    }
    for value in 0..3 {
        all.extend(
            [Some(RegisterOutput::Written), None]
                .map(|response| (RegisterOp::Write(value), response)),
        );
        all.extend((0..4).map(|sum| (RegisterOp::Add(value), Some(RegisterOutput::Sum(sum)))));
        all.push((RegisterOp::Add(value), None));
    }
    all.into_iter().map(|(act, response)| ((0, act), response)).collect()
}

#[test]
fn register_preconditions_agree_with_step() {
    let mut hints = 0;
    for (op, response) in all() {
        let step = |state| Register.step(&state, &op, response.as_ref());
        match Register.needs(&op, response.as_ref()) {
            Needs::Nothing => {
                hints += 1;
                let first = step(None);
                assert!(first.is_some(), "{op:?} {response:?}");
                assert!(STATES.iter().all(|state| step(*state) == first), "{op:?} {response:?}");
            }
            Needs::Exactly(needed) => {
                hints += 1;
                for state in STATES.into_iter().filter(|state| *state != needed) {
                    let expected = response.is_none().then_some(state);
                    assert_eq!(step(state), expected, "{op:?} {response:?} {state:?}");
                }
            }
            Needs::Something => {}
        }
    }
    assert!(hints > 30, "{hints}");
}

#[test]
fn register_postconditions_agree_with_step() {
    let mut hints = 0;
    for (op, response) in all() {
        let leaves = Register.leaves(&op, response.as_ref());
        hints += u32::from(leaves != Leaves::Something);
        for state in STATES {
            let Some(after) = Register.step(&state, &op, response.as_ref()) else { continue };
            match leaves {
                Leaves::AsItWas => assert_eq!(after, state, "{op:?} {response:?}"),
                Leaves::Exactly(produced) => {
                    let is_idle = response.is_none() && after == state;
                    assert!(
                        is_idle || after == produced,
                        "{op:?} {response:?} {state:?} {after:?}"
                    );
                }
                Leaves::Something => {}
            }
        }
    }
    assert!(hints > 30, "{hints}");
}

#[test]
fn register_reachability_covers_every_subset_of_additions() {
    let numbers = [0, 1, 4, u64::MAX - 2];
    for choice in 0_usize..16 {
        let chosen = (0..4).filter(|bit| choice >> bit & 1 == 1).map(|bit| numbers[bit]);
        let ops: Vec<Op> = chosen.map(|number| (0, RegisterOp::Add(number))).collect();
        let through: Vec<&Op> = ops.iter().collect();
        let leads = Register.leads(&through);
        for from in STATES {
            for part in 0_usize..1 << ops.len() {
                let some = (0..ops.len()).filter(|bit| part >> bit & 1 == 1);
                let to =
                    some.fold(from, |state, bit| Register.step(&state, &ops[bit], None).unwrap());
                assert!(to == from || leads(&from, &to), "{from:?} {ops:?} {to:?}");
            }
        }
    }
    let op = (0, RegisterOp::Add(5));
    let leads = Register.leads(&[&op]);
    assert!(!leads(&Some(1), &Some(7)) && !leads(&Some(1), &Some(0)) && !leads(&Some(1), &None));
}
