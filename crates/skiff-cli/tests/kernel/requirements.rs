//! Checks for the tools and privileges that a test needs, and reports those that are missing.

use std::{env, process::Command};

use rustix::process::geteuid;

use crate::common::{output_text, skip};

/// Whether `strace` is installed and may inject faults into a process that it starts.
pub(crate) fn can_trace() -> bool {
    let directory = tempfile::tempdir().unwrap();
    let mut strace = Command::new("strace");
    strace.args(["-ff", "-q", "--seccomp-bpf", "-e", "trace=fdatasync"]);
    strace.args(["-e", "inject=fdatasync:error=EIO", "-o"]).arg(directory.path().join("thread"));
    works(strace.arg("true"))
}

/// A command that needs root. It runs through `sudo -n` only if `SKIFF_TEST_SUDO=1` allows that.
pub(crate) fn privileged(program: &str) -> Command {
    if geteuid().is_root() || env::var_os("SKIFF_TEST_SUDO").is_none_or(|value| value != "1") {
        return Command::new(program);
    }
    let mut sudo = Command::new("sudo");
    sudo.args(["-n", program]);
    sudo
}

/// Returns whether the command succeeds. If it fails, reports the test as skipped.
pub(crate) fn works(command: &mut Command) -> bool {
    let failed = match command.output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => output_text(&output).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    skip(&format!("{command:?} fails: {failed}"));
    false
}
