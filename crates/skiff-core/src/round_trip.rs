//! Measures the round trip from a leader to one peer.
//!
//! The leader times one heartbeat after another, until the reply that echoes its round. The estimate
//! is the shortest of the last few times, so that a pause of either node does not look like distance.
//! It only lengthens waits that need several round trips. No safety rule depends on it.

use crate::types::{Instant, Round};

const SAMPLES: usize = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    timed: Option<Heartbeat>,
    /// In nanoseconds, oldest first. The estimate stays zero until all are measured.
    samples: [u64; SAMPLES],
}

#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    round: Round,
    sent_at: Instant,
}

impl RoundTrip {
    pub(crate) fn heartbeat_sent(&mut self, round: Round, now: Instant) {
        self.timed.get_or_insert(Heartbeat { round, sent_at: now });
    }

    pub(crate) fn reply_received(&mut self, round: Round, now: Instant) {
        let Some(timed) = self.timed.take_if(|timed| timed.round <= round) else { return };
        // A reply to a later round would add the time for which heartbeats were lost.
        if timed.round == round {
            self.samples.rotate_left(1);
            self.samples[SAMPLES - 1] = now.since(timed.sent_at);
        }
    }

    /// In nanoseconds.
    pub(crate) fn estimate(&self) -> u64 {
        self.samples.into_iter().min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate_after(times: &[u64]) -> u64 {
        let mut round_trip = RoundTrip::default();
        for (round, time) in (1..).zip(times) {
            round_trip.heartbeat_sent(Round(round), Instant(0));
            round_trip.reply_received(Round(round), Instant(*time));
        }
        round_trip.estimate()
    }

    #[test]
    fn only_a_lasting_delay_counts() {
        assert_eq!(estimate_after(&[400, 400]), 0);
        assert_eq!(estimate_after(&[2, 3_000, 3_000]), 2);
        assert_eq!(estimate_after(&[2, 410, 400, 420]), 400);
    }

    #[test]
    fn a_lost_heartbeat_is_not_timed() {
        let mut round_trip = RoundTrip::default();
        for round in [10, 20, 30, 40] {
            round_trip.heartbeat_sent(Round(round), Instant(0));
            round_trip.reply_received(Round(round + 5), Instant(400));
        }
        assert_eq!(round_trip.estimate(), 0);
    }
}
