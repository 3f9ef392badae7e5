//! Additional models for the differential tests.

use std::collections::VecDeque;

use skiff_sim::linearizability::{
    Leads, Leaves, Model, Needs, Register, RegisterOp, RegisterOutput,
};

/// The register model, with each pruning hint enabled or disabled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartialHints {
    pub(crate) needs: bool,
    pub(crate) leaves: bool,
    pub(crate) leads: bool,
}

impl Model for PartialHints {
    type Key = u64;
    type State = Option<u64>;
    type Op = (u64, RegisterOp);
    type Ret = RegisterOutput;

    fn key(&self, op: &(u64, RegisterOp)) -> u64 {
        Register.key(op)
    }

    fn init(&self, key: &u64) -> Option<u64> {
        Register.init(key)
    }

    fn step(
        &self,
        state: &Option<u64>,
        op: &(u64, RegisterOp),
        response: Option<&RegisterOutput>,
    ) -> Option<Option<u64>> {
        Register.step(state, op, response)
    }

    fn needs(
        &self,
        op: &(u64, RegisterOp),
        response: Option<&RegisterOutput>,
    ) -> Needs<Option<u64>> {
        if self.needs { Register.needs(op, response) } else { Needs::Something }
    }

    fn leaves(
        &self,
        op: &(u64, RegisterOp),
        response: Option<&RegisterOutput>,
    ) -> Leaves<Option<u64>> {
        if self.leaves { Register.leaves(op, response) } else { Leaves::Something }
    }

    fn leads<'a>(&'a self, through: &[&'a (u64, RegisterOp)]) -> Leads<'a, Option<u64>> {
        if self.leads && self.leaves { Register.leads(through) } else { Box::new(|_, _| true) }
    }
}

/// A bounded queue. Unlike a register's, its responses depend on many earlier operations.
#[derive(Debug)]
pub(crate) struct Queue;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOp {
    Push(u8),
    /// Removes the first item. Blocks while the queue is empty.
    Take,
    Length,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueResponse {
    Pushed(bool),
    Item(u8),
    Length(usize),
}

const CAPACITY: usize = 3;

impl Model for Queue {
    type Key = ();
    type State = VecDeque<u8>;
    type Op = QueueOp;
    type Ret = QueueResponse;

    fn key(&self, _: &QueueOp) {}

    fn init(&self, (): &()) -> VecDeque<u8> {
        VecDeque::new()
    }

    fn step(
        &self,
        state: &VecDeque<u8>,
        op: &QueueOp,
        response: Option<&QueueResponse>,
    ) -> Option<VecDeque<u8>> {
        let mut after = state.clone();
        let expected = match op {
            QueueOp::Push(_) if state.len() == CAPACITY => QueueResponse::Pushed(false),
            QueueOp::Push(item) => {
                after.push_back(*item);
                QueueResponse::Pushed(true)
            }
            QueueOp::Take => QueueResponse::Item(after.pop_front()?),
            QueueOp::Length => QueueResponse::Length(state.len()),
        };
        response.is_none_or(|response| *response == expected).then_some(after)
    }
}
