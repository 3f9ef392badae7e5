//! A model of registers: one optional number per key.

use super::model::{Leads, Leaves, Model, Needs};

/// A model of numeric registers, one per key, that are initially empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct Register;

/// An operation on a register.
#[doc(alias = "operation")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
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
pub enum Told {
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
    type Op = (u64, Act);
    type Ret = Told;

    fn key(&self, op: &(u64, Act)) -> u64 {
        op.0
    }

    fn init(&self, _: &u64) -> Option<u64> {
        None
    }

    fn step(
        &self,
        state: &Option<u64>,
        op: &(u64, Act),
        ret: Option<&Told>,
    ) -> Option<Option<u64>> {
        let (after, response) = match op.1 {
            Act::Read => (*state, Told::Value(*state)),
            Act::Write(value) => (Some(value), Told::Written),
            Act::Cas { expected, new } if *state == expected => (Some(new), Told::Swapped(true)),
            Act::Cas { .. } => (*state, Told::Swapped(false)),
            Act::Add(number) => {
                let sum = state.unwrap_or_default().wrapping_add(number);
                (Some(sum), Told::Sum(sum))
            }
        };
        ret.is_none_or(|ret| *ret == response).then_some(after)
    }

    fn needs(&self, op: &(u64, Act), ret: Option<&Told>) -> Needs<Option<u64>> {
        match (op.1, ret) {
            (Act::Write(_), _) => Needs::Nothing,
            (Act::Read, Some(Told::Value(value))) => Needs::Exactly(*value),
            (Act::Cas { expected, .. }, None | Some(Told::Swapped(true))) => {
                Needs::Exactly(expected)
            }
            // An empty register and zero give the same sum, so that case has no exact precondition.
            (Act::Add(number), Some(Told::Sum(sum))) if *sum != number => {
                Needs::Exactly(Some(sum.wrapping_sub(number)))
            }
            _ => Needs::Something,
        }
    }

    fn leaves(&self, op: &(u64, Act), ret: Option<&Told>) -> Leaves<Option<u64>> {
        match (op.1, ret) {
            (Act::Read, _) | (Act::Cas { .. }, Some(Told::Swapped(false))) => Leaves::AsItWas,
            (Act::Write(value) | Act::Cas { new: value, .. }, _) => Leaves::Exactly(Some(value)),
            (Act::Add(_), Some(Told::Sum(sum))) => Leaves::Exactly(Some(*sum)),
            (Act::Add(_), _) => Leaves::Something,
        }
    }

    fn leads<'a>(&'a self, through: &[&'a (u64, Act)]) -> Leads<'a, Option<u64>> {
        let number = |op: &&(u64, Act)| if let Act::Add(number) = op.1 { number } else { u64::MAX };
        let sum = through.iter().map(number).try_fold(0_u64, u64::checked_add);
        // Unless the sum overflows, it bounds the distance between the two values.
        Box::new(move |from, to| {
            let Some(to) = *to else { return false };
            sum.is_none_or(|sum| to.wrapping_sub(from.unwrap_or_default()) <= sum)
        })
    }
}
