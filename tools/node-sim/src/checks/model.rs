//! The specification of the key-value state machines, for the linearizability checker.

use skiff_sim::linearizability::{Leaves, Model, Needs};

use crate::engine::{KEYS, Key, Value};

/// The value of each key.
pub(crate) type State = [Option<Value>; KEYS];

/// An operation on one key. Each returns the value that it found, so a command that is lost or
/// applied twice changes the response of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Read(Key),
    /// A put, or a deletion.
    Set(Key, Option<Value>),
    CompareAndSet {
        key: Key,
        expected: Option<Value>,
        new: Value,
    },
}

impl Op {
    /// The unique value that the operation writes.
    pub(crate) const fn written(self) -> Option<Value> {
        match self {
            Self::Read(_) => None,
            Self::Set(_, value) => value,
            Self::CompareAndSet { new, .. } => Some(new),
        }
    }

    fn apply(self, found: Option<Value>) -> Option<Value> {
        match self {
            Self::Set(_, value) => value,
            Self::CompareAndSet { expected, new, .. } if expected == found => Some(new),
            Self::CompareAndSet { .. } | Self::Read(_) => found,
        }
    }
}

pub(super) struct Registers {
    pub(super) initial: State,
}

impl Model for Registers {
    type Key = Key;
    type State = Option<Value>;
    type Op = Op;
    type Ret = Option<Value>;

    fn key(&self, op: &Op) -> Key {
        match *op {
            Op::Read(key) | Op::Set(key, _) | Op::CompareAndSet { key, .. } => key,
        }
    }

    fn init(&self, key: &Key) -> Option<Value> {
        self.initial[*key]
    }

    fn step(&self, state: &Self::State, op: &Op, found: Option<&Self::Ret>) -> Option<Self::State> {
        found.is_none_or(|found| found == state).then(|| op.apply(*state))
    }

    fn needs(&self, op: &Op, found: Option<&Self::Ret>) -> Needs<Self::State> {
        match (op, found) {
            (_, Some(found)) => Needs::Exactly(*found),
            (Op::CompareAndSet { expected, .. }, None) => Needs::Exactly(*expected),
            (Op::Read(_) | Op::Set(..), None) => Needs::Nothing,
        }
    }

    fn leaves(&self, op: &Op, found: Option<&Self::Ret>) -> Leaves<Self::State> {
        match (*op, found) {
            (Op::Read(_), _) => Leaves::AsItWas,
            (Op::CompareAndSet { expected, .. }, Some(found)) if expected != *found => {
                Leaves::AsItWas
            }
            _ => Leaves::Exactly(op.written()),
        }
    }
}
