//! Measures how long the log's writes take to become durable.
//!
//! A voter is unfit to lead if each of its last two writes took over a third of
//! `max_election_timeout`. It becomes fit again after a faster write, or once its log has been idle
//! for twenty times that timeout. Its priority has no effect while two slow writes lie within the
//! last ten times that timeout. `membership/fitness.rs` applies these rules.
//!
//! A transfer can still fail, and depose the leader, in two cases: a slow target has not written
//! twice since it started, or the disks of the other voters are slow.

use skiff_core::Instant;

use crate::local::Local;

/// The target of a transfer must fit this many log writes into `max_election_timeout`: the one in
/// flight, the remaining entries, and its vote. A slower target risks that the leader appends
/// entries again, so that the target's election deposes the leader but fails.
const TRANSFER_WRITES: u64 = 3;

/// An outrun disk has recovered once this many writes in a row were quicker by this factor.
const RECOVERY_WRITES: u32 = 5;
const RECOVERY_FACTOR: u64 = 3;

/// The longest log write that is quick enough for the target of a transfer.
pub(crate) const fn write_limit(local: &Local) -> u64 {
    local.timeouts.election / TRANSFER_WRITES
}

/// The durations of the latest writes. The core has at most one write in flight.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    started_at: Option<Instant>,
    /// In nanoseconds, newest first. Zero until that many writes have completed.
    latest: [u64; 2],
    done_at: Option<Instant>,
    /// When the last two slow writes completed, newest first.
    slow_at: [Option<Instant>; 2],
    outrun: Option<Outrun>,
}

/// The state of a disk for which its node has transferred leadership.
#[derive(Clone, Copy, Debug)]
struct Outrun {
    /// The duration of a write at that time.
    latency: u64,
    quick_writes: u32,
}

impl Latency {
    pub(super) const fn write_started(&mut self, now: Instant) {
        self.started_at = Some(now);
    }

    /// A write that took longer than `limit` counts as slow.
    pub(super) fn write_done(&mut self, now: Instant, limit: u64) {
        if let Some(at) = self.started_at.take() {
            self.latest = [now.since(at), self.latest[0]];
            self.done_at = Some(now);
            if now.since(at) > limit {
                self.slow_at = [Some(now), self.slow_at[0]];
            }
            if let Some(outrun) = &mut self.outrun {
                let is_quick = now.since(at) <= outrun.latency / RECOVERY_FACTOR;
                outrun.quick_writes = if is_quick { outrun.quick_writes + 1 } else { 0 };
            }
            self.outrun.take_if(|outrun| outrun.quick_writes >= RECOVERY_WRITES);
        }
    }

    pub(super) fn set_outrun(&mut self) {
        let latency = self.latest[0].max(self.latest[1]);
        self.outrun = Some(Outrun { latency, quick_writes: 0 });
    }

    /// Whether the disk has not recovered since its node transferred leadership because of it. An idle
    /// log counts as recovered, as in [`sustained`](Self::sustained).
    pub(crate) fn is_outrun(&self, now: Instant, max_age: u64) -> bool {
        self.outrun.is_some() && self.is_active(now, max_age)
    }

    /// A disk is erratic while two slow writes have completed within the last `period`, even
    /// with quick ones between. Returns when that ends, or `None` if the disk is not erratic.
    pub(crate) fn erratic_until(&self, now: Instant, period: u64) -> Option<Instant> {
        let end = self.slow_at[1]?.after(period);
        (now < end).then_some(end)
    }

    fn is_active(&self, now: Instant, max_age: u64) -> bool {
        self.started_at.is_some() || self.done_at.is_some_and(|at| now.since(at) < max_age)
    }

    /// The shorter of the last two writes, in nanoseconds, so that one outlier does not count. It
    /// is zero once the log has been idle for `max_age`, because the disk may have recovered.
    pub(crate) fn sustained(&self, now: Instant, max_age: u64) -> u64 {
        if self.is_active(now, max_age) { self.latest[0].min(self.latest[1]) } else { 0 }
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
            latency.write_done(now.after(duration), 50);
            assert_eq!(
                latency.sustained(now.after(999), 1_000),
                sustained,
                "after a write of {duration}"
            );
            assert_eq!(latency.sustained(now.after(duration + 1_000), 1_000), 0, "when idle");
            now = now.after(1_000);
        }
    }

    #[test]
    fn a_disk_is_erratic_while_two_of_its_slow_writes_are_recent() {
        let mut latency = Latency::default();
        let mut now = Instant(0);
        let end = Some(Instant(440));
        for (duration, until) in
            [(90, None), (1, None), (80, end), (1, end), (1, None), (50, None), (70, None)]
        {
            latency.write_started(now);
            latency.write_done(now.after(duration), 50);
            assert_eq!(latency.erratic_until(now.after(100), 350), until, "at {now:?}");
            now = now.after(100);
        }
    }

    #[test]
    fn an_outrun_disk_recovers_by_several_quick_writes_or_by_idleness() {
        let mut latency = Latency { latest: [500, 500], ..Latency::default() };
        latency.set_outrun();
        let now = Instant(0);
        for duration in [1, 1, 1, 1, 400, 100, 100, 100, 100] {
            latency.write_started(now);
            latency.write_done(now.after(duration), 50);
            assert!(latency.is_outrun(now.after(999), 1_000));
            assert!(!latency.is_outrun(now.after(2_000), 1_000));
        }
        latency.write_started(now);
        latency.write_done(now.after(100), 50);
        assert!(!latency.is_outrun(now.after(999), 1_000));
    }
}
