//! Counts rejected peers, and rate-limits the events about them.

use std::collections::BTreeMap;

use skiff_core::Instant;

use crate::{event::Refusal, local::SECOND};

/// The interval between reports of the same rejection.
const INTERVAL: u64 = 10 * SECOND;
/// Bounds the memory that rejected peers can occupy.
const ADDRESSES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Rejections {
    count: u64,
    /// The latest report, by the address of the peer.
    reported: BTreeMap<String, Report>,
}

/// A rejection that was reported.
#[derive(Debug)]
struct Report {
    /// Why the peer was rejected.
    reason: Refusal,
    /// When the rejection was reported.
    at: Instant,
}

impl Rejections {
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) const fn count_one(&mut self) {
        self.count += 1;
    }

    /// Counts a rejection. Returns whether it should be reported.
    pub(super) fn record(&mut self, now: Instant, address: &str, reason: &Refusal) -> bool {
        self.count += 1;
        let known = self.reported.get(address);
        if known.is_some_and(|last| last.reason == *reason && now.since(last.at) < INTERVAL) {
            return false;
        }
        if known.is_none() && self.reported.len() >= ADDRESSES {
            self.reported.retain(|_, report| now.since(report.at) < INTERVAL);
            if self.reported.len() >= ADDRESSES {
                return false;
            }
        }
        self.reported.insert(address.to_owned(), Report { reason: reason.clone(), at: now });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_rejection_is_rate_limited_but_always_counted() {
        let mut rejections = Rejections::default();
        let one = Refusal::Protocol { what: "a" };
        let other = Refusal::Protocol { what: "b" };
        assert!(rejections.record(Instant(0), "here", &one));
        assert!(!rejections.record(Instant(1), "here", &one));
        assert!(rejections.record(Instant(2), "here", &other));
        assert!(rejections.record(Instant(2), "there", &other));
        assert!(rejections.record(Instant(2 + INTERVAL), "here", &other));
        assert_eq!(rejections.count(), 5);
    }

    #[test]
    fn a_flood_from_many_addresses_is_bounded() {
        let mut rejections = Rejections::default();
        let reason = Refusal::Protocol { what: "a" };
        for number in 0..10 * ADDRESSES {
            rejections.record(Instant(1), &number.to_string(), &reason);
        }
        assert_eq!(rejections.reported.len(), ADDRESSES);
    }
}
