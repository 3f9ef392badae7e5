//! Passes the command line to the copy of the workspace that contains the mutants.

use std::{env, io, path::Path, process::Command};

use crate::sim::{Failure, Sim};

const COMMAND: &str = "cargo run --release --features mutants -- sim --mutants";

pub(in crate::sim) fn run(_: &Sim) -> Result<(), Failure> {
    if !cfg!(feature = "mutants") {
        return Err(Failure::usage(format!(
            "this build contains no mutants; run them with:\n  {COMMAND}"
        )));
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    if !root.join("mutants/setup.toml").is_file() {
        return Err(Failure::usage(format!(
            "the mutants are built from a checkout of the Skiff repository, and there is none \
             around {}; in a checkout, run:\n  {COMMAND}",
            env!("CARGO_MANIFEST_DIR")
        )));
    }
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["run", "--package", "skiff-mutants", "--manifest-path"]);
    cargo.arg(root.join("Cargo.toml")).args(["--", "run"]).args(env::args_os().skip(1));
    let error = exec(&mut cargo);
    Err(Failure::failed(format!("cannot run Cargo to build the mutants: {error}")))
}

/// Replaces this process, so that signals and the exit code pass through. Returns only on failure.
#[cfg(unix)]
fn exec(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

/// Runs `command` and exits with its exit code. Returns only on failure.
#[cfg(not(unix))]
fn exec(command: &mut Command) -> io::Error {
    match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
