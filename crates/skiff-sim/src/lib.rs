#![doc = include_str!("../README.md")]
//!
//! ## Contents
//!
//! - [`Check`] tests a state machine and its timer, given a command generator. In a clone, see
//!   `docs/state-machines.md`.
//! - [`Workload`] adds reads and a custom history check.
//! - [`SimPlan`] describes, executes, traces and minimises a run.
//! - [`Campaign`] runs many seeds in parallel and counts the states [`Reached`].
//! - [`linearizability`] checks a history against any model. It is independent of the simulator.
//! - [`crash_points`] cuts the power at every point of short scripted runs.
//! - [`explore`] tries every order of events in a small cluster, breadth first.
//! - [`mutants`] lists deliberate bugs in Skiff that the simulator must detect.
#![warn(clippy::print_stdout)]

mod campaign;
mod check;
mod checker;
pub mod crash_points;
mod erased;
pub mod explore;
mod failure;
mod hash;
pub mod linearizability;
mod machine;
pub mod mutants;
mod parallel;
mod part;
pub mod plan;
mod power_cut;
mod random;
mod reached;
mod registers;
mod report;
mod shrink;
mod totals;
mod workload;
mod world;

pub use campaign::Campaign;
pub use check::{Cause, Check, Finding, Rng};
pub use failure::Failure;
pub use part::{InvalidPart, Part};
pub use plan::{Limits, Mode, SimPlan};
pub use reached::Reached;
pub use registers::{Cells, Registers};
pub use report::Report;
pub use shrink::Shrunk;
pub use totals::{Failed, Totals};
pub use workload::{Operation, Workload};
