//! Answers the remote queries of an engine that has a commit reader.
//!
//! In the state machine's queue, such a query would wait behind a long command. This task instead
//! gives each query a blocking thread, on which the query gets its [state](super::access) as a local
//! read does. The replica releases a query only once its index is applied, so the order of the
//! queue is not needed.

use std::sync::Arc;

use bytes::Bytes;
use skiff_replica::{Input, Outcome, Refused, StartedQuery};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};

use super::{
    erased::QueryFn,
    queries::{AnsweredQuery, DeferredQueries, LARGE_RESPONSE, WaitingQuery, interruptible},
    source::MachineSlot,
};
use crate::{
    driver::{
        applied::AppliedLog,
        mailbox::{Mailbox, Message},
    },
    interrupt::Interrupt,
};

/// The queue of a [`QueryTask`]. Dropping it ends the task.
pub(super) struct QueryLane {
    /// The task starts with the first query, so that other state machines do not pay for it.
    unstarted: Option<Box<QueryTask>>,
    queue: Option<mpsc::UnboundedSender<WaitingQuery>>,
}

impl QueryLane {
    pub(super) fn new(task: QueryTask) -> Self {
        Self { unstarted: Some(Box::new(task)), queue: None }
    }

    pub(super) fn submit(&mut self, query: WaitingQuery) {
        if let Some(task) = self.unstarted.take() {
            let (queue, queued) = mpsc::unbounded_channel();
            tokio::spawn(task.run(queued));
            self.queue = Some(queue);
        }
        if let Some(queue) = &self.queue {
            let _ended = queue.send(query);
        }
    }
}

/// Runs on the driver's runtime, and calls none of the application's code there.
pub(super) struct QueryTask {
    pub(super) answerer: Answerer,
    pub(super) queries: DeferredQueries,
    /// The runtime that supplies the blocking threads.
    pub(super) application: Handle,
    pub(super) interrupt: Interrupt,
    pub(super) mailbox: Mailbox,
}

impl QueryTask {
    async fn run(mut self, mut queued: mpsc::UnboundedReceiver<WaitingQuery>) {
        while !queued.is_closed() {
            // A query that has waited for a thread is older than any in the queue.
            if let Some(query) = self.queries.next_ready() {
                self.start(query);
                continue;
            }
            tokio::select! {
                biased;
                Some(answered) = self.queries.answered() => self.respond(answered).await,
                next = queued.recv() => match next {
                    Some(query) => self.start(query),
                    None => return,
                },
            }
        }
    }

    fn start(&mut self, WaitingQuery { query, hold }: WaitingQuery) {
        let token = query.token;
        let interrupt = self.interrupt.until(query.until);
        let job = {
            let answerer = self.answerer.clone();
            let bytes = query.bytes.clone();
            let interrupt = interrupt.clone();
            Box::new(move || answerer.answer(&bytes, &interrupt))
        };
        let _entered = self.application.enter();
        if let Err(busy) = self.queries.start(query, interruptible(job, interrupt), hold) {
            self.mailbox.input(Input::Responded { token, result: Err(busy) });
        }
    }

    /// Sends a response to the driver. After a large one, waits until the driver has it.
    async fn respond(&self, answered: AnsweredQuery) {
        let AnsweredQuery { token, result, hold: _hold } = answered;
        let is_large = result.as_ref().is_ok_and(|response| response.len() > LARGE_RESPONSE);
        self.mailbox.input(Input::Responded { token, result });
        if is_large {
            let (reply, taken) = oneshot::channel();
            self.mailbox.put(Message::Barrier(reply));
            let _dropped = taken.await;
        }
    }
}

/// What a blocking thread needs to answer a query.
#[derive(Clone)]
pub(super) struct Answerer {
    pub(super) slot: MachineSlot,
    pub(super) applied: Arc<AppliedLog>,
    pub(super) start: QueryFn,
}

impl Answerer {
    fn answer(&self, query: &Bytes, interrupt: &Interrupt) -> Result<Bytes, Refused> {
        let outcome = Outcome::NotApplied;
        let Some(access) = self.slot.get() else {
            return Err(Refused::Stopped { outcome, position: None });
        };
        let Some(state) = access.wait_blocking(&self.applied, interrupt) else {
            return Err(Refused::Timeout { outcome, position: None });
        };
        let started = (self.start)(&*state, query)?;
        // A deferred query has its own view, and must delay neither commands nor the closing.
        drop(state);
        drop(access);
        match started {
            StartedQuery::Answered(answer) => Ok(answer),
            StartedQuery::Deferred(job) => job(),
        }
    }
}
