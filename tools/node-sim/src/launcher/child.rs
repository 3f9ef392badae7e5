//! Runs one plan in a child process. The plan goes to its standard input, the trace to the standard
//! output, and the report comes back as the last line of its standard error.

use std::{
    env,
    io::{self, Read, Write},
    process::{self, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::{
    failure::{Check, Failure},
    plan::Plan,
    run::{Report, Trace, run},
};

/// A thread that loops without a system call would stop the simulated clock for ever.
const REAL_TIME_MAX: Duration = Duration::from_secs(600);

/// The main function of a child.
pub(super) fn main(core: usize, trace: Trace) -> Result<()> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let plan = serde_json::from_str(&text)?;
    // The start of a thread takes a static lock, for which no simulated thread should have to wait.
    let (started, start) = mpsc::channel::<()>();
    thread::spawn(|| {
        drop(started);
        thread::sleep(REAL_TIME_MAX);
        eprintln!("no result within {REAL_TIME_MAX:?} of real time");
        process::abort();
    });
    let _disconnected = start.recv();
    skiff_sim_kernel::pin_to_core(core);
    let report = run(plan, trace);
    eprintln!("{}", serde_json::to_string(&report)?);
    Ok(())
}

pub(super) struct Child(process::Child);

impl Child {
    pub(super) fn start(plan: &Plan, core: usize, trace: Trace) -> Result<Self> {
        let trace = trace.to_possible_value().context("every level has a name")?;
        let mut command = Command::new(env::current_exe()?);
        command.args(["--child", &core.to_string(), "--trace", trace.get_name()]);
        // An error that captured a backtrace would read files, and so change the run.
        command.env("RUST_BACKTRACE", "0").env_remove("RUST_LIB_BACKTRACE");
        // One thread runs at a time, so further arenas would only cost page faults.
        command.env("GLIBC_TUNABLES", "glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=268435456");
        let spawned = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = spawned.context("cannot start a simulation")?;
        child.stdin.take().context("the input is a pipe")?.write_all(&serde_json::to_vec(plan)?)?;
        Ok(Self(child))
    }

    pub(super) fn report(self) -> Result<Report> {
        let output = self.0.wait_with_output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let report = errors.lines().last().and_then(|line| serde_json::from_str(line).ok());
        Ok(report.unwrap_or_else(|| {
            let message = format!("the process ended with {}: {}", output.status, errors.trim());
            let failure = Some(Failure { check: Check::Simulator, message });
            Report { hash: 0, simulated_ms: 0, system_calls: 0, failure }
        }))
    }
}
