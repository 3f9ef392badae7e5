//! Commands on their way into a machine, and responses on their way out.

use std::{fmt, mem, slice};

use bytes::Bytes;
use skiff_core::{
    Entry, Index, Payload, Position, Token,
    mutants::{Mutant, planted},
};
use skiff_storage::InstanceId;

use super::{At, Encoded, StateMachine, Stored};
use crate::{
    error::{Outcome, Refused},
    sessions::{SessionEntry, SessionId, Sessions, Verdict},
    types::MachineError,
};

/// Consecutive commands to apply: take one, apply it, answer it, take the next.
///
/// Commands of sessions that were executed before are not among them.
pub struct Batch<'a, M: StateMachine> {
    instance: InstanceId,
    entries: slice::Iter<'a, Entry>,
    last: Position,
    /// The calls that entries still to be applied answer, in ascending order of index.
    waiting: &'a [(Index, Token)],
    sessions: &'a mut Sessions,
    progress: &'a mut Progress,
    responses: &'a mut Vec<(Token, M::Response)>,
}

/// What became of an entry of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The entry.
    pub index: Index,
    /// The call that it answers, if one waits here.
    pub token: Option<Token>,
    /// Whether it held a command that was executed now.
    pub executed: bool,
    /// What is answered.
    pub result: Result<Bytes, Refused>,
}

impl From<Verdict> for Result<Bytes, Refused> {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Answered(response) => Ok(response),
            Verdict::Execute | Verdict::ResponseLost => Err(Refused::ResponseLost),
            Verdict::Acknowledged => Err(Refused::Acknowledged),
            Verdict::Expired => Err(Refused::SessionExpired),
            Verdict::TooMany { sessions } => Err(Refused::SessionsFull {
                reason: format!("there are {sessions} sessions, as many as may be"),
            }),
        }
    }
}

/// How far a batch is.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The command taken last; zero before the first.
    pub(crate) current: Index,
    /// A command of a session that was taken and not answered.
    pub(crate) pending: Option<(SessionId, u64)>,
    /// What became of the entries of sessions.
    pub(crate) answers: Vec<Answer>,
    /// What commands of sessions answered that were executed.
    pub(crate) executed: Vec<(Index, Bytes)>,
}

impl<M: StateMachine> fmt::Debug for Batch<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("last", &self.last).finish_non_exhaustive()
    }
}

impl<'a, M: StateMachine> Batch<'a, M> {
    pub(crate) fn new(
        instance: InstanceId,
        entries: &'a [Entry],
        waiting: &'a [(Index, Token)],
        sessions: &'a mut Sessions,
        progress: &'a mut Progress,
        responses: &'a mut Vec<(Token, M::Response)>,
    ) -> Self {
        let last = entries.last().map(Entry::position).unwrap_or_default();
        Self { instance, entries: entries.iter(), last, waiting, sessions, progress, responses }
    }

    /// The same commands, for a machine inside of this one.
    pub fn lend<N>(&mut self) -> Batch<'_, N>
    where
        N: StateMachine<Command = M::Command, Response = M::Response>,
    {
        Batch {
            instance: self.instance,
            entries: mem::take(&mut self.entries),
            last: self.last,
            waiting: mem::take(&mut self.waiting),
            sessions: self.sessions,
            progress: self.progress,
            responses: self.responses,
        }
    }

    /// The last entry of the batch: once it is applied, the machine stands here.
    #[must_use]
    pub const fn last(&self) -> Position {
        self.last
    }

    /// What an engine that commits by itself keeps of the batch, in the same transaction as its effects,
    /// until the next [checkpoint](super::Snapshots::checkpoint): so that no command is applied again, and
    /// those of sessions are answered again. Asked for after the last command was answered.
    ///
    /// # Errors
    ///
    /// If there are commands left, or one was not answered.
    pub fn stored(&mut self) -> Result<Bytes, MachineError> {
        if self.next_command()?.is_some() {
            return Err(MachineError::new("commands of the batch are left"));
        }
        let answers = self.progress.executed.clone();
        Ok(Stored { version: M::VERSION, last: self.last.index, answers }.encode())
    }

    /// The next command, with its place; `None` after the last.
    ///
    /// # Errors
    ///
    /// If it cannot be decoded, or the one before was of a session and was not answered.
    pub fn next_command(&mut self) -> Result<Option<(M::Command, At)>, MachineError> {
        if self.progress.pending.is_some() {
            return Err(MachineError::new("the machine left a command of a session unanswered"));
        }
        while let Some(entry) = self.entries.next() {
            let command = match &entry.payload {
                Payload::Command(bytes) => {
                    self.progress.current = entry.index;
                    M::Command::decode(bytes)?
                }
                Payload::Session(bytes) => {
                    self.progress.current = entry.index;
                    let Some(bytes) = self.of_session(entry, bytes)? else { continue };
                    M::Command::decode(&bytes)?
                }
                Payload::Noop
                | Payload::Membership(_)
                | Payload::Digest
                | Payload::Unknown { .. } => continue,
            };
            return Ok(Some((command, At::new(self.instance, entry.position(), entry.time))));
        }
        Ok(None)
    }

    /// As many of the next commands as can be applied before any of them is answered; none after the last.
    /// For machines that are far away, so that each call counts. They are [answered](Self::respond_to) by
    /// their indices, in order.
    ///
    /// # Errors
    ///
    /// As [`next_command`](Self::next_command).
    pub fn next_commands(&mut self) -> Result<Vec<(M::Command, At)>, MachineError> {
        let mut commands = Vec::new();
        while let Some(one) = self.next_command()? {
            commands.push(one);
            // Whether a command of a session is executed may depend on the answer to the one before.
            let next = self.entries.as_slice().first().map(|entry| &entry.payload);
            if self.progress.pending.is_some() || !matches!(next, Some(Payload::Command(_))) {
                break;
            }
        }
        Ok(commands)
    }

    /// Answers the command at this index.
    pub fn respond_to(&mut self, index: Index, response: M::Response) {
        self.progress.current = index;
        self.respond(response);
    }

    /// Answers the command taken last. Without an answer its caller waits in vain.
    pub fn respond(&mut self, response: M::Response) {
        if let Some((session, number)) = self.progress.pending.take() {
            let result = response.encode_as_response(M::VERIFY_RESPONSES);
            let result = result.map_err(|error| Refused::Undecodable {
                reason: error.reason,
                outcome: Outcome::AppliedResponseLost,
            });
            let token = self.caller();
            let forgets = token.is_none() && planted(Mutant::AnswersStayWithTheLeader);
            if let (Ok(response), false) = (&result, forgets) {
                self.sessions.executed(session, number, response);
                self.progress.executed.push((self.progress.current, response.clone()));
            }
            return self.answer(token, true, result);
        }
        if let Some(token) = self.caller() {
            self.responses.push((token, response));
        }
    }

    /// Who waits for the command taken last, if anybody does.
    fn caller(&mut self) -> Option<Token> {
        let current = self.progress.current;
        while let Some(((index, token), rest)) = self.waiting.split_first() {
            if *index > current {
                return None;
            }
            self.waiting = rest;
            if *index == current {
                return Some(*token);
            }
        }
        None
    }

    /// Does what an entry of a session says. Returns the command that is to be executed, if one is.
    fn of_session(&mut self, entry: &Entry, bytes: &Bytes) -> Result<Option<Bytes>, MachineError> {
        let time = entry.time;
        let (session, number, command, verdict) = match SessionEntry::decode(bytes)? {
            SessionEntry::Begin { timeout, limits } => {
                let id = SessionId(entry.index.0);
                let begun = self.sessions.begin(id, time, timeout, limits);
                let named = |()| Ok(Bytes::copy_from_slice(&id.0.to_le_bytes()));
                return Ok(self.answer_at_once(begun.map_or_else(Into::into, named)));
            }
            SessionEntry::End { session } => {
                self.sessions.give_up(session);
                // No entry begins session zero: whoever ends it wants to know the time.
                let tells_time = session == SessionId::default();
                let answer = if tells_time { time.0.to_le_bytes().to_vec() } else { Vec::new() };
                return Ok(self.answer_at_once(Ok(answer.into())));
            }
            SessionEntry::Command { session, number, command } => {
                (session, number, command, self.sessions.judge(session, number, time))
            }
            SessionEntry::Single { session, until, limits, command } => {
                (session, 1, command, self.sessions.judge_single(session, until, time, limits))
            }
        };
        if verdict != Verdict::Execute {
            return Ok(self.answer_at_once(verdict.into()));
        }
        self.progress.pending = Some((session, number));
        Ok(Some(command))
    }

    /// Answers what is not executed. There is no command then.
    fn answer_at_once(&mut self, result: Result<Bytes, Refused>) -> Option<Bytes> {
        let token = self.caller();
        self.answer(token, false, result);
        None
    }

    fn answer(&mut self, token: Option<Token>, executed: bool, result: Result<Bytes, Refused>) {
        let index = self.progress.current;
        self.progress.answers.push(Answer { index, token, executed, result });
    }
}
