//! Times the log's writes for the node's status. It uses the driver's time and reads no clock.

use std::collections::VecDeque;

use skiff_replica::{Instant, core::WriteId};

use crate::status::{LogWrite, MILLISECOND};

/// Finished writes say nothing about the disk after this long without another.
const RECENT: u64 = 15_000 * MILLISECOND;

#[derive(Default)]
pub(crate) struct WriteTimes {
    /// The writes in flight, oldest first.
    in_flight: VecDeque<StartedWrite>,
    /// The last writes, newest first. Their median ignores a single outlier.
    last: [LogWrite; 3],
    ended_at: Option<Instant>,
}

/// A write that has not ended yet.
#[derive(Clone, Copy)]
struct StartedWrite {
    /// The ID under which its end is reported.
    id: WriteId,
    /// When the write started.
    since: Instant,
    /// The size of the write.
    bytes: u64,
}

impl WriteTimes {
    pub(super) fn start(&mut self, write: WriteId, bytes: usize, now: Instant) {
        self.in_flight.push_back(StartedWrite { id: write, since: now, bytes: bytes as u64 });
    }

    /// Ends this write and all earlier ones.
    pub(super) fn end(&mut self, write: WriteId, now: Instant) {
        let Some(at) = self.in_flight.iter().rposition(|one| one.id == write) else { return };
        let Some(StartedWrite { since, bytes, .. }) = self.in_flight.drain(..=at).next_back()
        else {
            return;
        };
        let [newest, previous, _] = self.last;
        self.last = [LogWrite { ms: now.since(since) / MILLISECOND, bytes }, newest, previous];
        self.ended_at = Some(now);
    }

    pub(crate) fn recent(&self, now: Instant) -> Option<LogWrite> {
        let mut sorted = self.last;
        sorted.sort_unstable();
        let [_, median, _] = sorted;
        self.ended_at.filter(|at| now.since(*at) < RECENT).map(|_| median)
    }

    pub(crate) fn pending(&self, now: Instant) -> Option<LogWrite> {
        let StartedWrite { since, bytes, .. } = *self.in_flight.front()?;
        Some(LogWrite { ms: now.since(since) / MILLISECOND, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_write_is_an_outlier_and_two_are_not() {
        let mut times = WriteTimes::default();
        let mut now = Instant(0);
        let medians = [2, 3, 900, 800, 1, 1].map(|ms| {
            times.start(WriteId::default(), 0, now);
            now = now.after(ms * MILLISECOND);
            assert_eq!(times.pending(now).map(|write| write.ms), Some(ms));
            times.end(WriteId::default(), now);
            times.recent(now).unwrap().ms
        });
        assert_eq!(medians, [0, 2, 3, 800, 800, 1]);
        assert_eq!((times.pending(now), times.recent(now.after(RECENT))), (None, None));
    }
}
