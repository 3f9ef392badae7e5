#![doc = include_str!("../README.md")]
#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

#[allow(unsafe_code, reason = "it calls the real kernel")]
mod baton;
#[allow(unsafe_code, reason = "it defines functions of the C library")]
mod calls;
mod descriptors;
mod disk;
mod files;
mod kernel;
mod machine;
mod network;
mod poll;
mod scheduler;
mod simulation;
mod trace;
mod types;

pub use self::{
    baton::pin_to_core,
    disk::DiskOperation,
    machine::{Crash, Machine, Process},
    simulation::{Config, RunError, Summary, log, now, run, stop, unsimulated},
};
