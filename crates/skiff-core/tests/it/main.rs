//! Integration tests of `skiff-core`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod common;
mod runner;

mod cache;
mod chaos;
mod commit_interval;
mod first_election;
mod hostile;
mod liveness;
mod paper;
mod pitfalls;
mod properties;
mod read_batches;
mod schedules;
mod scripts;
mod simulated;
mod unawaited;
