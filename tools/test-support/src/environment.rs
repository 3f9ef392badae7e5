//! The settings that tests take from environment variables.

use std::{
    env,
    io::{self, Write as _},
    thread,
};

use fastrand::Rng;

const SEED: &str = "SKIFF_TEST_SEED";
const DEFAULT_SEED: u64 = 1;

/// A generator seeded from `SKIFF_TEST_SEED`. Without it, the seed is the same on every
/// machine. A seed repeats a test's choices, but not the timing of its processes.
pub fn rng() -> Rng {
    let seed = match env::var(SEED) {
        Ok(seed) => seed.parse().expect("SKIFF_TEST_SEED must be a number"),
        Err(_) => DEFAULT_SEED,
    };
    print_line(&format!("{}: {SEED}={seed}", thread::current().name().unwrap_or_default()));
    Rng::with_seed(seed)
}

/// Reports that a test cannot run on this machine. In CI that is a failure.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(!is_ci(), "tests may not be skipped when CI is set: {reason}");
    print_line(&format!("skipped: {}: {reason}", thread::current().name().unwrap_or_default()));
}

/// Prints a line that the test runner does not capture.
pub fn print_line(line: &str) {
    io::stderr().write_all(format!("{line}\n").as_bytes()).unwrap();
}

fn is_ci() -> bool {
    env::var_os("CI").is_some_and(|value| !value.is_empty())
}
