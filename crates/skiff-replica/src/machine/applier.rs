//! Applies committed entries to the state machine: once each, in order, and none after a failure.
//!
//! After a crash, a persistent state machine's data can be ahead of its sessions. The applier then
//! [*replays*](super::replay) the entries between the two, which executes no command.
//!
//! *Sessions* are the replicated table that lets a client retry a command without executing it
//! twice. A *session entry* has the payload `Session`. It may change that table, and may contain a
//! command. A *token* identifies a request that waits on this node for an entry's response. *Items*
//! are the values that a command emits for the change feed, the stream of applied commands that
//! consumers follow.

mod digests;

use std::{io::Read, mem};

use bytes::Bytes;
use skiff_core::{Apply, Entry, Index, LogTime, Payload, Run, Token};
use skiff_storage::{InstanceId, SnapshotMeta};
use thiserror::Error;

pub use self::digests::StartedDigest;
use super::{
    Answer, At, Batch, Checkpoint, DeferredAnswer, Emitted, Encoded, IsOverdue, MachineResults,
    Opened, Progress, Queries, Remaining, ResultsKey, SnapshotWriter, Snapshots, Stored,
    Strictness,
    chunks::prefix,
    encode_command,
    replay::{Replay, command_of},
    snapshots::CHECKPOINT_IGNORED,
};
use crate::{
    error::{CommandError, Outcome, Refused},
    sessions::{Rejections, Sessions},
    types::{GENESIS, GENESIS_BYTES, MachineError, Malformed, catch},
};

/// Owns a state machine and runs the machine lane of [`Job`](crate::Job) on it.
///
/// Read through [`machine`](Self::machine). To read concurrently, put the applier behind a lock.
/// Methods that return a `Result` report a failure or panic of the state machine as an error.
#[derive(Debug)]
pub struct Applier<M> {
    machine: M,
    instance: InstanceId,
    applied: Index,
    sessions: Sessions,
    /// The last entry reflected in `sessions`. It trails `applied` while a persistent state machine
    /// is ahead of its checkpoint.
    sessions_at: Index,
    /// What the entries after `sessions_at` did, until they are replayed.
    replay: Replay,
    /// Whether the command after `sessions_at` is strict.
    strictness: Strictness,
    /// The results of session entries, until the driver takes them.
    answers: Vec<Answer>,
    /// The session entries of the last batch that executed no command.
    unexecuted: Vec<Index>,
    emitted: Vec<(Index, Emitted)>,
    failed: Option<ApplyError>,
    /// The last checkpoint that the state machine made durable since it was opened.
    checkpointed: Option<Index>,
}

/// The state machine failed to apply an entry. It may be partly updated and must not be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the state machine failed at index {index}: {cause}")]
pub struct ApplyError {
    /// The entry's index.
    pub index: Index,
    /// The state machine's error.
    pub cause: MachineError,
}

impl ApplyError {
    /// A failure that Skiff has found itself.
    pub fn new(index: Index, reason: impl ToString) -> Self {
        Self { index, cause: MachineError::new(reason) }
    }
}

impl<M: Snapshots> Applier<M> {
    /// Wraps a state machine, resuming from the position it [reports](Snapshots::opened_at).
    #[must_use]
    pub fn new(machine: M) -> Self {
        let opened = machine.opened_at();
        let mut applier = Self {
            machine,
            instance: InstanceId::default(),
            applied: Index::ZERO,
            sessions: Sessions::default(),
            sessions_at: Index::ZERO,
            replay: Replay::default(),
            strictness: Strictness::lenient(M::VERSION),
            answers: Vec::new(),
            unexecuted: Vec::new(),
            emitted: Vec::new(),
            failed: None,
            checkpointed: None,
        };
        if let Err(error) = applier.resume(&opened) {
            let index = applier.applied;
            applier.failed = Some(ApplyError { index, cause: error.into() });
        }
        applier
    }

    /// Loads the applied index and the sessions from the state machine's checkpoint.
    fn resume(&mut self, opened: &Opened) -> Result<(), Malformed> {
        let Opened::At { mark, stored } = opened else { return Ok(()) };
        self.instance = mark.instance;
        self.sessions_at = mark.position.index;
        self.applied = mark.position.index;
        self.strictness.adopt(&mark.membership);
        self.sessions = Sessions::decode(&mark.sessions)?;
        Self::drop_unmaintained_record(&mut self.sessions);
        for one in stored {
            let one = Stored::decode(one)?;
            self.applied = self.applied.max(one.last);
            self.replay.add_batch(one, M::IS_REJECTION.is_some());
        }
        Ok(())
    }

    /// Another version of the program may have recognised rejections. If this one does not, the
    /// record would miss some, and later look like divergence.
    fn drop_unmaintained_record(sessions: &mut Sessions) {
        if M::IS_REJECTION.is_none() {
            sessions.set_rejections(None);
        }
    }

    /// The results that members compare, unless they are still those that the driver has `reported`.
    pub fn changed_results(&self, reported: &mut Option<ResultsKey>) -> Option<MachineResults> {
        if M::IS_REJECTION.is_none() || self.failed.is_some() {
            return None;
        }
        let record = self.sessions.rejections();
        let migration = catch(|| Ok(self.machine.last_migration())).unwrap_or_default();
        let key = ResultsKey { hash: record.map(Rejections::hash), migration };
        if reported.as_ref() == Some(&key) {
            return None;
        }
        let migration = reported.insert(key).migration.clone();
        Some(MachineResults { applied: self.sessions_at, record: record.cloned(), migration })
    }

    /// Makes all applied entries durable in the state machine, with `mark` and the sessions.
    ///
    /// # Errors
    ///
    /// If the state machine fails, or its applied index differs from the checkpoint's.
    pub fn checkpoint(&mut self, mark: Checkpoint) -> Result<(), MachineError> {
        self.ensure_applied(mark.position.index)?;
        let mark = mark.with_sessions(self.sessions.encode()).with_version(M::VERSION);
        // The default `checkpoint` succeeds without storing anything. A stub must not rely on that,
        // or the log would be compacted without any durable copy of the state.
        CHECKPOINT_IGNORED.set(false);
        let result = catch(|| self.machine.checkpoint(mark));
        self.checkpointed = (result.is_ok() && !CHECKPOINT_IGNORED.get()).then_some(self.applied);
        if let Err(error) = &result {
            let index = self.applied;
            self.failed = Some(ApplyError { index, cause: error.clone() });
        }
        result
    }

    /// Calls [`Snapshots::check_files`].
    pub fn check_files(&self) -> Result<(), MachineError> {
        catch(|| self.machine.check_files())
    }

    /// Calls [`Snapshots::on_corruption`].
    pub fn on_corruption(&mut self, report: Box<dyn FnOnce(MachineError) + Send>) {
        self.machine.on_corruption(report);
    }

    /// Marks the state as wrong, which blocks all further reads and updates.
    pub fn close(&mut self, index: Index, reason: String) {
        self.failed = Some(ApplyError::new(index, reason));
    }

    fn ensure_usable(&self) -> Result<(), MachineError> {
        match &self.failed {
            Some(failed) => Err(MachineError::new(failed).with_kind(failed.cause.kind)),
            None => Ok(()),
        }
    }

    /// Fails unless both the state machine and the sessions are exactly at `index`.
    fn ensure_applied(&self, index: Index) -> Result<(), MachineError> {
        self.ensure_usable()?;
        let applied = self.applied;
        if applied == index && self.sessions_at == index {
            return Ok(());
        }
        let reason = format!("the state machine is at index {applied}, expected {index}");
        Err(MachineError::new(reason))
    }

    /// The state machine. Check [`failed`](Self::failed) before reading from it.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// The last entry applied.
    #[must_use]
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// The failure, if any, after which the state machine must not be read or updated.
    #[must_use]
    pub const fn failed(&self) -> Option<&ApplyError> {
        self.failed.as_ref()
    }

    /// The client sessions as of the last applied entry.
    pub const fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The last entry that the [sessions](Self::sessions) reflect. It trails [`applied`](Self::applied)
    /// until the entries after a persistent state machine's checkpoint are replayed.
    #[must_use]
    pub const fn sessions_at(&self) -> Index {
        self.sessions_at
    }

    /// The session entries of the last batch that executed no command, such as retries, in order.
    #[must_use]
    pub fn unexecuted(&self) -> &[Index] {
        &self.unexecuted
    }

    /// The commands of the last batch that emitted items, in order, including replayed ones.
    #[must_use]
    pub fn emitted(&self) -> &[(Index, Emitted)] {
        &self.emitted
    }

    /// The state machine's [timer](super::StateMachine::timer), with its command encoded. `None` after a failure.
    ///
    /// # Errors
    ///
    /// If the state machine panics, or the command cannot be encoded or requires a newer version.
    pub fn timer(&self) -> Result<Option<(LogTime, Bytes)>, MachineError> {
        if self.failed.is_some() {
            return Ok(None);
        }
        catch(|| {
            let Some((due, command)) = self.machine.timer() else { return Ok(None) };
            let command = encode_command::<M>(command).map_err(CommandError::from);
            Ok(Some((due, command.map_err(MachineError::new)?)))
        })
    }

    /// The state machine's [quota usage](super::StateMachine::quota_usage); zero if that panics.
    #[must_use]
    pub fn quota_usage(&self) -> u64 {
        catch(|| Ok(self.machine.quota_usage())).unwrap_or(0)
    }

    /// Whether the state machine's clients must log in; `true` if that call panics.
    #[must_use]
    pub fn requires_login(&self) -> bool {
        catch(|| Ok(self.machine.requires_login())).unwrap_or(true)
    }

    /// Takes the results of the session entries applied since the last call, in log order.
    pub fn take_answers(&mut self) -> Vec<Answer> {
        mem::take(&mut self.answers)
    }

    /// Applies the entries that are new and appends the responses for waiting requests to
    /// `responses`. Returns the last index applied.
    ///
    /// # Errors
    ///
    /// If the state machine fails or panics, or a command cannot be decoded. No entry of the batch
    /// then counts as applied, and later calls return the same error.
    pub fn apply(
        &mut self,
        apply: &Apply,
        responses: &mut Vec<(Token, M::Response)>,
    ) -> Result<Index, ApplyError> {
        self.apply_run(&apply.entries.iter().cloned().collect(), &apply.tokens, responses)
    }

    /// Like [`apply`](Self::apply), for the parts of a [shared job](crate::Replica::next_shared_job).
    ///
    /// # Errors
    ///
    /// As for `apply`.
    pub fn apply_run(
        &mut self,
        run: &Run,
        tokens: &[(Index, Token)],
        responses: &mut Vec<(Token, M::Response)>,
    ) -> Result<Index, ApplyError> {
        self.apply_until(run, tokens, responses, &|| false)
    }

    /// Like [`apply_run`](Self::apply_run), but may [end early](Batch::allow_early_end) once
    /// `is_overdue` returns `true`. The caller then passes the entries after the returned index
    /// again.
    pub fn apply_until(
        &mut self,
        run: &Run,
        tokens: &[(Index, Token)],
        responses: &mut Vec<(Token, M::Response)>,
        is_overdue: IsOverdue<'_>,
    ) -> Result<Index, ApplyError> {
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        self.unexecuted.clear();
        self.emitted.clear();
        let answered = responses.len();
        let result = self.apply_new(run, tokens, responses, is_overdue);
        if let Err(failed) = &result {
            responses.truncate(answered);
            self.failed = Some(failed.clone());
        }
        result
    }

    /// Replays the entries that the state machine already has, and applies the rest as one batch.
    /// The batch is consumed by the application's code, so its work is checked before it counts as
    /// applied.
    ///
    /// After an error, the state and the sessions may be partly updated. The caller then discards
    /// the responses and records the failure in `failed`.
    fn apply_new(
        &mut self,
        run: &Run,
        tokens: &[(Index, Token)],
        responses: &mut Vec<(Token, M::Response)>,
        is_overdue: IsOverdue<'_>,
    ) -> Result<Index, ApplyError> {
        let known = run.partition_point(|entry| entry.index <= self.applied);
        let (stored, entries) = run.split_at(known);
        self.replay(stored)?;
        // If all entries were replayed, the result is the last of them. `applied` may be further
        // ahead, at an entry that the core has not submitted yet.
        let Some(last) = entries.last() else {
            return Ok(stored.last().map_or(self.applied, |entry| entry.index));
        };
        // A uniform run is known to have only commands and session entries, with consecutive
        // indexes, so its first new entry stands for all.
        self.check_entries(if run.is_uniform() { &entries[..1] } else { entries })?;
        let known = tokens.partition_point(|(index, _)| *index <= self.applied);
        let waiting = &tokens[known..];
        let answered = responses.len();
        // `apply_batch` takes the batch by value, so the batch records its work in `progress`.
        let mut progress = Progress {
            last: last.position(),
            current: self.applied,
            strictness: self.strictness,
            ..Progress::default()
        };
        let machine = &mut self.machine;
        let sessions = &mut self.sessions;
        let remaining = Remaining::new(entries, is_overdue);
        let batch =
            Batch::new(self.instance, remaining, waiting, sessions, &mut progress, responses);
        // A panic in the state machine becomes an error.
        let done = catch(|| machine.apply_batch(batch));
        let emitted = mem::take(progress.seal_items());
        let in_progress = progress.in_progress();
        let is_pending = progress.awaits_session_response();
        let Progress { last, current, answers, failed, rejected, .. } = progress;
        // The batch's own error comes first, because the state machine may have ignored it.
        if let Some(failure) = failed {
            return Err(ApplyError { index: failure.index, cause: failure.error });
        }
        done.map_err(|error| ApplyError { index: in_progress, cause: error })?;
        // The batch may have ended early.
        let entries = &entries[..entries.partition_point(|entry| entry.index <= last.index)];
        let waiting = &waiting[..waiting.partition_point(|(index, _)| *index <= last.index)];
        // A skipped command would make this node diverge silently. `current` is the last command or
        // session entry that was taken; other kinds of entry need not be.
        if current < last_command(entries) {
            let reason = "the state machine left commands of a batch unapplied".to_owned();
            return Err(ApplyError::new(current.next(), reason));
        }
        // Every waiting request needs exactly one reply. Session entries have theirs in `answers`.
        // A pending session command lacks its response, which must be cached for retries even if
        // no request waits here.
        let session_replies = answers.iter().filter(|answer| answer.token.is_some()).count();
        if responses.len() - answered + session_replies != waiting.len() || is_pending {
            let reason = "the state machine left commands of a batch unanswered".to_owned();
            return Err(ApplyError::new(current, reason));
        }
        // The state machine need not have taken a secret or membership that follows the last command.
        if !run.is_uniform() {
            for entry in entries {
                self.strictness.pass(entry);
                if let Payload::Secret(secret) = entry.payload {
                    self.sessions.offer_secret(entry.index, secret);
                }
            }
        }
        self.unexecuted.extend(answers.iter().filter(|one| !one.executed).map(|one| one.index));
        for (index, _) in &emitted {
            if let Ok(at) = entries.binary_search_by_key(index, |entry| entry.index) {
                self.sessions.add_items(entries[at].position());
            }
        }
        self.emitted.extend(emitted);
        for index in rejected {
            // The entries are consecutive, and follow the applied index.
            let offset = usize::try_from(index.0.wrapping_sub(self.applied.next().0));
            if let Some(entry) = offset.ok().and_then(|offset| entries.get(offset)) {
                self.sessions.add_rejection(entry);
            }
        }
        self.answers.extend(answers);
        self.applied = last.index;
        self.sessions_at = last.index;
        Ok(self.applied)
    }

    /// Replays into the session table the entries that the state machine has already persisted.
    fn replay(&mut self, stored: &[Entry]) -> Result<(), ApplyError> {
        for entry in stored.iter().filter(|entry| entry.index > self.sessions_at) {
            let index = entry.index;
            self.strictness.pass(entry);
            if let Some(items) = self.replay.take_items(index) {
                self.emitted.push((index, items));
                self.sessions.add_items(entry.position());
            }
            let is_executed = self.replay.update(&mut self.sessions, entry);
            if !is_executed.map_err(|error| ApplyError { index, cause: error.into() })? {
                self.unexecuted.push(index);
            } else if let Some(command) = command_of(entry) {
                let secret = self.sessions.secret();
                let at = At::in_cluster(self.instance, secret, entry.position(), entry.time);
                let replayed = catch(|| self.machine.command_replayed(&command, at));
                replayed.map_err(|error| ApplyError { index, cause: error })?;
            }
        }
        let last = stored.last().map_or(self.sessions_at, |entry| entry.index);
        self.sessions_at = self.sessions_at.max(last);
        Ok(())
    }

    /// Checks that the entries are consecutive, follow the applied index and are of known kinds.
    fn check_entries(&self, entries: &[Entry]) -> Result<(), ApplyError> {
        let mut expected = self.applied.next();
        for entry in entries {
            if entry.index != expected {
                let reason = format!("expected entry {expected}, received {}", entry.index);
                return Err(ApplyError::new(expected, reason));
            }
            if let Payload::Unknown { kind, .. } = entry.payload {
                let reason = format!("unknown entry kind {kind}: upgrade this node");
                return Err(ApplyError::new(expected, reason));
            }
            expected = expected.next();
        }
        Ok(())
    }

    /// Serializes the current state, without the sessions.
    pub fn capture(&self) -> Result<Bytes, MachineError> {
        self.ensure_usable()?;
        catch(|| {
            let mut content = Vec::new();
            self.machine.snapshot()?(&mut content)?;
            Ok(Bytes::from(content))
        })
    }

    /// Like [`capture`](Self::capture), but truncates a state that is too large for one message.
    ///
    /// # Errors
    ///
    /// As for `capture`.
    pub fn capture_prefix(
        &self,
        guard: &dyn Fn(SnapshotWriter) -> SnapshotWriter,
    ) -> Result<Bytes, MachineError> {
        self.ensure_usable()?;
        catch(|| Ok(prefix(guard(self.machine.snapshot()?), GENESIS_BYTES + 1)?))
    }

    /// Returns a point-in-time view that writes the sessions and then the state, on any thread.
    ///
    /// # Errors
    ///
    /// If the state machine fails or panics, or its applied index is not `upto`.
    pub fn view(&self, upto: Index) -> Result<SnapshotWriter, MachineError> {
        self.ensure_applied(upto)?;
        let head = self.sessions.head();
        let view = catch(|| self.machine.snapshot())?;
        Ok(Box::new(move |to| {
            to.write_all(&head)?;
            view(to)
        }))
    }

    /// Like [`view`](Self::view), but also for the initial snapshot, which has no sessions, and for
    /// a [stub](SnapshotMeta::is_stub), which has no content.
    ///
    /// # Errors
    ///
    /// As for `view`, or if a stub does not follow a checkpoint at its position.
    pub fn view_for(&self, meta: &SnapshotMeta) -> Result<SnapshotWriter, MachineError> {
        self.ensure_usable()?;
        let index = meta.position.index;
        if meta.position == GENESIS {
            catch(|| self.machine.snapshot())
        } else if !meta.is_stub() {
            self.view(index)
        } else if self.checkpointed == Some(index) {
            // A stub stands for the state machine's files, so a restart must be able to find them.
            self.check_files()?;
            Ok(Box::new(|_| Ok(())))
        } else {
            Err(MachineError::new(format!(
                "the state machine made no checkpoint at index {index}, so the log is not \
                 compacted: implement `Snapshots::checkpoint`, or turn `snapshots_on_demand` off"
            )))
        }
    }

    /// Replaces the state with `content`, written by version `mark.version`, and resumes after the
    /// checkpoint. Except in the initial snapshot, `content` starts with the
    /// [sessions](Sessions::head).
    pub fn restore(&mut self, content: &[u8], mark: Checkpoint) -> Result<(), MachineError> {
        self.restore_from(&mut &content[..], mark)
    }

    /// Like [`restore`](Self::restore), but reads from a stream.
    pub fn restore_from(
        &mut self,
        from: &mut dyn Read,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        let instance = mark.instance;
        let applied = mark.position.index;
        self.strictness.adopt(&mark.membership);
        let mut from = from;
        let machine = &mut self.machine;
        let mut sessions = Sessions::default();
        let result = catch(|| {
            // The initial snapshot has no session header.
            if applied > GENESIS.index {
                sessions = Sessions::read_head(&mut from)?;
            } else if mark.membership.level >= Rejections::FEATURE_LEVEL {
                sessions.set_rejections(Some(Rejections::starting_after(applied)));
            }
            Self::drop_unmaintained_record(&mut sessions);
            // The state machine reads the writer's version, but stores the data as its own version.
            let version = mark.version;
            let mark = mark.with_sessions(sessions.encode()).with_version(M::VERSION);
            machine.restore(&mut from, version, mark)
        });
        match &result {
            Ok(()) => {
                self.instance = instance;
                self.applied = applied;
                // The whole state was replaced, so an earlier failure no longer affects it.
                self.failed = None;
                self.sessions = sessions;
                self.sessions_at = applied;
                self.replay = Replay::default();
                self.answers.clear();
            }
            Err(error) => {
                // The state machine may be partly restored.
                self.failed = Some(ApplyError { index: applied, cause: error.clone() });
            }
        }
        result
    }

    /// Answers an encoded query.
    ///
    /// # Errors
    ///
    /// If decoding the query or encoding the answer fails, or the state machine fails or panics.
    pub fn query(&self, query: &Bytes) -> Result<Bytes, Refused>
    where
        M: Queries,
    {
        match self.start_query(query)? {
            StartedQuery::Answered(answer) => Ok(answer),
            StartedQuery::Deferred(job) => job(),
        }
    }

    /// Like [`query`](Self::query), but leaves it to the caller to run a deferred query.
    pub fn start_query(&self, query: &Bytes) -> Result<StartedQuery, Refused>
    where
        M: Queries,
    {
        let encode = |answer: M::Answer| {
            let encoded = answer.encode_as_response(M::VERIFY_RESPONSES);
            encoded.map_err(|error| MachineError::new(format!("cannot encode its answer: {error}")))
        };
        let refused = |MachineError { reason, .. }| Refused::Undecodable {
            reason,
            outcome: Outcome::NotApplied,
        };
        catch(|| {
            self.ensure_usable()?;
            let query = M::Query::decode_checked(query)
                .map_err(|error| MachineError::new(format!("cannot decode it: {error}")))?;
            let Some(job) = self.machine.defer_query(&query) else {
                return encode(self.machine.query(query)).map(StartedQuery::Answered);
            };
            Ok(StartedQuery::Deferred(Box::new(move || catch(|| encode(job())).map_err(refused))))
        })
        .map_err(refused)
    }
}

/// An encoded answer, or the job that produces it.
#[expect(missing_debug_implementations, reason = "it contains a closure")]
pub enum StartedQuery {
    /// The state machine has answered at once.
    Answered(Bytes),
    /// The job may block, and runs without the state machine.
    Deferred(DeferredAnswer<Result<Bytes, Refused>>),
}

/// The index of the last command or session entry; zero if there is none.
fn last_command(entries: &[Entry]) -> Index {
    let is_command =
        |entry: &&Entry| matches!(entry.payload, Payload::Command(_) | Payload::Session(_));
    entries.iter().rev().find(is_command).map_or(Index::ZERO, |entry| entry.index)
}
