//! Tracks every request that was sent, and checks that it gets one response, in time.

use bytes::Bytes;
use skiff_replica::{Consistency, Index, Refused, SessionId, Term, Token, core::NodeId};

use crate::{
    plan::{ClientCall, MS},
    world::{
        cluster::Cluster,
        context::{Response, Step},
        queue::PlannedTry,
        trace::millis,
    },
};

/// How late a response may be, to allow for reading the clock and finishing a job.
const SLACK: u64 = 20 * MS;

/// One attempt at a request.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) node: usize,
    pub(crate) invoked: u64,
    pub(crate) deadline: u64,
    pub(crate) state: State,
    pub(super) token: Token,
    pub(super) purpose: Purpose,
    /// For a read: its consistency, and the index that it must see.
    pub(super) read: Option<(Consistency, Index)>,
    responded_at: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum State {
    Waiting,
    Succeeded,
    Refused(Refused),
    /// No response will arrive, because the process ended or the client cancelled the request.
    Abandoned,
}

/// The origin of an attempt, and the facts needed to check its response.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    Workload(WorkloadCall),
    Session(SessionAttempt),
    /// A leadership transfer requested in `term`, with its target if one was named.
    Transfer {
        to: Option<NodeId>,
        term: Term,
    },
    /// The commit status of the in-doubt command with this number.
    CommitStatus(usize),
    /// A snapshot that covers the node's applied index at the time of the request.
    Snapshot {
        floor: Index,
    },
    /// The next part of the backup with this number.
    Backup(usize),
    /// A request whose response is not part of the history, and needs no further check.
    Other,
}

/// A command or read of the workload.
#[derive(Clone, Debug)]
pub(super) struct WorkloadCall {
    pub(super) call: ClientCall,
    /// Empty for a read.
    pub(super) command: Bytes,
    /// Which try of which planned request this is; `None` for a probe.
    pub(super) retry: Option<PlannedTry>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SessionAttempt {
    pub(super) client: usize,
    /// `None` while opening or closing a session.
    pub(super) command: Option<CommandId>,
}

/// Identifies a session's command across its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandId {
    /// The session in which the command is sent.
    pub(super) session: SessionId,
    /// The command's sequence number in that session.
    pub(super) number: u64,
}

pub(super) struct Attempts {
    all: Vec<Attempt>,
    /// For each node, the attempt of each token of its process; `None` for a membership change.
    tokens: Vec<Vec<Option<usize>>>,
}

impl Attempts {
    pub(super) fn new(nodes: usize) -> Self {
        Self { all: Vec::new(), tokens: vec![Vec::new(); nodes] }
    }

    pub(super) fn all(&self) -> &[Attempt] {
        &self.all
    }

    pub(super) fn is_waiting(&self, number: usize) -> bool {
        self.all[number].state == State::Waiting
    }

    /// Returns the next token of a node's process. Tokens count from 1.
    pub(super) fn new_token(&mut self, node: usize, attempt: Option<usize>) -> Token {
        self.tokens[node].push(attempt);
        Token(self.tokens[node].len() as u64)
    }

    pub(super) fn open(
        &mut self,
        node: usize,
        invoked: u64,
        deadline: u64,
        purpose: Purpose,
        read: Option<(Consistency, Index)>,
    ) -> Token {
        let token = self.new_token(node, Some(self.all.len()));
        let state = State::Waiting;
        let responded_at = 0;
        let attempt =
            Attempt { node, invoked, deadline, state, token, purpose, read, responded_at };
        self.all.push(attempt);
        token
    }

    pub(super) fn find(&self, node: usize, token: Token) -> Option<usize> {
        *self.tokens[node].get(usize::try_from(token.0.checked_sub(1)?).ok()?)?
    }

    /// Records a response. Returns `false` for a permitted duplicate, which must be ignored.
    pub(super) fn respond(
        &mut self,
        cluster: &Cluster<'_>,
        number: usize,
        response: &Response,
    ) -> Step<bool> {
        let cx = &cluster.cx;
        let attempt = &mut self.all[number];
        let token = attempt.token;
        if attempt.state != State::Waiting {
            // The replica may reject a request that its state machine answered at the same instant.
            // For a session command, that answer may have been a rejection too.
            let by_machine = matches!(
                (&attempt.state, &attempt.purpose),
                (State::Succeeded, _) | (State::Refused(_), Purpose::Session(_))
            );
            let crosses = by_machine && attempt.responded_at == cx.now() && response.is_err();
            cx.require("answers", crosses, || format!("request {token} got a second response"))?;
            return Ok(false);
        }
        cx.require("answers", !attempt.is_overdue(cluster), || {
            let late = millis(cx.now() - attempt.deadline);
            format!("request {token} got its response {late} ms after its deadline")
        })?;
        attempt.responded_at = cx.now();
        attempt.state = response.as_ref().err().cloned().map_or(State::Succeeded, State::Refused);
        Ok(true)
    }

    pub(super) fn abandon(&mut self, number: usize) {
        self.all[number].state = State::Abandoned;
    }

    /// Abandons the pending attempts of a process that has ended, and returns them.
    pub(super) fn process_ended(&mut self, node: usize) -> Vec<usize> {
        let numbers = std::mem::take(&mut self.tokens[node]).into_iter().flatten();
        let pending: Vec<_> = numbers.filter(|number| self.is_waiting(*number)).collect();
        pending.iter().for_each(|number| self.abandon(*number));
        pending
    }
}

impl Attempt {
    /// A slow clock extends the timeout, and a paused process cannot respond until it resumes.
    pub(super) fn is_overdue(&self, cluster: &Cluster<'_>) -> bool {
        let deadline = self.deadline + (self.deadline - self.invoked) / 10;
        cluster.cx.now() > deadline.max(cluster.nodes[self.node].inbox.resumed_at()) + SLACK
    }
}
