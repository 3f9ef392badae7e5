//! A state machine is reported as stalled once it has made no progress for the stall timeout, never
//! earlier, and as resumed when it makes progress again.

use skiff_replica::Instant;

use super::transfers::SLACK;
use crate::failure::{Verdict, must};

/// One process's state machine. Times are those of the node's clock.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    progressed_at: Instant,
    /// Since when entries have waited without any progress.
    waiting_since: Option<Instant>,
    /// Whether the last event reported a stall.
    is_reported: bool,
    /// Whether there has been progress since that event.
    must_resume: bool,
}

impl Stalls {
    /// The state machine is given entries.
    pub(crate) fn enqueued(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    /// The state machine has applied a batch or was restored. `has_entries` if more are queued.
    pub(crate) fn progressed(&mut self, now: Instant, has_entries: bool) {
        self.progressed_at = now;
        self.waiting_since = has_entries.then_some(now);
        self.must_resume = self.is_reported;
    }

    /// Checks a report of a stall: it is the only one, and the timeout has passed.
    pub(crate) fn stalled(&mut self, now: Instant, timeout: Option<u64>) -> Verdict {
        must(!self.is_reported, || "a stall was reported twice".to_owned())?;
        self.is_reported = true;
        let idle = now.since(self.progressed_at);
        must(timeout.is_some_and(|timeout| idle >= timeout), || {
            format!("a stall was reported {idle} ns after progress, the timeout is {timeout:?}")
        })
    }

    /// Checks a report that a stall has ended.
    pub(crate) fn resumed(&mut self) -> Verdict {
        let is_true = self.must_resume;
        self.is_reported = false;
        self.must_resume = false;
        must(is_true, || "a state machine resumed without a stall or without progress".to_owned())
    }

    /// The node has handled all its inputs and timers.
    pub(crate) fn observe(&self, now: Instant, timeout: u64) -> Verdict {
        must(!self.must_resume, || "progress after a stall was not reported".to_owned())?;
        let waited = self.waiting_since.map_or(0, |since| now.since(since));
        must(self.is_reported || waited <= timeout + SLACK, || {
            format!("no stall was reported after {waited} ns, the timeout is {timeout} ns")
        })
    }
}
