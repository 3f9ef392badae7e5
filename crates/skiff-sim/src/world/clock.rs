//! A node's clock, with offset and drift.

use skiff_replica::Instant;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    offset: u64,
    /// Drift in parts per million; positive is fast.
    drift: i64,
}

const MILLION: i128 = 1_000_000;

impl Clock {
    pub(crate) const fn new(offset: u64, drift: i64) -> Self {
        Self { offset, drift }
    }

    /// The clock's reading at simulated time `now`.
    pub(crate) fn read(self, now: u64) -> Instant {
        if self.drift == 0 {
            return Instant(self.offset.saturating_add(now));
        }
        let passed = i128::from(now) * (MILLION + i128::from(self.drift)) / MILLION;
        Instant(self.offset.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX)))
    }

    /// The earliest simulated time at which the clock reads at least `reading`.
    pub(crate) fn when(self, reading: Instant) -> u64 {
        if self.drift == 0 {
            return reading.0.saturating_sub(self.offset);
        }
        let passed = i128::from(reading.0.saturating_sub(self.offset));
        let rate = MILLION + i128::from(self.drift);
        u64::try_from((passed * MILLION + rate - 1) / rate).unwrap_or(u64::MAX)
    }

    pub(crate) const fn jump_forward(&mut self, nanos: u64) {
        self.offset = self.offset.saturating_add(nanos);
    }
}
