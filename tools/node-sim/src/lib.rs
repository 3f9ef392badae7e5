#![doc = include_str!("../README.md")]
#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

#[macro_use]
mod failure;

mod checks;
mod client;
mod ending;
mod engine;
mod etcd;
mod faults;
mod launcher;
mod operator;
mod plan;
mod run;
mod server;
mod trials;
mod workload;
mod world;

pub use launcher::main;
