//! Progress of long work, shown on stderr only if that is a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

const TICK: Duration = Duration::from_millis(200);

/// A spinner that becomes a bar once the amount of work is known. Dropping it clears the line.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn start(activity: &'static str, is_quiet: bool) -> Self {
        let bar = if is_quiet { ProgressBar::hidden() } else { ProgressBar::no_length() };
        if !bar.is_hidden() {
            bar.set_style(style("{spinner} {msg}, {elapsed}"));
            bar.set_message(activity);
            bar.enable_steady_tick(TICK);
        }
        Self(bar)
    }

    /// Reports the bytes that were processed, and their total.
    pub(crate) fn update(&self, activity: &'static str, done: u64, total: u64) {
        // The first update turns the spinner into a bar. The time spent waiting must not count
        // towards the estimate.
        if self.0.length().is_none() {
            let template = "{msg} {bar:20} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
            self.0.set_style(style(template));
            self.0.reset_eta();
        }
        self.0.set_length(total);
        self.0.set_position(done);
        self.0.set_message(activity);
    }

    /// Reports further bytes, of a total that may be an estimate.
    pub(crate) fn advance(&self, bytes: u64) {
        self.0.set_position((self.0.position() + bytes).min(self.0.length().unwrap_or(u64::MAX)));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

pub(crate) fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}
