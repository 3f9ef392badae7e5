//! Finds the example's executable. `cargo test --workspace` builds it, but `--test it` does not.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
    time::SystemTime,
};

use crate::common::{SKIFF, output_text};

pub(super) static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
    let program = Path::new(SKIFF).with_file_name("examples").join("lock_service");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let crates = fs::read_dir(root.join("crates")).unwrap().map(|entry| entry.unwrap().path());
    let is_linked = |dir: &PathBuf| !dir.ends_with("skiff-cli");
    let libraries = crates.filter(is_linked).map(|dir| dir.join("src"));
    let others =
        ["Cargo.lock", "crates/skiff-raft/examples/lock_service.rs"].map(|it| root.join(it));
    if libraries.chain(others).any(|source| modified(&source) >= modified(&program)) {
        build(&root);
    }
    program
});

/// The latest modification of a file, or of any file in a directory.
fn modified(path: &Path) -> Option<SystemTime> {
    match fs::read_dir(path) {
        Ok(entries) => entries.filter_map(|entry| modified(&entry.ok()?.path())).max(),
        Err(_) => path.metadata().ok()?.modified().ok(),
    }
}

fn build(root: &Path) {
    let mut cargo = Command::new(env!("CARGO"));
    // With any other selection, Cargo would compile the dependencies again with other settings.
    cargo.args(["build", "--locked", "--workspace", "--test", "it", "--example", "lock_service"]);
    cargo.arg("--target-dir").arg(Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap());
    if Path::new(SKIFF).parent().unwrap().ends_with("release") {
        cargo.arg("--release");
    }
    // Cargo sets these for a test. The build script of ring would see a change and run again.
    for (name, _) in env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let output = cargo.current_dir(root).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}
