//! Integration tests of `skiff-wal`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod common;

mod arbitrary_bytes;
mod backups;
mod callbacks;
mod conformance;
mod corruption;
mod crash;
mod crash_schedules;
mod directory;
mod file_watch;
mod format;
mod full_disk;
mod gaps;
mod gaps_model;
mod gaps_with_faults;
mod group_commit;
mod held_files;
mod large_snapshots;
mod last_batch;
mod lost;
mod model;
mod pages;
mod pitfalls;
mod random_faults;
mod reading;
mod recovery;
mod recycling;
mod repair_cycles;
mod simulated_disk;
mod store_threads;
mod survey;
mod upgrade;
