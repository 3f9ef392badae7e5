//! Integration tests of `skiff-sim`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

#[path = "../common/mod.rs"]
mod common;

mod campaign;
mod corpus;
mod coverage;
mod crash_points;
mod divergence;
mod explore;
mod full_disk;
mod invitations;
mod linearizability;
mod mutants;
mod pitfalls;
mod placement;
mod plans;
mod scenarios;
mod users;
