//! Integration tests of `skiff`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

#[path = "../common/mod.rs"]
mod common;
#[cfg(feature = "tls")]
mod pki;

mod addresses;
mod application;
mod backups;
mod callers;
mod cancelling;
mod checkpoints;
mod defaults;
mod deployment;
mod divergence;
mod dropped_fields;
mod durable;
mod encoding;
mod engines;
mod examples;
mod frames;
mod full;
mod groups;
mod imports;
mod in_process;
mod isolation;
mod keys;
mod machine_faults;
mod membership;
mod old_releases;
mod on_demand;
mod options;
mod original;
mod outbox;
mod outcomes;
mod paused_clock;
mod pipelining;
mod pitfalls;
mod recovery;
mod rescue;
mod retention;
mod service;
mod sessions;
mod shared_state;
mod slow_apply;
mod slow_clients;
mod snapshot_lane;
mod snapshot_pitfalls;
mod snapshots;
mod status;
mod store_faults;
#[cfg(feature = "tls")]
mod tls;
mod versions;
