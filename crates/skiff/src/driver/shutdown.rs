//! How long the end of a node may take. Whoever waits for it waits longer than all of it together.

use std::time::Duration;

use skiff_replica::LEAVING_TIMEOUTS;

use crate::options::Options;

/// At the end, snapshots that are being written are waited for no longer than this.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// A machine that is durable by itself is waited for no longer than this: it makes its last mark.
pub(crate) const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// What else there is to do takes moments, unless a disk hangs.
const MARGIN: Duration = Duration::from_secs(5);

/// So long [`Node::stop`](crate::Node::stop) waits.
pub(crate) fn stop_timeout(options: &Options, is_durable: bool) -> Duration {
    let leaving = options.max_election_timeout.saturating_mul(LEAVING_TIMEOUTS);
    let machine = if is_durable { CHECKPOINT_TIMEOUT } else { Duration::ZERO };
    leaving.saturating_add(SNAPSHOT_TIMEOUT + MARGIN + machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_stops_a_node_waits_for_all_that_it_waits_for() {
        let slow = Options { max_election_timeout: Duration::from_secs(3), ..Options::default() };
        for options in [Options::default(), slow] {
            let leaving = 5 * options.max_election_timeout;
            assert!(stop_timeout(&options, false) > leaving + SNAPSHOT_TIMEOUT);
            assert!(stop_timeout(&options, true) > leaving + SNAPSHOT_TIMEOUT + CHECKPOINT_TIMEOUT);
        }
    }
}
