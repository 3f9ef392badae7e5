//! A client with a session. It retries commands with unknown outcomes, sometimes at two nodes at
//! once. It also pauses, abandons commands, and lets its session expire.
//!
//! Some single-command sessions are commands with a key, which the client may use again for its next
//! command.

use bytes::Bytes;
use skiff_replica::{CommandError, LocalRequest, Outcome, Refused, SessionAsk, SessionId};

use super::{
    attempts::{Attempts, CommandId, SessionAttempt},
    history::{Effect, History},
};
use crate::{
    plan::{MS, PlannedSession, SessionCall},
    world::context::{Context, ELECTION_TIMEOUT, Step},
};

/// Polling interval of a waiting client.
const POLL_INTERVAL: u64 = 20 * MS;
/// The maximum number of tries before a command is abandoned.
const TRIES_MAX: u32 = 40;

#[derive(Default)]
pub(super) struct Session {
    client: usize,
    id: Option<SessionId>,
    /// The sequence number of the latest command in this session.
    number: u64,
    /// The expiry time of a single-command session.
    until: u64,
    /// The number of planned commands that the client has finished.
    finished: usize,
    /// The current command, once it has been sent.
    current: Option<Command>,
    /// The attempts of the latest try.
    attempts: Vec<usize>,
}

#[derive(Default)]
struct Command {
    invoked: u64,
    tries: u32,
    /// Whether an attempt may have taken effect. If so, the command enters the history even without
    /// a response.
    may_be_executed: bool,
    response: Option<Bytes>,
    /// Whether a response is no longer possible.
    is_hopeless: bool,
}

/// A client's next step.
#[derive(Default)]
pub(super) struct Next {
    /// A request for the presumed leader.
    pub(super) request: Option<SessionRequest>,
    /// Another node that receives the same request.
    pub(super) also_to: Option<usize>,
    /// The time until the following step, if there is one.
    pub(super) delay: Option<u64>,
}

/// A request that a client is about to send.
#[derive(Clone)]
pub(super) struct SessionRequest {
    /// What the client requests.
    pub(super) call: LocalRequest,
    /// The time from sending until the deadline, in nanoseconds.
    pub(super) timeout: u64,
}

/// Whether a single-command session is a key instead. Only those that outlast the run qualify, as keys do.
const fn is_key(id: u64, timeout: u64) -> bool {
    !id.is_multiple_of(4) && timeout >= 3_600_000 * MS
}

impl Session {
    pub(super) fn new(client: usize) -> Self {
        Self { client, ..Self::default() }
    }

    /// The attempts that the client may cancel, because one of them has succeeded.
    pub(super) fn redundant_attempts(&self, cx: &Context<'_>) -> Vec<usize> {
        let has_response = self.current.as_ref().is_some_and(|it| it.response.is_some());
        if has_response && self.due_call(cx).is_some() { self.attempts.clone() } else { Vec::new() }
    }

    /// Decides the client's next step: it opens a session, tries the current command until that
    /// succeeds or is abandoned, and continues with the next. A single-command session is opened by
    /// asking for the log time, from which the client computes the command's deadline.
    pub(super) fn step(
        &mut self,
        cx: &mut Context<'_>,
        all: &Attempts,
        history: &mut History,
    ) -> Next {
        let wait = |delay| Next { delay: Some(delay), ..Next::default() };
        let Some(call) = self.due_call(cx) else {
            self.finish_command(cx, all, history);
            // Half of the clients close their session at the end. The others leave it to expire.
            let ended = self.id.take().filter(|_| cx.random.client.bool());
            cx.reached.sessions_ended += u64::from(ended.is_some());
            let request = ended.map(|id| LocalRequest::Session(SessionAsk::End { session: id.0 }));
            let request = request.map(|call| SessionRequest { call, timeout: 500 * MS });
            return Next { request, ..Next::default() };
        };
        if self.is_waiting(all) {
            return wait(POLL_INTERVAL);
        }
        self.attempts.clear();
        let PlannedSession { timeout, single, .. } = cx.plan.sessions[self.client];
        let send = |request| Next {
            request: Some(SessionRequest { call: request, timeout: call.patience }),
            ..wait(POLL_INTERVAL)
        };
        let Some(SessionId(id)) = self.id else {
            let begin = LocalRequest::Session(SessionAsk::Begin { timeout_ms: timeout / MS });
            return send(if single { LocalRequest::Time } else { begin });
        };
        // A retry keeps the sequence number, by which the cluster recognises it. A command for two
        // nodes may be executed through one although the other rejects it.
        let current = self.current.get_or_insert_with(|| {
            self.number += 1;
            Command { invoked: cx.now(), may_be_executed: call.twice, ..Command::default() }
        });
        let tries_max = if call.gives_up { 1 } else { TRIES_MAX };
        if current.response.is_some() || current.is_hopeless || current.tries >= tries_max {
            self.finish_command(cx, all, history);
            self.finished += 1;
            let reuses_key = is_key(id, timeout) && call.seed % 4 == 0;
            self.id = self.id.filter(|_| !single || reuses_key);
            return wait(call.gap);
        }
        current.tries += 1;
        cx.reached.session_retries += u64::from(current.tries > 1);
        let command = cx.workload.command(call.seed);
        let request = match single {
            true if is_key(id, timeout) => {
                SessionAsk::Keyed { key: id, fingerprint: self.number, command }
            }
            true => SessionAsk::Single { key: id, until: self.until, command },
            false => SessionAsk::Command { session: id, number: self.number, command },
        };
        let also_to = call.twice.then(|| cx.random.client.usize(0..cx.plan.node_count()));
        Next { also_to, ..send(LocalRequest::Session(request)) }
    }

    /// Records that the attempt with this number is about to be sent.
    pub(super) fn sends(&mut self, attempt: usize) -> SessionAttempt {
        self.attempts.push(attempt);
        let command = self.id.map(|session| CommandId { session, number: self.number });
        SessionAttempt { client: self.client, command }
    }

    /// Handles a successful response: that of a command, or else a log time or a new session's ID.
    pub(super) fn succeeded(
        &mut self,
        cx: &mut Context<'_>,
        sent: SessionAttempt,
        response: Bytes,
    ) -> Step {
        let PlannedSession { timeout, single, .. } = cx.plan.sessions[self.client];
        let value = response.as_ref().try_into().map(u64::from_le_bytes).unwrap_or_default();
        if let Some(CommandId { session, number }) = sent.command {
            cx.checkers
                .strict("sessions", cx.checkers.sessions.responded(session, number, &response))?;
            if let Some(current) = self.unanswered(sent) {
                current.response = Some(response);
                cx.reached.session_commands += 1;
            }
        } else if self.id.is_none() && single {
            self.id = Some(SessionId::drawn(cx.random.client.u64(1..)));
            self.number = 0;
            self.until = value + timeout;
            cx.checkers.sessions.time_received(value, ELECTION_TIMEOUT);
        } else if self.id.is_none() {
            self.id = Some(SessionId(value));
            self.number = 0;
            cx.reached.sessions_begun += 1;
        }
        Ok(())
    }

    /// Handles a rejection of the current command. If the session has expired, the client sends the
    /// same planned command again in a new session, as a separate operation of the history.
    pub(super) fn refused(
        &mut self,
        cx: &mut Context<'_>,
        all: &Attempts,
        history: &mut History,
        sent: SessionAttempt,
        refused: Refused,
    ) -> Step {
        let Some((current, id)) = self.unanswered(sent).zip(sent.command) else {
            return Ok(());
        };
        let is_expired = refused == Refused::SessionExpired;
        current.is_hopeless |=
            matches!(refused, Refused::Acknowledged | Refused::ResponseLost | Refused::KeyReused);
        current.may_be_executed |= CommandError::from(refused).outcome() != Outcome::NotApplied;
        if is_expired {
            // After a retry or a duplicate, another attempt may have been executed before the
            // expiry.
            if !current.may_be_executed && current.tries == 1 {
                cx.checkers
                    .strict("sessions", cx.checkers.sessions.refused(id.session, id.number))?;
            }
            self.finish_command(cx, all, history);
            self.id = None;
            cx.reached.sessions_expired += 1;
        }
        Ok(())
    }

    /// The process ended without responding.
    pub(super) fn lost(&mut self, sent: SessionAttempt) {
        self.unanswered(sent).into_iter().for_each(|current| current.may_be_executed = true);
    }

    /// Moves the current command to the history, unless it certainly has no effect.
    pub(super) fn finish_command(
        &mut self,
        cx: &Context<'_>,
        all: &Attempts,
        history: &mut History,
    ) {
        let call = cx.plan.sessions[self.client].calls.get(self.finished);
        if let (Some(current), Some(id), Some(call)) = (self.current.take(), self.id, call)
            && (current.response.is_some() || current.may_be_executed || self.is_waiting(all))
        {
            let effect = Effect::SessionCommand(CommandId { session: id, number: self.number });
            history.record(call.seed, current.invoked, cx.now(), effect, current.response);
        }
    }

    /// The planned command to run now. Clients stop when the fault phase ends.
    fn due_call(&self, cx: &Context<'_>) -> Option<SessionCall> {
        let call = cx.plan.sessions[self.client].calls.get(self.finished);
        call.copied().filter(|_| cx.now() <= cx.plan.nanos)
    }

    fn is_waiting(&self, all: &Attempts) -> bool {
        self.attempts.iter().any(|attempt| all.is_waiting(*attempt))
    }

    /// The current command, if the attempt belongs to it and it has no response yet.
    fn unanswered(&mut self, sent: SessionAttempt) -> Option<&mut Command> {
        let is_current = sent.command? == CommandId { session: self.id?, number: self.number };
        self.current.as_mut().filter(|current| is_current && current.response.is_none())
    }
}
