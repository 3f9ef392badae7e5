//! The sequential model of the store, for the linearizability checker.

use skiff_sim::linearizability::{Leaves, Model, Needs};

/// A map from keys to optional numbers.
pub(crate) struct Store;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Op {
    pub(crate) key: String,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    Get,
    /// Returns the key's previous value, which exposes a put that was applied twice.
    Put(u64),
    CompareAndSet {
        expected: Option<u64>,
        new: u64,
    },
}

impl Action {
    pub(crate) fn changes(self) -> bool {
        self != Self::Get
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reply {
    /// The key's current value for a get, or its previous value for a write.
    Held(Option<u64>),
    /// The compare-and-set failed, and the key keeps this value.
    Differs(Option<u64>),
}

impl Model for Store {
    type Key = String;
    type State = Option<u64>;
    type Op = Op;
    type Ret = Reply;

    fn key(&self, op: &Op) -> String {
        op.key.clone()
    }

    fn init(&self, _: &String) -> Option<u64> {
        None
    }

    fn step(&self, held: &Option<u64>, op: &Op, reply: Option<&Reply>) -> Option<Option<u64>> {
        let (after, answer) = match op.action {
            Action::Get => (*held, Reply::Held(*held)),
            Action::Put(value) => (Some(value), Reply::Held(*held)),
            Action::CompareAndSet { expected, new } if expected == *held => {
                (Some(new), Reply::Held(*held))
            }
            Action::CompareAndSet { .. } => (*held, Reply::Differs(*held)),
        };
        reply.is_none_or(|reply| *reply == answer).then_some(after)
    }

    fn needs(&self, op: &Op, reply: Option<&Reply>) -> Needs<Option<u64>> {
        match (op.action, reply) {
            (_, Some(Reply::Held(held) | Reply::Differs(held))) => Needs::Exactly(*held),
            (Action::Put(_), None) => Needs::Nothing,
            (Action::CompareAndSet { expected, .. }, None) => Needs::Exactly(expected),
            (Action::Get, None) => Needs::Something,
        }
    }

    fn leaves(&self, op: &Op, reply: Option<&Reply>) -> Leaves<Option<u64>> {
        match (op.action, reply) {
            (Action::Get, _) | (_, Some(Reply::Differs(_))) => Leaves::AsItWas,
            (Action::Put(new) | Action::CompareAndSet { new, .. }, _) => Leaves::Exactly(Some(new)),
        }
    }
}
