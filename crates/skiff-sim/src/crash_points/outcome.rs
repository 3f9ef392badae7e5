//! The result of one run of a script.

use crate::{
    failure::Failure,
    power_cut::{CrashRanges, DiskAtCut},
};

#[derive(Debug)]
pub(crate) struct Outcome {
    /// The failure, if any.
    pub(crate) failure: Option<Failure>,
    /// The jobs and disk operations of each node.
    pub(crate) ranges: Vec<CrashRanges>,
    /// The power cut, if there was one.
    pub(crate) at_cut: Option<DiskAtCut>,
}
