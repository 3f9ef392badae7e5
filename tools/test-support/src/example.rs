//! The programs of the workspace's examples.

use std::{env, path::PathBuf, process::Command};

/// The path of an example's program. `cargo test` has built it, unless it ran with `--test`.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    let test = env::current_exe().unwrap();
    let profile = test.ancestors().nth(2).unwrap();
    let program = profile.join("examples").join(name).with_extension(env::consts::EXE_EXTENSION);
    if !program.exists() {
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--offline", "--locked", "--workspace", "--example", name]);
        build.args(profile.ends_with("release").then_some("--release"));
        assert!(build.status().unwrap().success());
    }
    program
}
