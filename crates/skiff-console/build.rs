//! Exposes the Git commit as `SKIFF_COMMIT`, for `skiff --version` and for replaying simulations,
//! and the optimisation level as `SKIFF_OPT_LEVEL`.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    for name in ["HEAD", "logs/HEAD"] {
        // Watching a missing file would rebuild the crate on every run.
        if let Some(path) = rev_parse(["--git-path", name]).filter(|path| Path::new(path).exists())
        {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    let commit = rev_parse(["--short=12", "HEAD"]);
    println!("cargo:rustc-env=SKIFF_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo:rustc-env=SKIFF_OPT_LEVEL={}", env::var("OPT_LEVEL").unwrap_or_default());
}

fn rev_parse(args: [&str; 2]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
