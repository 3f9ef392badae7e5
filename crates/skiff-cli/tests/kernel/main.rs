//! Real processes on the real kernel, whose disk fails: calls that fail or are late, by `strace`;
//! full disks, by a small `tmpfs`; errors of write-back, by a file system on a loop device; and
//! `kill -9`.
//!
//! A test that lacks a tool or root prints `skipped:` and the reason. With `CI` set it fails.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../common/mod.rs"]
mod common;

/// What a test needs of the machine, and what it says if that is not there.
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
mod slow_disk;
mod sqlite;
mod write_back;
