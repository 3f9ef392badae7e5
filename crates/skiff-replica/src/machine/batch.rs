//! Passes commands to a state machine and collects its responses.
//!
//! The batch also applies the `Session` entries to the session table, so that the state machine
//! sees only the commands that it must execute. In a *session*, a client numbers its commands, and
//! the table caches the last response if it fits. A retry never executes again, and gets that
//! response if it is cached. Sessions expire by *log time*, the clock that leaders record in
//! entries, so all nodes decide alike.
//!
//! Three other kinds of entry share that payload. One changes a *feed hold*, a named position after
//! which all nodes keep their log, within a size limit, for a consumer of the change feed. An
//! *environment entry* carries the leader's wall clock and the members' lowest state machine
//! version. The third restarts the record of rejected commands.

mod remaining;
mod several;
mod steps;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, mem,
    ops::{Range, RangeBounds},
};

use bytes::Bytes;
use skiff_core::{Entry, Index, Payload, Position, Token};
use skiff_storage::InstanceId;

pub(crate) use self::remaining::{IsOverdue, Remaining};
pub use self::steps::Step;
use super::{At, Emitted, Emitter, Encoded, StateMachine, Stored, Strictness, emit::ItemWriter};
use crate::{
    error::{Outcome, Refused},
    sessions::{
        Environment, HoldChange, RESTART_REJECTIONS, Rejections, SessionEntry, SessionId, Sessions,
        Verdict,
    },
    types::MachineError,
};

/// Consecutive commands to apply. Take each command, apply it and respond before taking the next.
/// Retries of session commands that were already executed are skipped.
pub struct Batch<'a, M: StateMachine> {
    instance: InstanceId,
    entries: Remaining<'a>,
    /// The requests waiting for the remaining entries, in index order.
    waiting: &'a [(Index, Token)],
    sessions: &'a mut Sessions,
    progress: &'a mut Progress,
    responses: &'a mut Vec<(Token, M::Response)>,
    /// That of the outermost state machine, which may [lend](Self::lend) the batch to another.
    is_rejection: Option<fn(&M::Response) -> bool>,
}

/// The result of a session entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The entry's index.
    pub index: Index,
    /// The request waiting for it on this node, if any.
    pub token: Option<Token>,
    /// Whether the entry's command was passed to the state machine.
    pub executed: bool,
    /// The encoded response or the rejection.
    pub result: Result<Bytes, Refused>,
}

impl From<Verdict> for Result<Bytes, Refused> {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Answered(response) => Ok(response),
            Verdict::Execute | Verdict::ResponseLost => Err(Refused::ResponseLost),
            Verdict::Acknowledged => Err(Refused::Acknowledged),
            Verdict::KeyReused => Err(Refused::KeyReused),
            Verdict::Expired => Err(Refused::SessionExpired),
            Verdict::TooMany { sessions } => Err(Refused::SessionsFull {
                reason: format!(
                    "the limit of {sessions} sessions is reached, and each remembered key counts \
                     as one: raise the limit, or shorten the session timeout"
                ),
            }),
        }
    }
}

/// The state of a batch that outlives the state machine's borrow of it.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The batch's last entry. It moves back if the batch ends early.
    pub(crate) last: Position,
    /// The command or session entry taken last; before the first, the applied index.
    pub(crate) current: Index,
    /// Whether the next command is strict.
    pub(crate) strictness: Strictness,
    /// A session command that was taken and still needs a response.
    pub(crate) pending: Option<PendingCommand>,
    /// The session commands that were taken, and enter the table only with their responses.
    pub(crate) deferred: VecDeque<Entry>,
    /// The indexes of the commands that were taken together, and still need a response.
    pub(crate) unanswered: Range<Index>,
    /// The results of the session entries.
    pub(crate) answers: Vec<Answer>,
    /// The responses to the session commands that were executed.
    pub(crate) executed: Vec<(Index, Bytes)>,
    /// The commands that were rejected.
    pub(crate) rejected: Vec<Index>,
    /// The entry that could not be taken. It fails the batch even if the engine ignores the error.
    pub(crate) failed: Option<Failure>,
    /// The commands taken so far, if the state machine emits items.
    pub(crate) taken: Vec<Index>,
    /// The items so far, by command.
    pub(crate) emitting: BTreeMap<Index, ItemWriter>,
    /// The items, once the state machine has seen the end of the batch.
    pub(crate) emitted: Option<Vec<(Index, Emitted)>>,
}

/// Identifies a session command, so that its response can be cached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingCommand {
    /// The command's entry.
    index: Index,
    /// The command's session.
    session: SessionId,
    /// Its sequence number in that session.
    number: u64,
}

/// An error that fails the batch.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The entry at which it occurred.
    pub(crate) index: Index,
    /// The cause.
    pub(crate) error: MachineError,
}

impl Progress {
    /// The command that a failure of the state machine concerns. An operator may skip that entry.
    pub(crate) fn in_progress(&self) -> Index {
        if self.unanswered.is_empty() { self.current } else { self.unanswered.start }
    }

    /// Whether a session command was taken and still needs a response.
    #[inline]
    pub(crate) fn awaits_session_response(&self) -> bool {
        self.pending.is_some() || !self.deferred.is_empty()
    }

    /// Returns the batch's items. No more may follow.
    pub(crate) fn seal_items(&mut self) -> &mut Vec<(Index, Emitted)> {
        self.emitted.get_or_insert_with(|| {
            if self.emitting.is_empty() {
                return Vec::new();
            }
            let all = mem::take(&mut self.emitting).into_iter();
            all.map(|(index, items)| (index, items.finish())).collect()
        })
    }
}

impl<M: StateMachine> fmt::Debug for Batch<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("last", &self.last()).finish_non_exhaustive()
    }
}

impl<'a, M: StateMachine> Batch<'a, M> {
    pub(crate) fn new(
        instance: InstanceId,
        entries: Remaining<'a>,
        waiting: &'a [(Index, Token)],
        sessions: &'a mut Sessions,
        progress: &'a mut Progress,
        responses: &'a mut Vec<(Token, M::Response)>,
    ) -> Self {
        Self {
            instance,
            entries,
            waiting,
            sessions,
            progress,
            responses,
            is_rejection: M::IS_REJECTION,
        }
    }

    /// Hands the remaining commands to a wrapped state machine.
    pub fn lend<N>(&mut self) -> Batch<'_, N>
    where
        N: StateMachine<Command = M::Command, Response = M::Response>,
    {
        const { assert!(M::EMITS || !N::EMITS, "a wrapper must pass on `StateMachine::EMITS`") };
        Batch {
            instance: self.instance,
            entries: self.entries.lend(),
            waiting: mem::take(&mut self.waiting),
            sessions: self.sessions,
            progress: self.progress,
            responses: self.responses,
            is_rejection: self.is_rejection,
        }
    }

    /// Lets the batch end early once it has taken 50 ms, so that the commands so far get their
    /// responses and count as progress. The other commands follow in the next batch.
    ///
    /// Call it before taking a command, and read [`last`](Self::last) only after the end of the
    /// batch. It has no effect on a [lent](Self::lend) batch, unless the wrapper has called it too.
    pub fn allow_early_end(&mut self) {
        self.entries.allow_early_end();
    }

    /// Ends the batch after the command at `index`, which has its response. The later ones of the
    /// [commands taken last](Self::next_commands) must be untouched. Internal; not a stable API.
    #[doc(hidden)]
    pub fn end_after(&mut self, index: Index) {
        self.entries.end_after(index, &mut self.progress.last);
        self.progress.taken.retain(|taken| *taken <= index);
        self.progress.deferred.retain(|entry| entry.index <= index);
    }

    /// The position of the batch's last entry.
    #[must_use]
    pub const fn last(&self) -> Position {
        self.progress.last
    }

    /// Returns the record that an engine which commits each batch must store in the same
    /// transaction, until the next [checkpoint](super::Snapshots::checkpoint). After a restart it
    /// prevents reapplying commands and restores session responses and items. Call it last.
    ///
    /// # Errors
    ///
    /// If a command has not been taken or still needs a response.
    pub fn stored(&mut self) -> Result<Bytes, MachineError> {
        if self.next_command()?.is_some() {
            return Err(MachineError::new("the batch still has unapplied commands"));
        }
        let answers = self.progress.executed.clone();
        let emitted = self.progress.seal_items().clone();
        let rejected = self.rejected_within(&..);
        Ok(Stored { version: M::VERSION, last: self.last().index, answers, emitted, rejected }
            .encode())
    }

    /// `None` without a record of rejections, so that older releases can read the batch's record.
    fn rejected_within(&self, range: &impl RangeBounds<Index>) -> Option<Vec<Index>> {
        self.sessions.rejections()?;
        let all = self.progress.rejected.iter().copied();
        Some(all.filter(|index| range.contains(index)).collect())
    }

    #[inline]
    fn note_rejection(&mut self, response: &M::Response) {
        // The constant comes first, because its function can be inlined.
        if M::IS_REJECTION.or(self.is_rejection).is_some_and(|is_rejection| is_rejection(response))
        {
            // The first rejection makes space for the rest of the batch, so the list does not grow.
            self.progress.rejected.reserve(self.entries.len() + 1);
            self.progress.rejected.push(self.progress.current);
        }
    }

    /// Takes the next command and its context; `None` at the end of the batch.
    ///
    /// # Errors
    ///
    /// If it cannot be decoded, or the previous session command still needs a response. Later calls
    /// return the same error, and the node stops.
    pub fn next_command(&mut self) -> Result<Option<(M::Command, At)>, MachineError> {
        if let Some(Failure { error, .. }) = &self.progress.failed {
            return Err(error.clone());
        }
        self.take_command().map_err(|error| self.fail(error))
    }

    #[inline(always)]
    fn context_of(&self, entry: &Entry) -> At {
        At::in_cluster(self.instance, self.sessions.secret(), entry.position(), entry.time)
    }

    #[inline]
    fn ensure_answered(&self) -> Result<(), MachineError> {
        if self.progress.awaits_session_response() {
            return Err(MachineError::new("the state machine left a session command unanswered"));
        }
        Ok(())
    }

    #[inline]
    fn take_command(&mut self) -> Result<Option<(M::Command, At)>, MachineError> {
        self.ensure_answered()?;
        while let Some(entry) = self.entries.next(&mut self.progress.last) {
            let command = match &entry.payload {
                Payload::Command(bytes) => {
                    self.progress.current = entry.index;
                    self.progress.strictness.decode(bytes)?
                }
                Payload::Session(bytes) => {
                    self.progress.current = entry.index;
                    let Some(bytes) = self.apply_session_entry(entry, bytes)? else { continue };
                    self.progress.strictness.decode(&bytes)?
                }
                Payload::Secret(secret) => {
                    self.sessions.offer_secret(entry.index, *secret);
                    continue;
                }
                Payload::Membership(members) => {
                    self.progress.strictness.adopt(members);
                    continue;
                }
                Payload::Noop | Payload::Digest | Payload::Unknown { .. } => continue,
            };
            if M::EMITS {
                self.progress.taken.push(entry.index);
            }
            return Ok(Some((command, self.context_of(entry))));
        }
        self.progress.seal_items();
        Ok(None)
    }

    /// Adds an item to the command taken last, as [`Emitter::emit`] does. An item before the first
    /// command or after the end of the batch stops the node, because batches differ between nodes.
    pub fn emit(&mut self, item: &impl Encoded) {
        self.emit_for(self.progress.current, item);
    }

    /// Like [`emit`](Self::emit), for the one of [several commands](Self::next_commands) at `index`.
    pub fn emit_for(&mut self, index: Index, item: &impl Encoded) {
        let Progress { taken, emitting, emitted, failed, current, .. } = &mut *self.progress;
        if emitted.is_none() && taken.binary_search(&index).is_ok() {
            emitting.entry(index).or_default().push::<M>(item);
        } else {
            let error = MachineError::new("the state machine emitted an item outside a command");
            failed.get_or_insert(Failure { index: *current, error });
        }
    }

    /// Applies and answers all remaining commands, one by one.
    pub(super) fn apply_to(&mut self, machine: &mut M) -> Result<(), MachineError> {
        self.allow_early_end();
        while let Some((command, at)) = self.next_command()? {
            let mut emitter = Emitter::default();
            let response = machine.apply_and_emit(command, at, &mut emitter);
            if M::EMITS && !emitter.items.is_empty() {
                self.progress.emitting.insert(self.progress.current, emitter.items);
            }
            self.respond(response);
            if !M::EMITS {
                self.apply_plain_to(machine)?;
            }
        }
        Ok(())
    }

    /// Applies the commands up to the next entry of another kind, or the next check of the time. They
    /// involve no session or item.
    #[inline(never)]
    fn apply_plain_to(&mut self, machine: &mut M) -> Result<(), MachineError> {
        while let Some(entry @ Entry { payload: Payload::Command(bytes), .. }) = self.entries.peek()
        {
            self.entries.skip();
            self.progress.current = entry.index;
            let command = self.progress.strictness.decode(bytes);
            let command = command.map_err(|error| self.fail(error.into()))?;
            let at = self.context_of(entry);
            let response = machine.apply_and_emit(command, at, &mut Emitter::default());
            self.note_rejection(&response);
            if let Some(token) = self.take_token() {
                self.responses.push((token, response));
            }
        }
        Ok(())
    }

    #[cold]
    fn fail(&mut self, error: MachineError) -> MachineError {
        self.progress.failed = Some(Failure { index: self.progress.current, error: error.clone() });
        error
    }

    /// Responds to the command taken last. Every command needs a response.
    pub fn respond(&mut self, response: M::Response) {
        self.note_rejection(&response);
        // Every node encodes and caches a session's response, even without a waiting request,
        // because the client may retry at any node.
        if let Some(PendingCommand { session, number, .. }) = self.progress.pending.take() {
            let result = response.encode_as_response(M::VERIFY_RESPONSES);
            let result = result.map_err(|error| Refused::Undecodable {
                reason: error.reason,
                outcome: Outcome::AppliedResponseLost,
            });
            let token = self.take_token();
            if let Ok(response) = &result {
                self.sessions.cache_response(session, number, response);
                self.progress.executed.push((self.progress.current, response.clone()));
            }
            return self.answer(token, true, result);
        }
        if let Some(token) = self.take_token() {
            self.responses.push((token, response));
        }
    }

    /// Takes the request that is waiting for the current command, if any.
    fn take_token(&mut self) -> Option<Token> {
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

    /// Applies an entry to the session table. Returns its command if that must be executed, and
    /// otherwise answers the entry here.
    ///
    /// A refusal, such as an expired session, is an answer. Only an entry that does not decode is
    /// an error, which stops the node. The caller has set `progress.current` to this entry.
    fn apply_session_entry(
        &mut self,
        entry: &Entry,
        bytes: &Bytes,
    ) -> Result<Option<Bytes>, MachineError> {
        // Changes of feed holds and environment entries have tags of their own, which
        // `SessionEntry::decode` would reject.
        if let Some(change) = HoldChange::decode(bytes) {
            let changed = self.sessions.change_hold(entry.index, change);
            return Ok(self.answer_unexecuted(changed.map(|()| Bytes::new())));
        }
        // This entry changes no session. `next_step` passes it to a state machine that needs it.
        if Environment::decode(bytes).is_some() {
            return Ok(self.answer_unexecuted(Ok(Bytes::new())));
        }
        if bytes == RESTART_REJECTIONS {
            let record = self.is_rejection.map(|_| Rejections::starting_after(entry.index));
            self.sessions.set_rejections(record);
            return Ok(self.answer_unexecuted(Ok(Bytes::new())));
        }
        let time = entry.time;
        let (session, number, command, verdict) = match SessionEntry::decode(bytes)? {
            SessionEntry::Begin { timeout, limits } => {
                // The index is unique and the same on every node. The client gets it as the
                // response.
                let id = SessionId(entry.index.0);
                let begun = self.sessions.begin(id, time, timeout, limits);
                let named = |()| Ok(Bytes::copy_from_slice(&id.0.to_le_bytes()));
                return Ok(self.answer_unexecuted(begun.map_or_else(Into::into, named)));
            }
            SessionEntry::End { session } => {
                self.sessions.close(session);
                // Session zero never exists. A leader that is asked for the log time may end it, to
                // get a committed entry whose response is that time.
                let is_time_request = session == SessionId::default();
                let answer =
                    if is_time_request { time.0.to_le_bytes().to_vec() } else { Vec::new() };
                return Ok(self.answer_unexecuted(Ok(answer.into())));
            }
            SessionEntry::Command { session, number, command } => {
                (session, number, command, self.sessions.admit(session, number, time))
            }
            // This entry opens a session for just one command, whose number is 1. A retry finds the
            // session by the ID that the client chose, up to the log time `until`.
            SessionEntry::Single { session, until, limits, command } => {
                (session, 1, command, self.sessions.admit_single(session, until, time, limits))
            }
            SessionEntry::Keyed { key, limits, command } => {
                let verdict = self.sessions.admit_keyed(key, time, limits);
                (key.session, key.fingerprint, command, verdict)
            }
        };
        // A retry gets the cached response, if there is one. Every other verdict is a refusal.
        if verdict != Verdict::Execute {
            return Ok(self.answer_unexecuted(verdict.into()));
        }
        // `respond` caches the response under this session and number.
        self.progress.pending = Some(PendingCommand { index: entry.index, session, number });
        Ok(Some(command))
    }

    /// Answers a session entry that executes nothing. Always returns `None`, for "no command".
    fn answer_unexecuted(&mut self, result: Result<Bytes, Refused>) -> Option<Bytes> {
        let token = self.take_token();
        self.answer(token, false, result);
        None
    }

    fn answer(&mut self, token: Option<Token>, executed: bool, result: Result<Bytes, Refused>) {
        let index = self.progress.current;
        self.progress.answers.push(Answer { index, token, executed, result });
    }
}
