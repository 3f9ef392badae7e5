//! The result of a run.

use serde::Serialize;

use crate::{failure::Failure, reached::Reached};

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The failure, if the run failed.
    pub failure: Option<Failure>,
    /// The number of simulated events.
    pub events: u64,
    /// The simulated time, in nanoseconds.
    pub simulated: u64,
    /// A hash of all events. Runs of the same plan have the same hash.
    pub hash: u64,
    /// How often each notable state was reached.
    pub reached: Reached,
}
