//! The programs of the workspace's examples. `cargo test` builds them, unless it runs with `--test`.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
    time::SystemTime,
};

use crate::process::output_text;

/// The path of an example's program. Builds the program if it is missing or older than a source.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    // A test that restarts a node must neither wait for Cargo again nor get another program.
    static CHECKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    let test = env::current_exe().unwrap();
    let profile = test.ancestors().nth(2).unwrap();
    let program = profile.join("examples").join(name).with_extension(env::consts::EXE_EXTENSION);
    let mut checked = CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
    if !checked.contains(name) {
        let built = modified(&program);
        if sources().iter().any(|source| modified(source) >= built) {
            build(name, profile);
        }
        checked.insert(name.to_owned());
    }
    program
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// The files and directories on which an example may depend.
fn sources() -> Vec<PathBuf> {
    let mut sources = vec![root().join("Cargo.toml"), root().join("Cargo.lock")];
    for entry in fs::read_dir(root().join("crates")).unwrap() {
        let package = entry.unwrap().path();
        // No example links the program.
        if !package.ends_with("skiff-cli") {
            sources.extend(["Cargo.toml", "src", "examples"].map(|part| package.join(part)));
        }
    }
    sources
}

/// The latest modification of a file, or of any file in a directory.
fn modified(path: &Path) -> Option<SystemTime> {
    match fs::read_dir(path) {
        Ok(entries) => entries.filter_map(|entry| modified(&entry.ok()?.path())).max(),
        Err(_) => path.metadata().ok()?.modified().ok(),
    }
}

fn build(name: &str, profile: &Path) {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--locked", "--workspace", "--example", name]);
    cargo.arg("--target-dir").arg(profile.parent().unwrap());
    if !profile.ends_with("debug") {
        cargo.arg("--profile").arg(profile.file_name().unwrap());
    }
    // Cargo sets these for a test. The build script of ring would see a change and run again.
    for (variable, _) in env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes.iter().any(|prefix| variable.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(variable);
        }
    }
    let output = cargo.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}
