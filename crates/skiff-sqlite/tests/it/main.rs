//! The state machine by itself, on single nodes and in clusters, and the examples as processes.

#![allow(clippy::unwrap_used, reason = "a test's helpers may panic")]

mod cluster;
mod harness;

mod adoption;
mod corruption;
mod deployment;
mod determinism;
mod digests;
mod errors;
mod generated;
mod history;
mod limits;
mod long_commands;
mod machine;
mod manual;
mod math;
mod migrations;
#[cfg(unix)]
mod queue;
mod recovery;
mod rejections;
mod scripts;
mod space;
mod third_rules;
mod write_limit;
