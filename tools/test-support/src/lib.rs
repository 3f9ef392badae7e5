//! Processes, clusters, polling and certificates for the integration tests of the other crates.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod address;
mod cluster;
mod environment;
mod example;
mod generated;
mod open_files;
#[cfg(feature = "pki")]
pub mod pki;
mod process;
mod relay;
mod wait;

pub use self::{
    address::free_address,
    cluster::{Cluster, name},
    environment::{print_line, rng, skip},
    example::example,
    generated::assert_generated,
    open_files::raise_open_file_limit,
    process::{
        Program, SHORT_TIMEOUT_MS, Server, TIMEOUT_VARIABLE, end_of, finish, output_text, path,
    },
    relay::Relay,
    wait::{Attempt, TIMEOUT, Wait, eventually, eventually_async, such_that},
};
