//! Timestamped progress lines, and a progress bar if stderr is a terminal.

use std::{
    fmt::Display,
    io::{IsTerminal, stderr},
    sync::Arc,
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use tokio::task::AbortHandle;

use super::ledger::Ledger;
use crate::output;

const BAR_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between progress lines when there is no bar.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Progress {
    started: Instant,
    /// Whether lines go to stderr, because stdout carries JSON.
    to_stderr: bool,
    bar: Option<ProgressBar>,
}

impl Progress {
    pub(crate) fn new(to_stderr: bool, commands: u64) -> Self {
        let style = output::style("{bar:40} {pos}/{len} acknowledged, {per_sec}");
        let bar = stderr().is_terminal().then(|| ProgressBar::new(commands).with_style(style));
        Self { started: Instant::now(), to_stderr, bar }
    }

    /// Lines on stdout, and no bar.
    pub(crate) fn lines_only() -> Self {
        Self { started: Instant::now(), to_stderr: false, bar: None }
    }

    pub(crate) fn line(&self, text: impl Display) {
        let line = format!("{:>7.3} s  {text}", self.started.elapsed().as_secs_f64());
        let print = || if self.to_stderr { output::note(&line) } else { output::line(&line) };
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// Shows the number of acknowledged commands until the guard is dropped.
    pub(crate) fn show_progress(&self, ledger: &Arc<Ledger>) -> ProgressGuard {
        let ledger = Arc::clone(ledger);
        let progress = self.clone();
        let interval = if self.bar.is_some() { BAR_INTERVAL } else { LINE_INTERVAL };
        let task = tokio::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                match &progress.bar {
                    Some(bar) => bar.set_position(ledger.count()),
                    None => progress.line(format_args!("{} acknowledged", ledger.count())),
                }
            }
        });
        ProgressGuard { task: task.abort_handle(), bar: self.bar.clone() }
    }
}

/// Stops the progress display when dropped.
pub(crate) struct ProgressGuard {
    task: AbortHandle,
    bar: Option<ProgressBar>,
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        self.task.abort();
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
