//! Hands out commands to the writers and records their acknowledgements.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use tokio::sync::watch;

use super::plan::Plan;

/// Upper bound of the latency histogram: one hour.
const MAX_LATENCY_MICROS: u64 = 3_600_000_000;

pub(crate) struct Ledger {
    seed: u64,
    commands: u64,
    /// Commands below this number may be written.
    allowed: watch::Sender<u64>,
    acknowledged: watch::Sender<Acknowledged>,
    claims: Mutex<Claims>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Acknowledged {
    count: u64,
    /// Start and response time of the most recently started attempt that was acknowledged.
    newest: Option<(Instant, Instant)>,
}

struct Claims {
    next: u64,
    acknowledged: BTreeSet<u64>,
    /// In microseconds, from the first attempt to the response.
    latency: Histogram<u64>,
    retries: u64,
}

impl Ledger {
    pub(crate) fn new(plan: &Plan) -> Self {
        let claims = Claims {
            next: 0,
            acknowledged: BTreeSet::new(),
            latency: Histogram::new_with_bounds(1, MAX_LATENCY_MICROS, 3)
                .expect("these bounds are valid"),
            retries: 0,
        };
        Self {
            seed: plan.seed,
            commands: plan.commands,
            allowed: watch::channel(0).0,
            acknowledged: watch::channel(Acknowledged::default()).0,
            claims: Mutex::new(claims),
        }
    }

    /// Allows the commands numbered below `until` to be written.
    pub(crate) fn allow(&self, until: u64) {
        self.allowed.send_replace(until);
    }

    /// Claims the next command and waits until it is allowed. Returns `None` if none is left.
    pub(crate) async fn claim(&self) -> Option<u64> {
        let number = {
            let mut claims = self.claims();
            claims.next += 1;
            claims.next - 1
        };
        if number >= self.commands {
            return None;
        }
        let mut allowed = self.allowed.subscribe();
        allowed.wait_for(|allowed| number < *allowed).await.ok()?;
        Some(number)
    }

    /// The key and value that command `number` writes.
    pub(crate) fn pair(&self, number: u64) -> (String, String) {
        Plan::pair(self.seed, number)
    }

    /// Records an acknowledgement. `first` and `attempt` are when the first and last attempt began.
    pub(crate) fn acknowledge(&self, number: u64, first: Instant, attempt: Instant) {
        let now = Instant::now();
        {
            let mut claims = self.claims();
            claims.acknowledged.insert(number);
            let micros = u64::try_from((now - first).as_micros()).unwrap_or(u64::MAX);
            claims.latency.saturating_record(micros);
        }
        self.acknowledged.send_modify(|acknowledged| {
            acknowledged.count += 1;
            if acknowledged.newest.is_none_or(|(started, _)| attempt > started) {
                acknowledged.newest = Some((attempt, now));
            }
        });
    }

    /// Counts a retry.
    pub(crate) fn retry(&self) {
        self.claims().retries += 1;
    }

    pub(crate) fn count(&self) -> u64 {
        self.acknowledged.borrow().count
    }

    /// Waits until `count` commands are acknowledged.
    pub(crate) async fn acknowledged(&self, count: u64) {
        let mut acknowledged = self.acknowledged.subscribe();
        // Cannot fail, because `self` owns the sender.
        let _alive = acknowledged.wait_for(|acknowledged| acknowledged.count >= count).await;
    }

    /// Waits until an attempt that started after `moment` is acknowledged, and returns that time.
    /// Earlier attempts do not count: their responses may already have been in flight.
    pub(crate) async fn next_after(&self, moment: Instant) -> Instant {
        let mut acknowledged = self.acknowledged.subscribe();
        let is_later = |it: &Acknowledged| it.newest.is_some_and(|(started, _)| started > moment);
        let newest = acknowledged.wait_for(is_later).await.ok().and_then(|it| it.newest);
        newest.expect("`self` owns the sender, and the condition requires an attempt").1
    }

    /// The keys and values of all acknowledged commands, in key order.
    pub(crate) fn pairs(&self) -> Vec<(String, String)> {
        self.claims().acknowledged.iter().map(|number| self.pair(*number)).collect()
    }

    pub(crate) fn retries(&self) -> u64 {
        self.claims().retries
    }

    pub(crate) fn latency(&self, quantile: f64) -> Duration {
        Duration::from_micros(self.claims().latency.value_at_quantile(quantile))
    }

    fn claims(&self) -> MutexGuard<'_, Claims> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_is_claimed_once_and_not_before_it_is_allowed() {
        let ledger = Ledger::new(&Plan::new(16, 1, 1).unwrap());
        ledger.allow(1);
        assert_eq!(ledger.claim().await, Some(0));
        let second = ledger.claim();
        tokio::pin!(second);
        let none = std::future::poll_fn(|cx| std::task::Poll::Ready(second.as_mut().poll(cx)));
        assert!(none.await.is_pending());
        ledger.allow(16);
        assert_eq!(second.await, Some(1));
        for number in 2..16 {
            assert_eq!(ledger.claim().await, Some(number));
        }
        assert_eq!(ledger.claim().await, None);
    }

    #[tokio::test]
    async fn ledger_ignores_attempts_started_before_the_kill_when_timing_failover() {
        let ledger = Ledger::new(&Plan::new(16, 1, 1).unwrap());
        let before = Instant::now();
        let killed = before + Duration::from_millis(1);
        ledger.acknowledge(3, before, before);
        let next = ledger.next_after(killed);
        tokio::pin!(next);
        let poll = std::future::poll_fn(|cx| std::task::Poll::Ready(next.as_mut().poll(cx)));
        assert!(poll.await.is_pending());
        ledger.acknowledge(1, before, killed + Duration::from_millis(1));
        next.await;
        assert_eq!(ledger.pairs(), [ledger.pair(1), ledger.pair(3)]);
        assert_eq!(ledger.count(), 2);
    }
}
