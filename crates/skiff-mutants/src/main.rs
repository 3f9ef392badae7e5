//! Updates the copy of the workspace that contains the mutants, and runs Cargo in it.

use std::{
    env,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result};

const USAGE: &str = "\
Usage: cargo run -p skiff-mutants -- COMMAND [ARGS]

Commands:
  run     Run the copy's simulator with ARGS, such as `sim --mutants`
  test    Run the tests that need mutants; ARGS go to `cargo test`
  clippy  Lint the code that only the copy compiles; ARGS go to `cargo clippy`";

const RUN: &str = "run --package skiff-console";
/// Selecting skiff-console too gives the dependencies the same features as in [`RUN`], so that both
/// commands use one build.
const TEST: &str = "test --package skiff-console --package skiff-sim --no-fail-fast \
                    --test explore_mutants --test crash_points_mutants --test leases";
const CLIPPY: &str = "clippy --package skiff-console --package skiff-sim --no-deps --all-targets";

fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run() -> Result<ExitCode> {
    let mut args = env::args_os().skip(1);
    let (action, separator) = match args.next() {
        Some(command) if command == "run" => (RUN, Some("--")),
        Some(command) if command == "test" => (TEST, None),
        Some(command) if command == "clippy" => (CLIPPY, None),
        _ => {
            eprintln!("{USAGE}");
            return Ok(ExitCode::from(2));
        }
    };
    let root = skiff_mutants::root();
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), Into::into);
    let target = std::path::absolute(target)?;
    let copy = target.join("mutants/workspace");
    skiff_mutants::sync(root, &copy)?;

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(action.split_whitespace()).arg("--release");
    cargo.arg("--manifest-path").arg(copy.join("Cargo.toml"));
    // The copy's executable must not replace the normal one. Only intermediate artifacts are shared,
    // which saves compiling third-party crates again (with Cargo 1.91 or later).
    cargo.arg("--target-dir").arg(target.join("mutants/target"));
    if env::var_os("CARGO_BUILD_BUILD_DIR").is_none() {
        cargo.env("CARGO_BUILD_BUILD_DIR", &target);
    }
    exec(cargo.args(separator).args(args)).context("cannot run Cargo")
}

/// Replaces this process, so that signals and the exit code pass through.
#[cfg(unix)]
fn exec(command: &mut Command) -> std::io::Result<ExitCode> {
    Err(std::os::unix::process::CommandExt::exec(command))
}

#[cfg(not(unix))]
fn exec(command: &mut Command) -> std::io::Result<ExitCode> {
    std::process::exit(command.status()?.code().unwrap_or(1))
}
