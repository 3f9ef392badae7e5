//! Constructors for operations on register 1. `from` and `to` are the times of the invocation and
//! the response.

use skiff_sim::linearizability::{Observed, Register, RegisterOp, RegisterOutput, check};

pub(crate) type Operation = Observed<(u64, RegisterOp), RegisterOutput>;

pub(crate) fn read(value: u64, from: u64, to: u64) -> Operation {
    Observed::answered((1, RegisterOp::Read), from, to, RegisterOutput::Value(Some(value)))
}

pub(crate) fn read_empty(from: u64, to: u64) -> Operation {
    Observed::answered((1, RegisterOp::Read), from, to, RegisterOutput::Value(None))
}

pub(crate) fn unknown_read(from: u64) -> Operation {
    Observed::unknown((1, RegisterOp::Read), from)
}

pub(crate) fn write(value: u64, from: u64, to: u64) -> Operation {
    Observed::answered((1, RegisterOp::Write(value)), from, to, RegisterOutput::Written)
}

pub(crate) fn unknown_write(value: u64, from: u64) -> Operation {
    Observed::unknown((1, RegisterOp::Write(value)), from)
}

pub(crate) fn cas(expected: u64, new: u64, done: bool, from: u64, to: u64) -> Operation {
    let act = RegisterOp::Cas { expected: Some(expected), new };
    Observed::answered((1, act), from, to, RegisterOutput::Swapped(done))
}

pub(crate) fn create(new: u64, done: bool, from: u64, to: u64) -> Operation {
    let act = RegisterOp::Cas { expected: None, new };
    Observed::answered((1, act), from, to, RegisterOutput::Swapped(done))
}

pub(crate) fn unknown_cas(expected: u64, new: u64, from: u64) -> Operation {
    Observed::unknown((1, RegisterOp::Cas { expected: Some(expected), new }), from)
}

pub(crate) fn add(number: u64, sum: u64, from: u64, to: u64) -> Operation {
    Observed::answered((1, RegisterOp::Add(number)), from, to, RegisterOutput::Sum(sum))
}

pub(crate) fn unknown_add(number: u64, from: u64) -> Operation {
    Observed::unknown((1, RegisterOp::Add(number)), from)
}

/// Moves an operation to another key.
pub(crate) fn on_key(key: u64, mut observed: Operation) -> Operation {
    observed.op.0 = key;
    observed
}

#[track_caller]
pub(crate) fn assert_linearizable(history: &[Operation]) {
    let verdict = check(&Register, history);
    assert!(verdict.is_linearizable(), "{verdict}");
}

/// Asserts a violation whose first unexplained response is that of `history[culprit]`.
#[track_caller]
pub(crate) fn assert_violation(culprit: usize, history: &[Operation]) {
    let verdict = check(&Register, history);
    let skiff_sim::linearizability::Verdict::Violation(violation) = &verdict else {
        panic!("{verdict}");
    };
    assert_eq!(violation.culprit, culprit, "{violation}");
}
