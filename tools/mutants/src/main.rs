//! Updates the copy of the workspace that contains the mutants, and runs Cargo in it.

mod directed;
mod nodes;

use std::{
    env,
    path::{self, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, ensure};

const USAGE: &str = "\
Usage: cargo run -p skiff-mutants -- COMMAND [ARGS]

Commands:
  run       Run the copy's simulator with ARGS, such as `sim --mutants`
  node-sim  Run the copy's node simulator with ARGS
  test      Run the tests that need mutants; ARGS go to `cargo test`
  journal   Check that the journal's tests detect each of its mutants
  nodes     Search for the node simulator's mutants: [--part K/N] [--seeds N] [NAME...]
  directed  Check that each mutant with a directed test makes that test fail
  clippy    Lint the code that only the copy compiles; ARGS go to `cargo clippy`";

// The optimised commands name no package. They all select the copy's default members, which
// `mutants/setup.toml` sets, and so share one build.
const RUN: &str = "run --release --bin skiff-sim";
const NODE_SIM: &str = "run --release --bin skiff-node-sim";
const TEST: &str = "test --release --no-fail-fast \
                    --test explore_mutants --test crash_points_mutants --test leases";
const CLIPPY: &str =
    "clippy --release --package skiff-console --package skiff-sim --no-deps --all-targets";
const JOURNAL: &str = "test --package skiff-wal --lib journal::";

/// The copy's target directory, within that of the checkout.
const COPY_TARGET: &str = "mutants/target";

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
        Some(command) if command == "node-sim" => (NODE_SIM, Some("--")),
        Some(command) if command == "test" => (TEST, None),
        Some(command) if command == "clippy" => (CLIPPY, None),
        Some(command) if command == "journal" => return check_journal(),
        Some(command) if command == "nodes" => return nodes::search(),
        Some(command) if command == "directed" => return directed::check(),
        _ => {
            eprintln!("{USAGE}");
            return Ok(ExitCode::from(2));
        }
    };
    exec(cargo(action)?.args(separator).args(args)).context("cannot run Cargo")
}

/// Runs the journal's tests without a mutant, where they must pass, and then with each.
fn check_journal() -> Result<ExitCode> {
    let status = cargo(JOURNAL)?.status().context("cannot run Cargo")?;
    ensure!(status.success(), "the journal's tests fail without a mutant");
    let records = skiff_mutants::records(skiff_mutants::root())?;
    let mut survivors = Vec::new();
    for name in records.iter().flat_map(skiff_mutants::Record::journal_switches) {
        let output = cargo(JOURNAL)?.env("SKIFF_JOURNAL_MUTANT", name).output();
        if output.context("cannot run Cargo")?.status.success() {
            println!("{name}: NOT DETECTED");
            survivors.push(name);
        } else {
            println!("{name}: detected");
        }
    }
    ensure!(survivors.is_empty(), "no test of the journal detects {}", survivors.join(", "));
    Ok(ExitCode::SUCCESS)
}

/// The checkout's target directory.
fn target_dir() -> Result<PathBuf> {
    let default = || skiff_mutants::root().join("target");
    Ok(path::absolute(env::var_os("CARGO_TARGET_DIR").map_or_else(default, Into::into))?)
}

/// Updates the copy, and returns a Cargo command that runs `action` in it.
fn cargo(action: &str) -> Result<Command> {
    let root = skiff_mutants::root();
    let target = target_dir()?;
    let copy = target.join("mutants/workspace");
    skiff_mutants::sync(root, &copy)?;

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(action.split_whitespace());
    cargo.arg("--manifest-path").arg(copy.join("Cargo.toml"));
    // The copy's executable must not replace the normal one. Only intermediate artifacts are shared,
    // which saves compiling third-party crates again (with Cargo 1.91 or later).
    cargo.arg("--target-dir").arg(target.join(COPY_TARGET));
    if env::var_os("CARGO_BUILD_BUILD_DIR").is_none() {
        cargo.env("CARGO_BUILD_BUILD_DIR", &target);
    }
    Ok(cargo)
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
