//! Processes, clusters, polling and certificates for the integration tests of the other crates.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod address;
mod cluster;
mod environment;
mod example;
#[cfg(feature = "pki")]
pub mod pki;
mod process;
mod relay;
mod wait;

pub use self::{
    address::free_address,
    cluster::{Cluster, name},
    environment::{rng, say, skip},
    example::example,
    process::{Program, Server, end_of, finish, path, said},
    relay::Relay,
    wait::{Attempt, PATIENCE, Wait, eventually, eventually_async, such_that},
};
