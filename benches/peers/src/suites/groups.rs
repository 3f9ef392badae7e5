//! Many durable groups on three host processes.

pub(super) mod busy;
mod counter;
mod hosts;
pub(super) mod operation;
mod protocol;
mod trial;
