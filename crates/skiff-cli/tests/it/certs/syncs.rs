//! The directory syncs of `skiff cert`, with failures that `strace` injects.

use std::{
    fs,
    process::{Command, Output},
};

use super::Site;
use crate::{
    common::{SKIFF, finish, output_text},
    requirements::can_trace,
};

/// The directories in which `init` creates a name, relative to the working directory.
const DIRECTORIES: [&str; 5] = ["", "/new", "/new/certs", "/new/certs/ca", "/new/certs/a"];

/// Creates the tree `new/certs` while each sync of `directory` fails with `error`.
fn init(site: &Site, directory: &str, error: &str) -> Output {
    let root = site.path("").canonicalize().unwrap();
    let mut strace = Command::new("strace");
    strace.current_dir(&root).args(["-f", "-q", "--seccomp-bpf", "-o", "trace"]);
    strace.args(["-P", &format!("{}{directory}", root.display())]);
    strace.args(["-e", "trace=fsync", "-e", &format!("inject=fsync:error={error}")]);
    strace.args([SKIFF, "cert", "init", "new/certs", "--cluster=orders", "--nodes=a"]);
    finish(strace)
}

#[test]
fn init_fails_if_the_disk_cannot_store_a_new_name() {
    if !can_trace() {
        return;
    }
    for directory in DIRECTORIES {
        let site = Site::empty();
        // The second run finds the directories that the first one could not sync.
        let runs = if directory.starts_with("/new/certs/") { 1 } else { 2 };
        for _ in 0..runs {
            let output = init(&site, directory, "EIO");
            let text = output_text(&output);
            assert_eq!(output.status.code(), Some(1), "{directory}: {text}");
            assert!(text.contains("(os error 5)"), "{directory}: {text}");
        }
    }
}

#[test]
fn init_completes_if_a_directory_does_not_allow_syncs() {
    if !can_trace() {
        return;
    }
    for directory in DIRECTORIES {
        for error in ["EINVAL", "EACCES"] {
            let site = Site::empty();
            let output = init(&site, directory, error);
            let text = output_text(&output);
            assert!(output.status.success(), "{directory}: {text}");
            // Directories outside the tree are often unreadable, and cause no warning.
            let expected = usize::from(directory.starts_with("/new/certs"));
            let warnings = text.matches("warning: cannot sync").count();
            assert_eq!(warnings, expected, "{directory}: {text}");
            site.ok("show new/certs/a");
        }
    }
}

#[test]
fn the_removal_of_staged_keys_is_synced() {
    if !can_trace() {
        return;
    }
    let site = Site::new();
    let mut strace = Command::new("strace");
    strace.current_dir(&site.0).args(["-f", "-qq", "-y", "--seccomp-bpf", "-o", "trace"]);
    strace.args(["-e", "trace=fsync,unlinkat", SKIFF, "cert", "renew", "certs", "a"]);
    assert!(finish(strace).status.success());
    let trace = fs::read_to_string(site.path("trace")).unwrap();
    let (_, after_removal) = trace.rsplit_once("ca/staged").unwrap();
    assert!(after_removal.contains("fsync(") && after_removal.contains("certs/ca>"), "{trace}");
}
