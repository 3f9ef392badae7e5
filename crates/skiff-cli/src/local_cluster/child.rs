//! A node in a child process.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
};

use anyhow::Context;
use tokio::time::Instant;

use crate::{
    error::{Exit, Failure},
    platform,
};

/// Number of log lines shown when a node fails.
const TAIL_LINES: usize = 12;

pub(crate) struct Child {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) log: PathBuf,
    arguments: Vec<String>,
    process: Option<process::Child>,
    was_killed: bool,
}

impl Child {
    /// Starts `skiff serve`, with its data in `<dir>/<name>` and its output in `<dir>/<name>.log`.
    pub(crate) fn start(
        name: &str,
        address: &str,
        dir: &Path,
        extra: &[&str],
    ) -> Result<Self, Failure> {
        let data = dir.join(name);
        let base =
            ["--log", "info", "serve", "--stop-with-stdin", "--id", name, "--listen", address];
        let mut arguments: Vec<String> =
            base.iter().chain(extra).map(ToString::to_string).collect();
        arguments.extend(["--data-dir".to_owned(), data.display().to_string()]);
        let mut child = Self {
            name: name.to_owned(),
            address: address.to_owned(),
            log: dir.join(format!("{name}.log")),
            arguments,
            process: None,
            was_killed: false,
        };
        child.restart()?;
        Ok(child)
    }

    /// The process ID, unless the node was killed.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(process::Child::id)
    }

    /// Spawns the process.
    pub(crate) fn restart(&mut self) -> Result<(), Failure> {
        // Appending keeps the output of earlier runs, and lets `trim_output` shorten the file while
        // the node writes to it.
        let log = File::options().create(true).append(true).open(&self.log)?;
        let program = std::env::current_exe().context("cannot locate the skiff executable")?;
        let mut command = Command::new(program);
        // These variables configure the user's own node, not this one.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().to_ascii_uppercase().starts_with("SKIFF_") {
                command.env_remove(name);
            }
        }
        // On Ctrl-C this process stops its children itself.
        let process = platform::own_process_group(&mut command)
            .args(&self.arguments)
            // The child exits when this pipe closes, however the parent ends.
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start a node")?;
        self.process = Some(process);
        Ok(())
    }

    /// Kills the process and waits for it to exit.
    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        if let Some(mut process) = self.process.take() {
            self.was_killed = true;
            process.kill()?;
            // The data directory's lock and the port are free only once the process has exited.
            process.wait()?;
        }
        Ok(())
    }

    /// Fails if the process has exited. A node that was killed and then finds its port taken is
    /// restarted instead, until `deadline`.
    pub(crate) fn check_running(&mut self, deadline: Instant) -> Result<(), Failure> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(status) = process.try_wait()? else { return Ok(()) };
        let port_taken = status.code() == Some(Exit::Listen as i32);
        if port_taken && self.was_killed && Instant::now() < deadline {
            return self.restart();
        }
        let exit = if port_taken { Exit::Listen } else { Exit::Failed };
        let name = &self.name;
        let tail = self.log_tail();
        Err(Failure::new(exit, format_args!("{name} exited unexpectedly ({status}):\n{tail}")))
    }

    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines.len().saturating_sub(TAIL_LINES);
        lines[last..].iter().map(|line| format!("    {line}\n")).collect()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _dead_already = self.kill();
    }
}
