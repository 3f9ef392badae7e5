//! A power cut at an exact point, as crash-point testing injects it.

mod choice;
mod point;

use std::ops::Range;

use skiff_wal::disk::sim::SimDisk;

pub use self::{choice::Choice, point::Spot};

/// One power cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerCut {
    /// The crash point.
    pub spot: Spot,
    /// Which unsynced operations survive.
    pub choice: Choice,
    /// The node's downtime, in nanoseconds.
    pub down: u64,
}

/// The ranges of a node's jobs and disk operations that are candidate crash points.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CrashRanges {
    pub(crate) jobs: Range<u64>,
    pub(crate) operations: Range<u64>,
}

/// The state captured at the power cut.
#[derive(Debug)]
pub(crate) struct DiskAtCut {
    /// The disk just before the power cut, including unsynced operations.
    pub(crate) disk: SimDisk,
    /// The number of operations in the interrupted disk job, if none of them ran.
    pub(crate) operations: u64,
}
