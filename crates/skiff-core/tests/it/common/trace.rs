//! The inputs and outputs of all cores of a cluster, in order. Scripts print this trace, and
//! replays compare it.

use skiff_core::{Config, Input, Instant, NodeId, Output, Recovered};

#[derive(Clone, Debug)]
pub struct Trace {
    pub now: Instant,
    pub node: NodeId,
    pub what: Happened,
}

#[derive(Clone, Debug)]
pub enum Happened {
    Started(Box<(Config, Recovered)>),
    /// An input from the test.
    Given(Input),
    /// An immediate result from the disk, state machine or store.
    Followed(Input),
    /// The result of a poll.
    Polled(Option<Output>),
}
