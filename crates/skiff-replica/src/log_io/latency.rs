//! Measures how long the log's writes take to become durable.

use skiff_core::Instant;

/// The durations of the latest writes. The core has at most one write in flight.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    started_at: Option<Instant>,
    /// In nanoseconds, newest first. Zero until that many writes have completed.
    latest: [u64; 2],
    done_at: Option<Instant>,
}

impl Latency {
    pub(super) const fn write_started(&mut self, now: Instant) {
        self.started_at = Some(now);
    }

    pub(super) fn write_done(&mut self, now: Instant) {
        if let Some(at) = self.started_at.take() {
            self.latest = [now.since(at), self.latest[0]];
            self.done_at = Some(now);
        }
    }

    /// The shorter of the last two writes, in nanoseconds, so that one outlier does not count. It
    /// is zero once the log has been idle for `max_age`, because the disk may have recovered.
    pub(crate) fn sustained(&self, now: Instant, max_age: u64) -> u64 {
        let is_recent = self.done_at.is_some_and(|at| now.since(at) < max_age);
        if is_recent || self.started_at.is_some() { self.latest[0].min(self.latest[1]) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_rises_after_two_slow_writes_and_falls_after_one_fast_write() {
        let mut latency = Latency::default();
        let mut now = Instant(0);
        for (duration, sustained) in [(90, 0), (1, 1), (80, 1), (70, 70), (95, 70), (2, 2)] {
            latency.write_started(now);
            latency.write_done(now.after(duration));
            assert_eq!(
                latency.sustained(now.after(999), 1_000),
                sustained,
                "after a write of {duration}"
            );
            assert_eq!(latency.sustained(now.after(duration + 1_000), 1_000), 0, "when idle");
            now = now.after(1_000);
        }
    }
}
