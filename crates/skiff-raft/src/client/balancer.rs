//! Decides when to dial an address again in order to reach another node behind a load balancer.

use std::time::Duration;

use tokio::time::Instant;

const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(2);

/// An address that differs from the one its node advertises may be a load balancer, or merely
/// another name. The delay between redials doubles as long as they reach the same node.
pub(super) struct Redials {
    dialled_at: Instant,
    /// The address that the previous connection's node advertised.
    previous: String,
    delay: Duration,
}

impl Redials {
    pub(super) fn first() -> Self {
        Self { dialled_at: Instant::now(), previous: String::new(), delay: DELAY_MIN }
    }

    /// Whether the previous connection led to the node `advertised` too.
    pub(super) fn has_just_reached(&self, advertised: &str) -> bool {
        advertised == self.previous
    }

    /// Returns the record for the next connection, if this one to the node `advertised` is old
    /// enough to be replaced.
    pub(super) fn next(&self, advertised: &str) -> Option<Self> {
        let delay =
            if advertised == self.previous { DELAY_MAX.min(self.delay * 2) } else { DELAY_MIN };
        (self.dialled_at.elapsed() >= delay).then(|| Self {
            dialled_at: Instant::now(),
            previous: advertised.to_owned(),
            delay,
        })
    }
}
