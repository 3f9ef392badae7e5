//! The directory syncs of `skiff cert`, with failures that `strace` injects.

use std::process::{Command, Output};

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
        let output = init(&Site::empty(), directory, "EIO");
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(1), "{directory}: {text}");
        assert!(text.contains("(os error 5)"), "{directory}: {text}");
    }
}

#[test]
fn init_warns_once_if_a_directory_does_not_allow_syncs() {
    if !can_trace() {
        return;
    }
    for directory in DIRECTORIES {
        for error in ["EINVAL", "EACCES"] {
            let site = Site::empty();
            let output = init(&site, directory, error);
            let text = output_text(&output);
            assert!(output.status.success(), "{directory}: {text}");
            assert_eq!(text.matches("warning: cannot sync").count(), 1, "{directory}: {text}");
            site.ok("show new/certs/a");
        }
    }
}
