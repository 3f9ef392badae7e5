//! Integration tests of `skiff-wal`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod common;

mod backups;
mod callbacks;
mod conformance;
mod corruption;
mod crash;
mod crash_schedules;
mod folder;
mod format;
mod full_disk;
mod group_commit;
mod holes;
mod holes_and_worse;
mod holes_model;
mod hostile;
mod lives;
mod lost;
mod mended_lives;
mod model;
mod pages;
mod pitfalls;
mod presence;
mod reading;
mod recovery;
mod recycling;
mod simulated_disk;
mod store_threads;
mod survey;
mod upgrade;
