//! `skiff-test-support`, bound to this package's program.

#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "shared by several tests")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

pub use skiff_test_support::*;

pub const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

pub type Server = skiff_test_support::Server<Skiff>;
pub type Cluster = skiff_test_support::Cluster<Skiff>;

pub struct Skiff;

impl Program for Skiff {
    const PATH: &str = SKIFF;
}

/// Runs the program until it exits.
#[track_caller]
pub fn skiff(args: &[&str]) -> Output {
    finish(command(args))
}

/// The program with these arguments, and without the user's `SKIFF_*` variables.
pub fn command(args: &[&str]) -> Command {
    Skiff::command(args)
}

/// The segments of a log, oldest first.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("log-"))
        .collect();
    found.sort();
    found
}

/// Waits until a removal is durable. A node reports it earlier, so a kill could undo it.
#[track_caller]
pub fn wait_until_removed(dir: &Path) {
    let dump = || output_text(&skiff(&["log", "dump", path(dir)]));
    eventually("the removal", || such_that(dump(), |dump| dump.contains("removed")));
}

// Former names, for `it/compat` only. `compat/write-fixtures` also compiles those tests with the
// `common` module of each release, which lacks the current names.

pub const PATIENCE: Duration = TIMEOUT;

pub fn said(output: &Output) -> String {
    output_text(output)
}
