//! Progress bars for simulations, and their interruption by a signal.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use indicatif::{ProgressBar, ProgressStyle};
use signal_hook::consts::{SIGINT, SIGTERM};
use skiff_sim::Totals;

use super::Failure;

/// A bar up to `count`, or a plain counter if the total is unknown.
pub(super) fn bar(count: Option<u64>) -> ProgressBar {
    let bar = count.map_or_else(ProgressBar::new_spinner, ProgressBar::new);
    let template = if count.is_some() {
        "{elapsed_precise} {bar:30} {pos}/{len} {msg}  {eta} left"
    } else {
        "{elapsed_precise} {pos} {msg}"
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

pub(super) struct Progress {
    bar: ProgressBar,
    started: Instant,
}

impl Progress {
    pub(super) fn new(count: Option<u64>) -> Self {
        Self { bar: bar(count), started: Instant::now() }
    }

    #[expect(clippy::cast_precision_loss, reason = "only for display")]
    pub(super) fn show(&self, totals: &Totals) {
        self.bar.set_position(totals.seeds);
        let seconds = self.started.elapsed().as_secs_f64();
        let events = totals.events as f64 / seconds;
        let simulated = totals.simulated as f64 / 1e9 / seconds;
        let failed = totals.failed.len();
        self.bar.set_message(format!(
            "seeds, {:.0}k events/s, {simulated:.0} times real time, {failed} failed",
            events / 1e3
        ));
    }

    pub(super) fn end(&self) {
        self.bar.finish_and_clear();
    }
}

/// Catches Ctrl-C and SIGTERM. The closure returns `true` once either has arrived.
pub(super) fn interrupted() -> Result<impl Fn() -> bool + Sync, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&flag))?;
    }
    #[cfg(windows)]
    signal_hook::flag::register(signal_hook::consts::SIGBREAK, Arc::clone(&flag))?;
    Ok(move || flag.load(Ordering::Relaxed))
}
