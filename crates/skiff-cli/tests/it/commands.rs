//! Commands as scripts use them: in a shell, with pipes, redirections and a terminal.

#![cfg(unix)]

mod first_member;
mod pipes;
mod values;

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::common::{SKIFF, Server, free_address, output_text, path};

/// A temporary directory in which scripts run.
struct Shell {
    dir: tempfile::TempDir,
    /// The value of `SKIFF_NODES`.
    address: String,
}

impl Shell {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), address: free_address() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts the only member of a cluster on the data directory `name`.
    fn serve(&self, name: &str, options: &[&str]) -> Server {
        let dir = self.path(name);
        let args = ["--listen", &self.address, "--data-dir", path(&dir)];
        let mut server = Server::start(&[&args, options].concat());
        server.wait_for_line("leads");
        server
    }

    /// In the script, `client` is `skiff` with a timeout that suits a busy machine.
    fn command(&self, script: &str) -> Command {
        let programs = Path::new(SKIFF).parent().unwrap().display();
        let script = format!("client() {{ skiff \"$1\" --timeout 30s \"${{@:2}}\"; }}\n{script}");
        let mut command = Command::new("bash");
        command.args(["-eu", "-o", "pipefail", "-c", &script]).current_dir(&self.dir);
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
        command.env("SKIFF_NODES", &self.address).stdin(Stdio::null());
        command
    }

    /// Checks the script's exit code, and returns its stdout and stderr.
    #[track_caller]
    fn run(&self, script: &str, code: i32) -> (String, String) {
        let output = self.command(script).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}: {}", output_text(&output));
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        (text(&output.stdout), text(&output.stderr))
    }

    /// Returns the stdout of a script that succeeds.
    #[track_caller]
    fn stdout(&self, script: &str) -> String {
        self.run(script, 0).0
    }

    #[track_caller]
    fn fails(&self, script: &str, code: i32, message: &str) {
        let (_, stderr) = self.run(script, code);
        assert!(stderr.contains(message), "{script}: {stderr}");
        assert!(!stderr.trim_end().contains(|c: char| c.is_control() && c != '\n'), "{stderr:?}");
    }

    /// Returns what a command shows on a terminal.
    #[cfg(target_os = "linux")]
    #[track_caller]
    fn on_terminal(&self, command: &str, code: i32) -> String {
        self.run(&format!("TERM=xterm script -qec '{command}' /dev/null"), code).0
    }
}

/// Whether [`Shell::on_terminal`] works. Some distributions package `script` separately.
#[cfg(target_os = "linux")]
fn has_terminal() -> bool {
    let is_installed = Command::new("script").arg("--version").output().is_ok();
    if !is_installed {
        crate::common::skip("`script` of util-linux is not installed");
    }
    is_installed
}
