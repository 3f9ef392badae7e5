//! Whole clusters of real processes that are killed, paused, cut off from each other and changed, while
//! clients put, compare and read through all of them. What the clients saw must be the work of one store
//! that does one thing at a time, and each thing once.
//!
//! Short forms run with all tests. The long ones are ignored: `just soak` runs them, and prints what was
//! done and found.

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
