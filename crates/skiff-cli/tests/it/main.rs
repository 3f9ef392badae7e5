//! Integration tests of `skiff-cli`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

#[path = "../common/mod.rs"]
mod common;

mod addresses;
mod archive;
mod authority;
mod backup_targets;
mod backups;
#[cfg(target_os = "linux")]
mod big_snapshots;
mod certs;
mod cluster;
mod commands;
mod compat;
mod config;
mod console;
mod doctor;
mod engines;
mod etcd;
mod groups;
#[cfg(target_os = "linux")]
mod guides;
mod help;
mod http_server;
mod invalid_peers;
mod keys;
#[cfg(unix)]
mod lock_service;
mod log;
#[cfg(target_os = "linux")]
mod log_tools;
mod members;
mod node_metrics;
mod outages;
mod own_service;
mod page;
#[cfg(unix)]
mod peer_files;
mod pitfalls;
mod priorities;
mod reads;
mod refusals;
mod repair;
#[cfg(target_os = "linux")]
#[path = "../kernel/requirements.rs"]
#[expect(dead_code, reason = "only the kernel tests need root")]
mod requirements;
mod routine;
#[cfg(target_os = "linux")]
mod shutdown;
mod sim;
mod site;
#[cfg(target_os = "linux")]
mod slow_readers;
#[cfg(unix)]
mod small_stack;
mod start_options;
#[cfg(target_os = "linux")]
mod systemd;
#[cfg(unix)]
mod timeouts;
mod tls;
mod tools;
mod transfers;
#[cfg(unix)]
mod unusable_certificates;
