//! Clusters of real processes that are killed, paused, partitioned and reconfigured while clients
//! put, compare-and-set and read through all nodes. The clients' history must be linearizable, and
//! no command may be applied twice.
//!
//! The short variants run with all other tests. The long variants are ignored: `just soak` runs
//! them, and prints a summary of each.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../common/mod.rs"]
mod common;

mod clients;
mod cluster;
mod history;
mod lab;
mod proxy;
mod store;

mod clocks;
mod commit_status;
mod deployment;
mod engines;
mod kills;
mod members;
mod migration;
mod overload;
mod partitions;
mod pauses;
mod restarts;
mod routine;
mod transfers;
mod unknown_outcomes;
mod upgrade;
