//! The clients' requests and responses, and their linearizability check.

use std::{
    collections::BTreeSet,
    sync::{Condvar, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use skiff_sim::linearizability::{self, Observed, Verdict};

use crate::{
    common::{TIMEOUT, print_line},
    store::{Op, Reply, Store},
};

pub(crate) struct History {
    begun: Instant,
    state: Mutex<State>,
    grown: Condvar,
}

#[derive(Default)]
struct State {
    seen: Vec<Observed<Op, Reply>>,
    answered: u64,
    unknown: u64,
    refused: u64,
    /// The time of the last acknowledged write, and the longest interval between two such writes.
    changed_at: Option<Instant>,
    gap: Duration,
    /// Like `gap`, but since the last call of [`History::new_gap`].
    new_gap: Duration,
    /// The errors of the requests that got no response.
    failures: Vec<String>,
    /// The subset of `failures` whose requests any node could have served.
    failed: Vec<String>,
}

/// The outcome of a request, as its client saw it.
pub(crate) enum End {
    Answered(Reply),
    /// The request may have taken effect, or may still do so.
    Unknown(String),
    /// The request has not taken effect, and never will.
    Refused(String),
    /// A read was sent to one specific node, which did not serve it. Other nodes might have.
    Silent(String),
}

impl History {
    pub(crate) fn new() -> Self {
        Self { begun: Instant::now(), state: Mutex::default(), grown: Condvar::new() }
    }

    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap()
    }

    pub(crate) fn note(&self, op: Op, invoked: u64, end: End) {
        let returned = self.now();
        let mut state = self.lock();
        if let End::Unknown(reason) | End::Refused(reason) = &end {
            state.failed.push(reason.clone());
        }
        match end {
            End::Answered(reply) => {
                if op.action.changes() {
                    let now = Instant::now();
                    let since = state.changed_at.replace(now);
                    let gap = since.map_or(Duration::ZERO, |at| now - at);
                    state.gap = state.gap.max(gap);
                    state.new_gap = state.new_gap.max(gap);
                }
                state.answered += 1;
                state.seen.push(Observed::answered(op, invoked, returned, reply));
            }
            End::Unknown(reason) => {
                state.unknown += 1;
                state.failures.push(reason);
                state.seen.push(Observed::unknown(op, invoked));
            }
            End::Refused(reason) | End::Silent(reason) => {
                state.refused += 1;
                state.failures.push(reason);
            }
        }
        drop(state);
        self.grown.notify_all();
    }

    /// Waits until `count` more requests have received a response.
    pub(crate) fn wait_for_more(&self, count: u64) {
        let mut state = self.lock();
        let wanted = state.answered + count;
        let end = Instant::now() + TIMEOUT;
        while state.answered < wanted {
            let left = end.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "nothing is answered any more: {:?}", state.failures.last());
            state = self.grown.wait_timeout(state, left).unwrap().0;
        }
    }

    /// The longest interval without an acknowledged write since the last call of this method.
    pub(crate) fn new_gap(&self) -> Duration {
        std::mem::take(&mut self.lock().new_gap)
    }

    /// The errors of the failed requests that any node could have served.
    pub(crate) fn failed(&self) -> Vec<String> {
        self.lock().failed.clone()
    }

    /// All keys in the history.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        self.lock().seen.iter().map(|seen| seen.op.key.clone()).collect()
    }

    /// Asserts that the history is linearizable, and prints a summary.
    pub(crate) fn verify(&self, what: &str) {
        let state = self.lock();
        match linearizability::check(&Store, &state.seen) {
            Verdict::Linearizable => {}
            Verdict::Violation(violation) => panic!("{what}: {violation}"),
            Verdict::TooHard { key, states } => {
                panic!("{what}: the history of {key} is not judged after {states} states")
            }
        }
        print_line(&format!(
            "{what}: {} calls answered, {} refused, {} of unknown outcome; no change acknowledged for \
             {} ms at most; the history is linearizable, and nothing was done twice",
            state.answered,
            state.refused,
            state.unknown,
            state.gap.as_millis(),
        ));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

#[test]
fn linearizability_checker_detects_duplicate_writes_and_stale_reads() {
    let get = |held| (Op { key: "k".to_owned(), action: crate::store::Action::Get }, held);
    let put =
        |value, held| (Op { key: "k".to_owned(), action: crate::store::Action::Put(value) }, held);
    let verdict = |calls: Vec<(Op, Option<u64>)>| {
        let seen = (0..)
            .step_by(2)
            .zip(calls)
            .map(|(at, (op, held))| Observed::answered(op, at, at + 1, Reply::Held(held)));
        linearizability::check(&Store, &seen.collect::<Vec<_>>())
    };
    let once = vec![put(1, None), put(2, Some(1)), get(Some(2))];
    assert!(matches!(verdict(once), Verdict::Linearizable));
    let twice = vec![put(1, None), put(2, Some(1)), put(3, Some(1))];
    assert!(matches!(verdict(twice), Verdict::Violation(_)));
    let old = vec![put(1, None), put(2, Some(1)), get(Some(1))];
    assert!(matches!(verdict(old), Verdict::Violation(_)));
}
