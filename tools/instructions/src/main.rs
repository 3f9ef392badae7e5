//! Counts the instructions per command under Cachegrind, and fails if they have risen.
//!
//! With the arguments `WORKLOAD CALLERS COMMANDS`, it only runs that workload, for a profiler.

mod workload;

use std::{env, fs, process::Command};

use anyhow::{Context, Result, bail, ensure};

/// The name, the callers, the commands, and the recorded instructions per command on x86-64.
/// The first workload is long enough for two compactions.
const WORKLOADS: [(&str, u64, u64, u64); 6] = [
    ("raw", 256, 1_536_000, 2_902),
    ("raw", 64, 256_000, 3_650),
    ("raw", 1, 20_000, 64_970),
    ("serde", 256, 128_000, 9_049),
    ("rejects-1", 256, 256_000, 2_925),
    ("rejects-10", 256, 256_000, 2_964),
];
const RISE_PERCENT_MAX: u64 = 10;

fn main() -> Result<()> {
    match &env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => check(),
        [name, callers, commands] => workload::run(name, callers.parse()?, commands.parse()?),
        _ => bail!("expected no arguments, or `WORKLOAD CALLERS COMMANDS`"),
    }
}

fn check() -> Result<()> {
    let mut has_risen = false;
    for (name, callers, commands, recorded) in WORKLOADS {
        let counted = count(name, callers, commands)? / commands;
        println!("{name}, {callers} callers: {counted} per command (recorded: {recorded})");
        has_risen |= counted * 100 >= recorded * (100 + RISE_PERCENT_MAX);
    }
    ensure!(
        !has_risen,
        "a count has risen by {RISE_PERCENT_MAX}% or more: build with --release, and profile it"
    );
    Ok(())
}

/// The instructions of a whole process that runs one workload.
fn count(name: &str, callers: u64, commands: u64) -> Result<u64> {
    let counts = tempfile::NamedTempFile::new()?;
    let output = Command::new("valgrind")
        .args(["--tool=cachegrind", "--cache-sim=no"])
        .arg(format!("--cachegrind-out-file={}", counts.path().display()))
        .arg(env::current_exe()?)
        .args([name, &callers.to_string(), &commands.to_string()])
        .output()
        .context("cannot run valgrind: install it")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let counts = fs::read_to_string(counts)?;
    let total = counts.lines().find_map(|line| line.strip_prefix("summary:"));
    Ok(total.context("Cachegrind's output has no summary")?.trim().parse()?)
}
