//! Runs a measurement in a fresh process, so that it inherits no heap and no threads.

use std::{
    env,
    io::Read,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::{libraries::Trial, logs, suites::scaling::Windows};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job {
    Memory(Trial),
    Scaling(Windows),
    Log(logs::Trial),
}

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _already_exited = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Runs `job` in a child, under `wrapper` if given, and returns its figures.
pub(crate) async fn run(job: &Job, wrapper: Option<Command>, limit: Duration) -> Result<Vec<f64>> {
    let program = env::current_exe()?;
    let mut command = match wrapper {
        Some(mut wrapper) => {
            wrapper.arg(program);
            wrapper
        }
        None => Command::new(program),
    };
    command.arg("--child").arg(serde_json::to_string(job)?).stdout(Stdio::piped());
    let spawned = command.spawn();
    let mut child =
        Process(spawned.with_context(|| format!("cannot start {:?}", command.get_program()))?);
    let mut stdout = child.0.stdout.take().context("the child has no stdout")?;
    let output = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        stdout.read_to_string(&mut text).map(|_| text)
    });
    let output = tokio::time::timeout(limit, output).await.context("the child timed out")???;
    let status = child.0.wait()?;
    ensure!(status.success(), "the child ended with {status}");
    serde_json::from_str::<Result<_, String>>(&output)?.map_err(anyhow::Error::msg)
}

/// The child's side of [`run`].
pub(crate) fn serve(job: &str) -> Result<()> {
    let result = match serde_json::from_str(job)? {
        Job::Memory(trial) => trial.run().map(|rate| vec![rate]),
        Job::Scaling(windows) => windows.run(),
        Job::Log(trial) => trial.run(),
    };
    println!("{}", serde_json::to_string(&result.map_err(|error| format!("{error:#}")))?);
    Ok(())
}
