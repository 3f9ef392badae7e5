//! The heartbeat interval and the election timeouts of `skiff serve`.
//!
//! The three values constrain each other: the heartbeat interval must be below the minimum election
//! timeout, which must not exceed the maximum. A fixed default would conflict with many values of
//! the other two, so each value that is not set follows those that are.
//!
//! A derived minimum is 1 s or three heartbeat intervals, whichever is longer. If the maximum is
//! set, the minimum is at most half of it, but at least 150 ms if the maximum allows that. If the
//! result would not exceed the heartbeat interval, the minimum equals the maximum instead. A
//! derived maximum is twice the minimum, and at least 300 ms. A derived heartbeat interval is a
//! third of the minimum, and at most 100 ms.
//!
//! For example, `--max-election-timeout-ms 300` alone gives 50, 150 and 300 ms.

/// The defaults are etcd's.
pub(super) const HEARTBEAT_MS: u64 = 100;
pub(super) const MIN_ELECTION_MS: u64 = 1000;
pub(super) const MAX_ELECTION_MS: u64 = 2 * MIN_ELECTION_MS;

/// Earlier releases had these defaults. A derived timeout is not shorter, so that an upgrade neither
/// makes a configuration invalid nor breaks the promise behind a read lease.
const FORMER_MIN_ELECTION_MS: u64 = 150;
const FORMER_MAX_ELECTION_MS: u64 = 300;
/// With this many heartbeats in the minimum election timeout, a leader survives a lost one.
const HEARTBEATS_PER_TIMEOUT: u64 = 3;

/// All values are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timeouts {
    pub(super) heartbeat: u64,
    pub(super) min: u64,
    pub(super) max: u64,
}

impl Timeouts {
    /// Keeps the values that are set, even if they conflict: the library reports that.
    pub(super) fn derive(heartbeat: Option<u64>, min: Option<u64>, max: Option<u64>) -> Self {
        let min = min.unwrap_or_else(|| {
            let heartbeats = heartbeat.unwrap_or(0).saturating_mul(HEARTBEATS_PER_TIMEOUT);
            let preferred = MIN_ELECTION_MS.max(heartbeats);
            let Some(max) = max else { return preferred };
            let half = (max / 2).clamp(FORMER_MIN_ELECTION_MS, preferred).min(max);
            // An error must not be about a value that the operator did not choose.
            if heartbeat >= Some(half) { max } else { half }
        });
        let max = max.unwrap_or_else(|| min.saturating_mul(2).max(FORMER_MAX_ELECTION_MS));
        let heartbeat =
            heartbeat.unwrap_or_else(|| (min / HEARTBEATS_PER_TIMEOUT).clamp(1, HEARTBEAT_MS));
        Self { heartbeat, min, max }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skiff::Node;
    use skiff_kv::Kv;

    use super::*;

    fn is_valid(Timeouts { heartbeat, min, max }: Timeouts) -> bool {
        let builder = Node::builder()
            .state_machine(Kv::new())
            .heartbeat_interval(Duration::from_millis(heartbeat))
            .min_election_timeout(Duration::from_millis(min))
            .max_election_timeout(Duration::from_millis(max));
        builder.build().is_ok()
    }

    #[test]
    fn unset_timeouts_follow_those_that_are_set() {
        for (heartbeat, min, max, expected) in [
            (None, None, None, [100, 1000, 2000]),
            (Some(20), None, None, [20, 1000, 2000]),
            (Some(500), None, None, [500, 1500, 3000]),
            (None, Some(150), None, [50, 150, 300]),
            (None, Some(5000), None, [100, 5000, 10_000]),
            (None, None, Some(300), [50, 150, 300]),
            (None, None, Some(5000), [100, 1000, 5000]),
            (None, Some(500), Some(600), [100, 500, 600]),
            (Some(100), None, Some(300), [100, 150, 300]),
            (Some(200), None, Some(300), [200, 300, 300]),
            (Some(10), Some(60), None, [10, 60, 300]),
        ] {
            let Timeouts { heartbeat, min, max } = Timeouts::derive(heartbeat, min, max);
            assert_eq!([heartbeat, min, max], expected);
        }
    }

    #[test]
    fn every_combination_that_the_former_defaults_allowed_is_valid() {
        let set = [0, 1, 2, 49, 50, 51, 100, 149, 150, 151, 299, 300, 301, 1000, 2001, u64::MAX];
        let values = || set.into_iter().map(Some).chain([None]);
        let mut checked = 0;
        for heartbeat in values() {
            for min in values() {
                for max in values() {
                    let former = Timeouts {
                        heartbeat: heartbeat.unwrap_or(50),
                        min: min.unwrap_or(150),
                        max: max.unwrap_or(300),
                    };
                    if !is_valid(former) {
                        continue;
                    }
                    let derived = Timeouts::derive(heartbeat, min, max);
                    assert!(is_valid(derived), "{former:?} became {derived:?}");
                    assert!(derived.min >= former.min && derived.max >= former.max, "{derived:?}");
                    assert_eq!(heartbeat.unwrap_or(derived.heartbeat), derived.heartbeat);
                    assert_eq!(min.unwrap_or(derived.min), derived.min);
                    assert_eq!(max.unwrap_or(derived.max), derived.max);
                    checked += 1;
                }
            }
        }
        assert!(checked > 500, "{checked}");
    }
}
