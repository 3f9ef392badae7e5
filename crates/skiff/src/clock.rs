//! A node's monotonic clock, in nanoseconds since its start.

use std::time::{Duration, Instant};

use skiff_replica as replica;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    pub(crate) fn now(self) -> replica::Instant {
        replica::Instant(nanos(self.origin.elapsed()))
    }

    /// The instant `duration` from now.
    pub(crate) fn after(self, duration: Duration) -> replica::Instant {
        self.now().after(nanos(duration))
    }

    /// Converts an instant of this clock to a tokio instant.
    pub(crate) fn runtime_instant(self, at: replica::Instant) -> tokio::time::Instant {
        (self.origin + Duration::from_nanos(at.0).min(FOREVER)).into()
    }
}

/// Thirty years: effectively unlimited, yet too short to overflow any clock.
pub(crate) const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// A duration in nanoseconds, saturating at 584 years.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
