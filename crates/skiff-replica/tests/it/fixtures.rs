//! A state machine, entries and checkpoints for the tests that call an `Applier` directly.

use serde::{Deserialize, Serialize};
use skiff_core::{Entry, Membership, NodeId, Payload};
use skiff_replica::{At, Checkpoint, Index, InstanceId, LogTime, Position, StateMachine, Term};

/// Sums its commands, and panics at the command 666.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sum {
    pub(crate) value: i64,
}

impl StateMachine for Sum {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        assert!(by != 666, "no evil");
        self.value += by;
        self.value
    }
}

pub(crate) fn entry(index: u64, payload: Payload) -> Entry {
    Entry { term: Term(1), index: Index(index), time: LogTime(index * 10), payload }
}

pub(crate) fn checkpoint(index: u64) -> Checkpoint {
    let membership = Membership::of([NodeId(5)]);
    Checkpoint::new(InstanceId(9), NodeId(5), Position::new(1, index), membership)
}
