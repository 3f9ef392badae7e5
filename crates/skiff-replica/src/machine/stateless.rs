//! The default state machine.

use serde::{Deserialize, Serialize};

use super::{At, Raw, StateMachine};

/// A state machine with no state, which responds to each command with its index. A node uses it
/// when none is configured, like the bare callback of the 2014 API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stateless;

impl StateMachine for Stateless {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, _: Raw, at: At) -> u64 {
        at.index.0
    }
}
