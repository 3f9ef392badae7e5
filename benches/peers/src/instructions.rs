//! Counts this process's user-space instructions, with hardware counters or Callgrind.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{self, Command},
};

use anyhow::{Context, Result, ensure};
use perf_event::{Builder, events::Hardware};

pub(crate) enum Counter {
    Hardware(perf_event::Counter),
    /// Instrumentation is on only while counting, which makes the rest several times faster.
    Callgrind {
        dir: PathBuf,
        dumps: u32,
    },
}

/// The command that runs a program under Callgrind, with its output in `dir`.
pub(crate) fn callgrind(dir: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind", "--instr-atstart=no"]);
    command.arg(format!("--callgrind-out-file={}", dir.join("counts").display()));
    command
}

impl Counter {
    /// Counts this thread and the threads that it starts later.
    pub(crate) fn hardware() -> Result<Self> {
        let mut builder = Builder::new().kind(Hardware::INSTRUCTIONS);
        builder.inherit(true);
        Ok(Self::Hardware(builder.build()?))
    }

    /// For a process that was started by [`callgrind`] with the same `dir`.
    pub(crate) const fn under_callgrind(dir: PathBuf) -> Self {
        Self::Callgrind { dir, dumps: 0 }
    }

    /// Returns the output of `work` and the instructions executed meanwhile.
    pub(crate) async fn count<T>(&mut self, work: impl Future<Output = T>) -> Result<(T, u64)> {
        match self {
            Self::Hardware(counter) => {
                let before = counter.read()?;
                counter.enable()?;
                let output = work.await;
                counter.disable()?;
                Ok((output, counter.read()? - before))
            }
            Self::Callgrind { dir, dumps } => {
                monitor(&["instrumentation", "on", "-c", "zero"])?;
                let output = work.await;
                monitor(&["dump", "-c", "instrumentation", "off"])?;
                *dumps += 1;
                let dump = fs::read_to_string(dir.join(format!("counts.{dumps}")))?;
                let total = dump.lines().find_map(|line| line.strip_prefix("totals:"));
                Ok((output, total.context("the Callgrind dump has no total")?.trim().parse()?))
            }
        }
    }
}

/// Sends monitor commands to the Callgrind that runs this process.
fn monitor(commands: &[&str]) -> Result<()> {
    let pid = format!("--pid={}", process::id());
    let output =
        Command::new("vgdb").arg(pid).args(commands).output().context("cannot run vgdb")?;
    ensure!(output.status.success(), "vgdb failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
