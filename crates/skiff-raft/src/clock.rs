//! A node's monotonic clock, in nanoseconds since its start.
//!
//! A node on a real network uses a system clock that keeps counting while the machine is suspended,
//! or a lease could outlast its time. An in-process node, and one that starts under a paused clock,
//! uses the clock of its runtime, and so follows `tokio::time::pause` and `advance`.

use std::{sync::mpsc, time::Duration};

use skiff_replica as replica;
use tokio::time::Instant;

/// The longest real time for which one job stops a paused clock. A busy machine can stall a sync or
/// a thread for seconds, and every timeout expires at once when the hold ends.
const HOLD_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    Runtime(Instant),
    System(u64),
}

/// Keeps a paused clock from advancing by itself, until dropped.
pub(crate) struct Hold {
    _release: mpsc::Sender<()>,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self::Runtime(Instant::now())
    }

    pub(crate) fn start_system() -> Self {
        system_nanos().map_or_else(Self::start, Self::System)
    }

    pub(crate) fn now(self) -> replica::Instant {
        replica::Instant(match self {
            Self::Runtime(origin) => nanos(origin.elapsed()),
            Self::System(origin) => system_nanos().unwrap_or(origin).saturating_sub(origin),
        })
    }

    /// Converts an instant of this clock to a tokio instant.
    pub(crate) fn runtime_instant(self, at: replica::Instant) -> Instant {
        let (start, nanos) = match self {
            Self::Runtime(origin) => (origin, at.0),
            Self::System(_) => (Instant::now(), at.since(self.now())),
        };
        start + Duration::from_nanos(nanos).min(FOREVER)
    }

    /// Returns a hold for a job on another thread, if the clock has stood still since `earlier`.
    ///
    /// An idle runtime advances a paused clock to its next timer, so the job would seem to take
    /// seconds. Tokio does not do that while a blocking task runs.
    pub(crate) fn hold(self, earlier: replica::Instant) -> Option<Hold> {
        (matches!(self, Self::Runtime(_)) && self.now() == earlier).then(|| {
            let (release, released) = mpsc::channel();
            tokio::task::spawn_blocking(move || released.recv_timeout(HOLD_MAX));
            Hold { _release: release }
        })
    }
}

#[cfg(unix)]
fn system_nanos() -> Option<u64> {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let time = clock_gettime(ClockId::Boottime);
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let time = clock_gettime(ClockId::Monotonic);
    Duration::try_from(time).ok().map(nanos)
}

/// The standard clock of Windows keeps counting during sleep.
#[cfg(not(unix))]
const fn system_nanos() -> Option<u64> {
    None
}

/// Finds out whether the current runtime's clock is paused.
pub(crate) struct PauseProbe {
    /// The start of the probe on the runtime's clock.
    runtime_start: Instant,
    /// The start of the probe in real time.
    real_start: std::time::Instant,
}

impl PauseProbe {
    pub(crate) fn start() -> Self {
        Self { runtime_start: Instant::now(), real_start: std::time::Instant::now() }
    }

    /// Whether real time has passed since the start, but none on the runtime's clock.
    pub(crate) fn is_paused(&self) -> bool {
        !self.real_start.elapsed().is_zero() && self.runtime_start.elapsed().is_zero()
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

/// The wall clock in nanoseconds since the Unix epoch; zero before it.
pub(crate) fn unix_time() -> u64 {
    nanos(std::time::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// The number at which a restored or recovered instance continues now, if its data has `reached`.
#[must_use]
pub fn jump_from(reached: u64) -> u64 {
    replica::fencing::jump(reached, unix_time() / 1000)
}
