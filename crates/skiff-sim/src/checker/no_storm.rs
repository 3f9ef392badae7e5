//! There are no livelocks, message storms or unbounded queues.

use crate::{
    failure::{Verdict, must},
    plan::MS,
};

/// The limit on jobs that a node emits for one event.
const JOBS_MAX: u32 = 20_000;
/// A node's message limit per `WINDOW`. A node that was paused answers its whole backlog at once.
const SENDS_MAX: u32 = 8_000;
/// The extra messages allowed for each request that the node receives.
const SENDS_PER_CALL: u32 = 20;
/// The extra messages allowed for each entry that becomes durable on any node. With reordering,
/// each rejection makes the leader resend a window.
const SENDS_PER_ENTRY: usize = 64;
const WINDOW: u64 = 50 * MS;
/// The limit on events at one simulated instant.
const EVENTS_PER_INSTANT_MAX: u32 = 100_000;
/// The limit on queued events.
const WAITING_MAX: usize = 400_000;

#[derive(Debug, Default)]
pub(crate) struct NoStorm {
    now: u64,
    /// The number of events so far at the instant `now`.
    at_once: u32,
    /// By node.
    sends: Vec<Sends>,
}

/// The messages of one node in the latest window in which it sent any.
#[derive(Clone, Debug)]
struct Sends {
    /// The window's number: the simulated time divided by `WINDOW`.
    window: u64,
    /// The number of messages sent in the window.
    count: u32,
    /// The count at which the check fails.
    limit: u32,
}

impl NoStorm {
    pub(crate) fn new(nodes: usize) -> Self {
        let sends = Sends { window: 0, count: 0, limit: SENDS_MAX };
        Self { sends: vec![sends; nodes], ..Self::default() }
    }

    /// Counts an event, with `waiting` events still queued.
    pub(crate) fn event(&mut self, now: u64, waiting: usize) -> Verdict {
        self.at_once = if now == self.now { self.at_once + 1 } else { 0 };
        self.now = now;
        must(self.at_once < EVENTS_PER_INSTANT_MAX, || {
            "simulated time stopped advancing".to_owned()
        })?;
        must(waiting < WAITING_MAX, || format!("too many events are queued: {waiting}"))
    }

    /// Checks the number of jobs that a replica has emitted for one event.
    pub(crate) fn job(count: u32) -> Verdict {
        must(count < JOBS_MAX, || format!("a single event produced {count} jobs"))
    }

    /// A node receives a request.
    pub(crate) fn request_received(&mut self, node: usize) {
        self.sends[node].limit += SENDS_PER_CALL;
    }

    /// Entries have become durable on one of the nodes.
    pub(crate) fn record_durable(&mut self, entries: usize) {
        let more = u32::try_from(entries * SENDS_PER_ENTRY).unwrap_or(SENDS_MAX);
        for sends in &mut self.sends {
            sends.limit = sends.limit.saturating_add(more);
        }
    }

    /// A node sends a message.
    pub(crate) fn sends(&mut self, node: usize, now: u64) -> Verdict {
        let Sends { window, count, limit } = &mut self.sends[node];
        if now / WINDOW == *window {
            *count += 1;
        } else {
            *window = now / WINDOW;
            *count = 1;
            *limit = SENDS_MAX;
        }
        must(count < limit, || format!("a node sent {count} messages within {} ms", WINDOW / MS))
    }
}
