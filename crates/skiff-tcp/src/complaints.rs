//! Rate-limits the warnings about each peer.

use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use crate::lock::lock;

/// The minimum interval between warnings about one peer.
const INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of tracked peers.
const PEERS: usize = 1024;

/// The time of the last warning about each peer.
#[derive(Debug, Default)]
pub(crate) struct Complaints {
    last: Mutex<HashMap<String, Instant>>,
}

impl Complaints {
    /// Whether a warning about `peer` may be logged now.
    pub(crate) fn may(&self, peer: &str) -> bool {
        self.may_at(peer, Instant::now())
    }

    fn may_at(&self, peer: &str, now: Instant) -> bool {
        let mut last = lock(&self.last);
        let recent = |at: &Instant| now.saturating_duration_since(*at) < INTERVAL;
        if last.get(peer).is_some_and(recent) {
            return false;
        }
        if last.len() >= PEERS {
            last.retain(|_, at| recent(at));
        }
        // Warnings about peers beyond the limit are dropped.
        let has_space = last.len() < PEERS;
        if has_space {
            last.insert(peer.to_owned(), now);
        }
        has_space
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_to_one_per_peer_per_interval() {
        let complaints = Complaints::default();
        let now = Instant::now();
        assert!(complaints.may_at("a", now));
        assert!(!complaints.may_at("a", now + INTERVAL / 2));
        assert!(complaints.may_at("b", now + INTERVAL / 2));
        assert!(complaints.may_at("a", now + INTERVAL));
    }

    #[test]
    fn many_peers_take_bounded_memory() {
        let complaints = Complaints::default();
        let now = Instant::now();
        let said = (0..PEERS * 2).filter(|peer| complaints.may_at(&peer.to_string(), now)).count();
        assert_eq!(said, PEERS);
        assert!(complaints.may_at("another", now + INTERVAL), "the old ones are forgotten");
    }
}
