//! Runs deferred queries on a bounded number of blocking threads.
//!
//! A state machine *defers* a slow query by returning a job with a view of its state, so that
//! commands continue while the job runs.
//!
//! A query that waits for a thread holds no view. It captures a newer one when its turn comes, which
//! every consistency level allows.

use std::{collections::VecDeque, time::Instant};

use bytes::Bytes;
use skiff_replica::{DeferredAnswer, Outcome, Refused, Token};
use tokio::task::JoinSet;

use crate::{clock::Hold, driver::workers::Workers, interrupt::Interrupt};

/// The limits for the queries that wait for a thread.
const WAITING_MAX: usize = 1024;
const WAITING_BYTES_MAX: usize = 16 << 20;

/// After a larger response a task waits until the driver has counted it against the clients'
/// budget. Otherwise one batch could encode any number of them.
pub(super) const LARGE_RESPONSE: usize = 32 << 10;

type Answer = Result<Bytes, Refused>;

/// An encoded query from a remote client.
pub(crate) struct Query {
    pub(crate) token: Token,
    pub(crate) bytes: Bytes,
    pub(crate) until: Instant,
}

/// Lets an engine end the job at its client's deadline, or when the node stops.
pub(super) fn interruptible(
    job: DeferredAnswer<Answer>,
    interrupt: Interrupt,
) -> DeferredAnswer<Answer> {
    Box::new(move || {
        let answer = interrupt.during(job);
        // An error would blame the query, and a query that ignores errors has a partial answer.
        if interrupt.is_due() {
            return Err(Refused::Timeout { outcome: Outcome::NotApplied, position: None });
        }
        answer
    })
}

/// A query that waits for a thread.
pub(super) struct WaitingQuery {
    /// The query, which is started again when its turn comes.
    pub(super) query: Query,
    /// Keeps a paused clock from advancing meanwhile.
    pub(super) hold: Option<Hold>,
}

/// A query whose job has ended.
pub(super) struct AnsweredQuery {
    /// Identifies the client's request.
    pub(super) token: Token,
    /// The encoded answer, or the reason why there is none.
    pub(super) result: Answer,
    /// Keeps a paused clock from advancing until the result is passed on.
    pub(super) hold: Option<Hold>,
}

pub(super) struct DeferredQueries {
    running: JoinSet<AnsweredQuery>,
    running_max: usize,
    waiting: VecDeque<WaitingQuery>,
    workers: Workers,
}

impl DeferredQueries {
    pub(super) fn new(running_max: usize, workers: Workers) -> Self {
        Self { running: JoinSet::new(), running_max, waiting: VecDeque::new(), workers }
    }

    /// Runs the job, or drops it and queues its query. Fails if the queue is full.
    pub(super) fn start(
        &mut self,
        query: Query,
        job: DeferredAnswer<Answer>,
        hold: Option<Hold>,
    ) -> Result<(), Refused> {
        if self.has_free_thread() {
            let run = move || AnsweredQuery { token: query.token, result: job(), hold };
            self.running.spawn_blocking(self.workers.track(run));
            return Ok(());
        }
        let bytes = self.waiting.iter().map(|one| one.query.bytes.len()).sum();
        if self.waiting.len() >= WAITING_MAX || bytes >= WAITING_BYTES_MAX {
            return Err(Refused::Busy { bytes });
        }
        self.waiting.push_back(WaitingQuery { query, hold });
        Ok(())
    }

    /// Takes the oldest waiting query, if it can run now.
    pub(super) fn next_ready(&mut self) -> Option<WaitingQuery> {
        if self.has_free_thread() { self.waiting.pop_front() } else { None }
    }

    /// Waits for an answer; `None` if no job runs or the runtime shuts down. Cancel safe.
    pub(super) async fn answered(&mut self) -> Option<AnsweredQuery> {
        self.running.join_next().await?.ok()
    }

    fn has_free_thread(&self) -> bool {
        self.running.len() < self.running_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_queries_are_limited_in_number_and_size() {
        for (size, limit) in [(1, WAITING_MAX), (WAITING_BYTES_MAX / 2, 2)] {
            let mut queries = DeferredQueries::new(0, Workers::default());
            let mut start = || {
                let query =
                    Query { token: Token(1), bytes: vec![0; size].into(), until: Instant::now() };
                queries.start(query, Box::new(|| Ok(Bytes::new())), None)
            };
            (0..limit).for_each(|_| start().unwrap());
            assert_eq!(start(), Err(Refused::Busy { bytes: size * limit }));
        }
    }
}
