//! A model of registers: one optional number per key.

use super::model::{Leads, Leaves, Model, Needs};

/// A model of numeric registers, one per key, that are initially empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct Register;

/// An operation on a register.
#[doc(alias = "operation")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    /// Returns the value, if any.
    Read,
    /// Sets the value.
    Write(u64),
    /// Sets the value if it is the expected one.
    Cas {
        /// The value that is expected; `None` expects an empty register.
        expected: Option<u64>,
        /// The value that is set.
        new: u64,
    },
    /// Adds to the value, wrapping on overflow. An empty register counts as zero.
    Add(u64),
}

/// The response to a register operation.
#[doc(alias = "response")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOutput {
    /// The value that a read returned.
    Value(Option<u64>),
    /// A write completed.
    Written,
    /// The result of a compare-and-set: `true` if the value matched and was replaced.
    Swapped(bool),
    /// The value after an addition.
    Sum(u64),
}

impl Model for Register {
    type Key = u64;
    type State = Option<u64>;
    type Op = (u64, RegisterOp);
    type Ret = RegisterOutput;

    fn key(&self, op: &(u64, RegisterOp)) -> u64 {
        op.0
    }

    fn init(&self, _: &u64) -> Option<u64> {
        None
    }

    fn step(
        &self,
        state: &Option<u64>,
        op: &(u64, RegisterOp),
        ret: Option<&RegisterOutput>,
    ) -> Option<Option<u64>> {
        let (after, response) = match op.1 {
            RegisterOp::Read => (*state, RegisterOutput::Value(*state)),
            RegisterOp::Write(value) => (Some(value), RegisterOutput::Written),
            RegisterOp::Cas { expected, new } if *state == expected => {
                (Some(new), RegisterOutput::Swapped(true))
            }
            RegisterOp::Cas { .. } => (*state, RegisterOutput::Swapped(false)),
            RegisterOp::Add(number) => {
                let sum = state.unwrap_or_default().wrapping_add(number);
                (Some(sum), RegisterOutput::Sum(sum))
            }
        };
        ret.is_none_or(|ret| *ret == response).then_some(after)
    }

    fn needs(&self, op: &(u64, RegisterOp), ret: Option<&RegisterOutput>) -> Needs<Option<u64>> {
        match (op.1, ret) {
            (RegisterOp::Write(_), _) => Needs::Nothing,
            (RegisterOp::Read, Some(RegisterOutput::Value(value))) => Needs::Exactly(*value),
            (RegisterOp::Cas { expected, .. }, None | Some(RegisterOutput::Swapped(true))) => {
                Needs::Exactly(expected)
            }
            // An empty register and zero give the same sum, so that case has no exact precondition.
            (RegisterOp::Add(number), Some(RegisterOutput::Sum(sum))) if *sum != number => {
                Needs::Exactly(Some(sum.wrapping_sub(number)))
            }
            _ => Needs::Something,
        }
    }

    fn leaves(&self, op: &(u64, RegisterOp), ret: Option<&RegisterOutput>) -> Leaves<Option<u64>> {
        match (op.1, ret) {
            (RegisterOp::Read, _)
            | (RegisterOp::Cas { .. }, Some(RegisterOutput::Swapped(false))) => Leaves::AsItWas,
            (RegisterOp::Write(value) | RegisterOp::Cas { new: value, .. }, _) => {
                Leaves::Exactly(Some(value))
            }
            (RegisterOp::Add(_), Some(RegisterOutput::Sum(sum))) => Leaves::Exactly(Some(*sum)),
            (RegisterOp::Add(_), _) => Leaves::Something,
        }
    }

    fn leads<'a>(&'a self, through: &[&'a (u64, RegisterOp)]) -> Leads<'a, Option<u64>> {
        let number = |op: &&(u64, RegisterOp)| {
            if let RegisterOp::Add(number) = op.1 { number } else { u64::MAX }
        };
        let sum = through.iter().map(number).try_fold(0_u64, u64::checked_add);
        // Unless the sum overflows, it bounds the distance between the two values.
        Box::new(move |from, to| {
            let Some(to) = *to else { return false };
            sum.is_none_or(|sum| to.wrapping_sub(from.unwrap_or_default()) <= sum)
        })
    }
}
