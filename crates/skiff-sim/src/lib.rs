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
#![warn(clippy::print_stdout)]

mod campaign;
mod check;
mod checker;
#[doc(hidden)]
pub mod crash_points;
mod erased;
#[doc(hidden)]
pub mod explore;
mod failure;
mod hash;
mod lab;
pub mod linearizability;
mod machine;
#[doc(hidden)]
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
#[doc(hidden)]
pub use part::{InvalidPart, Part};
pub use plan::{Limits, Mode, SimPlan};
pub use reached::Reached;
pub use registers::{Cells, Registers};
pub use report::Report;
pub use shrink::Shrunk;
pub use totals::{Failed, Totals};
pub use workload::{Operation, Workload};
