//! A node's monotonic clock, in nanoseconds since its start. It is the clock of the runtime that
//! runs the driver, so it follows `tokio::time::pause` and `advance`.

use std::{sync::mpsc, time::Duration};

use skiff_replica as replica;
use tokio::time::Instant;

/// The longest real time for which one job stops a paused clock.
const HOLD_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

/// Keeps a paused clock from advancing by itself, until dropped.
pub(crate) struct Hold {
    _release: mpsc::Sender<()>,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    pub(crate) fn now(self) -> replica::Instant {
        replica::Instant(nanos(self.origin.elapsed()))
    }

    /// Converts an instant of this clock to a tokio instant.
    pub(crate) fn runtime_instant(self, at: replica::Instant) -> Instant {
        self.origin + Duration::from_nanos(at.0).min(FOREVER)
    }

    /// Returns a hold for a job on another thread, if the clock has stood still since `earlier`.
    ///
    /// An idle runtime advances a paused clock to its next timer, so the job would seem to take
    /// seconds. Tokio does not do that while a blocking task runs.
    pub(crate) fn hold(self, earlier: replica::Instant) -> Option<Hold> {
        (self.now() == earlier).then(|| {
            let (release, released) = mpsc::channel();
            tokio::task::spawn_blocking(move || released.recv_timeout(HOLD_MAX));
            Hold { _release: release }
        })
    }
}

/// Finds out whether the current runtime's clock is paused.
pub(crate) struct PauseProbe(Instant, std::time::Instant);

impl PauseProbe {
    pub(crate) fn start() -> Self {
        Self(Instant::now(), std::time::Instant::now())
    }

    /// Whether real time has passed since the start, but none on the runtime's clock.
    pub(crate) fn is_paused(&self) -> bool {
        !self.1.elapsed().is_zero() && self.0.elapsed().is_zero()
    }
}

/// Thirty years: effectively unlimited, yet too short to overflow any clock.
pub(crate) const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The instant `timeout` from now, on the caller's runtime.
pub(crate) fn deadline_after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(FOREVER)
}

/// A duration in nanoseconds, saturating at 584 years.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
