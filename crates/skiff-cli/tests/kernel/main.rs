//! Real processes with disk faults in the real kernel. `strace` fails or delays system calls, a
//! small `tmpfs` provides a full disk, and a file system on a loop device causes write-back errors.
//! Other tests use `kill -9`.
//!
//! A test that lacks a tool or root prints `skipped:` and the reason. With `CI` set it fails.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../common/mod.rs"]
mod common;

/// Checks for the tools and privileges that a test needs.
mod requirements;

mod history;
mod load;
mod mounted;
mod nodes;
mod traced;

mod doctor;
mod failed_sync;
mod failed_write;
mod full_disk;
mod hosts;
mod killed_at_a_sync;
mod kills;
mod locked;
mod memory;
mod page_cache;
mod slow_disk;
mod sqlite;
mod write_back;
