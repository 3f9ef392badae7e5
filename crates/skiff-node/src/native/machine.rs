//! The state machine: functions in JavaScript, which are asked for many commands at once.

use std::{
    io::{Read, Write},
    marker::PhantomData,
    panic::resume_unwind,
    path::{self, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use skiff::{
    At, Batch, Checkpoint, DeferredAnswer, DigestJob, Encoded, Index, LogTime, MachineError,
    Malformed, Opened, Queries, SnapshotWriter, Snapshots, StateMachine, internal::DigestSource,
};

use super::{
    NativeOptions,
    answer::{checked, read},
    digest::digest,
    durable::{CheckpointFile, Saved},
    job::Job,
    link::Link,
    parts,
    profile::{Item, Profile},
    values::{log_time, milliseconds},
    versions::{Command, Version},
};

/// The bytes of commands per job. Parsing them blocks the event loop.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// A batch ends after this time, as a Rust state machine's does. JavaScript ends a job after the same.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// The start of the response to a command for which `options.apply` threw; see `lib/results.js`.
const REJECTION_PREFIX: &[u8] = br#"{"rejected":true,"#;

/// The start of a command for the lock table; see `lib/encoding.js`. Without the comma, a
/// program's command with the value `-0.5` would match too.
pub(crate) const LOCK_PREFIX: &[u8] = br#"{"$skiff.lock":-0,"#;

/// Whether a command renews a lock; see `Claim.send` in `lib/lock.js`.
pub(crate) fn is_lock_renewal(command: &[u8]) -> bool {
    command.strip_prefix(LOCK_PREFIX).is_some_and(|rest| rest.starts_with(br#""op":"renew","#))
}

/// JSON text. Nothing of it stands for nothing, the `undefined` of JavaScript. A command may start
/// with a [header](super::versions).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Json(pub(crate) Bytes);

impl Encoded for Json {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        Ok(Self(bytes.clone()))
    }

    /// Ignores the version and the order of properties, which may differ between senders.
    fn fingerprint(&self) -> Option<u64> {
        let command = Command::of(&self.0).parse().ok()?;
        serde_json::from_str::<serde_json::Value>(command.get()).ok()?.fingerprint()
    }

    /// A remote client may send any bytes, but every reader of the log must be able to parse them.
    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        Command::of(bytes).parse().map(drop).map_err(Malformed::new)
    }
}

pub(crate) fn raw(text: &Bytes) -> serde_json::Result<Box<RawValue>> {
    serde_json::from_slice(text)
}

/// The answer to [`Job::Checkpoint`].
#[derive(Deserialize)]
struct StoredState {
    index: u64,
    locks: String,
}

#[derive(Debug)]
pub(crate) struct Machine<P: Profile> {
    link: Arc<Link>,
    pub(crate) version: Version,
    /// Whether there is a function that applies commands.
    applies: bool,
    /// Whether there are functions that give and take the state.
    keeps: bool,
    /// Whether new snapshots are written in parts.
    writes_parts: bool,
    /// Absolute, because the program may change its working directory.
    data_dir: Option<PathBuf>,
    /// Present for a durable program.
    checkpoints: Option<CheckpointFile>,
    opened: Opened,
    /// What JavaScript gives for a comparison, if anything.
    digest_source: Option<DigestSource>,
    /// Whether any command was applied.
    has_applied: bool,
    /// Whether JavaScript can have a timer.
    has_timer: bool,
    /// Whether the state may have changed since JavaScript was asked for its timer.
    is_timer_stale: bool,
    timer: Option<(LogTime, Json)>,
    /// The most commands per job. It follows what JavaScript completes, because the rest of a job is
    /// sent again.
    piece_commands: usize,
    /// The answer that `defer_query` got at once, for the call of `query` that follows it.
    answer: Mutex<Json>,
    profile: PhantomData<P>,
}

impl<P: Profile> Machine<P> {
    pub(crate) fn new(link: Arc<Link>, options: &NativeOptions) -> Self {
        let absolute = |dir: &String| path::absolute(dir).unwrap_or_else(|_| dir.into());
        let data_dir = options.data_dir.as_ref().map(absolute);
        Self {
            link,
            version: Version { program: options.version, has_v8: options.structured },
            applies: options.applies,
            keeps: options.keeps,
            writes_parts: options.writes_parts,
            checkpoints: data_dir
                .as_deref()
                .filter(|_| P::IS_DURABLE)
                .map(CheckpointFile::in_directory),
            opened: Opened::Empty,
            data_dir,
            digest_source: digest_source(options),
            has_applied: false,
            has_timer: options.has_timer,
            is_timer_stale: true,
            timer: None,
            piece_commands: usize::MAX,
            answer: Mutex::default(),
            profile: PhantomData,
        }
    }

    /// Resumes a durable program from its checkpoint, if possible.
    pub(crate) fn open(mut self) -> Result<Self, MachineError> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(self) };
        let StoredState { index, .. } = self.stored_state()?;
        let index = Index(index);
        self.has_applied = index > Index::ZERO;
        let Some(Saved { checkpoint, locks, .. }) = checkpoints.open(index)? else {
            return Ok(self);
        };
        let locks = RawValue::from_string(locks).map_err(MachineError::new)?;
        let last = index.max(checkpoint.position.index);
        read::<&RawValue>(&self.link.ask(Job::Resume { locks, index: last.0 })?)?;
        self.opened = Opened::without_records(checkpoint, last);
        self.refresh_timer()?;
        Ok(self)
    }

    fn stored_state(&self) -> Result<StoredState, MachineError> {
        read(&self.link.ask(Job::Checkpoint)?)
    }

    fn restore_content(
        &self,
        from: &mut dyn Read,
        version: u32,
        index: Index,
    ) -> Result<(), MachineError> {
        let mut start = Vec::new();
        from.take(parts::MAGIC.len() as u64).read_to_end(&mut start)?;
        if start.is_empty() {
            Ok(())
        } else if start == parts::MAGIC.as_bytes() {
            parts::restore(&self.link, from, version, index)
        } else {
            self.restore_whole(&mut start.as_slice().chain(from), version, index)
        }
    }

    fn refresh_timer(&mut self) -> Result<(), MachineError> {
        if self.has_timer && self.is_timer_stale {
            let timer: Option<(u64, String)> = read(&self.link.ask(Job::Timer)?)?;
            self.timer = timer.map(|(time, command)| (log_time(time), Json(command.into())));
            self.is_timer_stale = false;
        }
        Ok(())
    }

    fn restore_whole(
        &self,
        from: &mut dyn Read,
        version: u32,
        index: Index,
    ) -> Result<(), MachineError> {
        if !self.keeps {
            return Err(MachineError::new(
                "options.restore is missing; set it so that the node can load the snapshot",
            ));
        }
        let mut text = String::new();
        from.read_to_string(&mut text)?;
        let state = serde_json::from_str(&text).map_err(MachineError::new)?;
        let text = self.link.ask(Job::Restore { state, version, index: index.0 })?;
        read::<&RawValue>(&text).map(drop)
    }

    /// Fails if a command needs a newer program. `apply` would reject or misread that command,
    /// although the other members have applied it.
    fn check_versions(&self, commands: &[(Json, At)]) -> Result<(), MachineError> {
        let own = self.version.program;
        for (command, At { index, .. }) in commands {
            let required = Command::of(&command.0).version;
            if required > own {
                return Err(self.link.incompatible(format!(
                    "the command at index {index} requires version {required} of the program, but \
                     options.version is {own}: start the newer program on this node"
                )));
            }
        }
        Ok(())
    }

    /// Applies and answers commands. Returns their number, which is at least one, and less than all if
    /// JavaScript has run out of time.
    fn run(
        &self,
        commands: &[(Json, At)],
        batch: &mut Batch<'_, Self>,
    ) -> Result<usize, MachineError> {
        self.check_versions(commands)?;
        let indices: Vec<Index> = commands.iter().map(|(_, at)| at.index).collect();
        let numbers: Vec<u64> = indices.iter().map(|index| index.0).collect();
        if !self.applies {
            for index in numbers {
                self.link.put(Job::Applied { from: index, to: index });
                batch.respond_to(Index(index), Json(format!(r#"{{"index":{index}}}"#).into()));
            }
            return Ok(commands.len());
        }
        let terms = commands.iter().map(|(_, at)| at.term.0).collect();
        let times = commands.iter().map(|(_, at)| milliseconds(at.time)).collect();
        let commands = commands.iter().map(|(command, _)| Command::of(&command.0));
        let versions = commands.clone().map(|command| command.version).collect();
        let commands: Result<Vec<_>, _> = commands.map(|command| command.parse()).collect();
        let commands = commands.map_err(MachineError::new)?;
        let text =
            self.link.ask(Job::Apply { commands, indices: numbers, terms, times, versions })?;
        let (answers, items): (Vec<Box<RawValue>>, Vec<(u64, Item)>) = read(&text)?;
        let count = answers.len();
        if !(1..=indices.len()).contains(&count) {
            return Err(MachineError::new(
                "the number of results from JavaScript does not fit the number of commands",
            ));
        }
        for (index, item) in items {
            P::emit(batch, Index(index), item);
        }
        for (index, answer) in indices.into_iter().zip(answers) {
            batch.respond_to(index, Json(Box::<str>::from(answer).into_string().into()));
        }
        Ok(count)
    }

    /// As many of the commands as JavaScript is asked for at once.
    fn piece<'a>(&self, commands: &'a [(Json, At)]) -> &'a [(Json, At)] {
        let mut bytes = 0;
        let fitting = commands.iter().take(self.piece_commands).take_while(|(command, _)| {
            let fits = bytes < PIECE_BYTES;
            bytes += command.0.len();
            fits
        });
        &commands[..fitting.count()]
    }

    /// Applies commands until the batch ends, or has taken [`BATCH_TIME`].
    fn run_batch(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), MachineError> {
        let began = Instant::now();
        loop {
            let commands = batch.next_commands()?;
            if commands.is_empty() {
                return Ok(());
            }
            self.has_applied = true;
            self.is_timer_stale = true;
            let mut done = 0;
            while done < commands.len() {
                let piece = self.piece(&commands[done..]);
                let count = self.run(piece, batch)?;
                let completed = if count < piece.len() { count } else { self.piece_commands };
                self.piece_commands = completed.saturating_mul(2);
                done += count;
                if began.elapsed() >= BATCH_TIME {
                    let (_, last) = commands[done - 1];
                    batch.end_after(last.index);
                    return Ok(());
                }
            }
        }
    }
}

impl<P: Profile> StateMachine for Machine<P> {
    type Command = Json;
    type Response = Json;

    /// Only an upper bound: the builder gets the node's version.
    const VERSION: u32 = u32::MAX;
    const IS_REJECTION: Option<fn(&Json) -> bool> =
        if P::HAS_APPLY { Some(|response| response.0.starts_with(REJECTION_PREFIX)) } else { None };
    const EMITS: bool = P::EMITS;

    fn required_version(command: &Json) -> u32 {
        Command::of(&command.0).required().to_machine()
    }

    fn timer(&self) -> Option<(LogTime, Json)> {
        self.timer.clone()
    }
}

impl<P: Profile> Queries for Machine<P> {
    type Query = Json;
    type Answer = Json;

    fn query(&self, _: Json) -> Json {
        std::mem::take(&mut self.answer.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Only the result of `options.query` shows whether it defers its answer.
    fn defer_query(&self, query: &Json) -> Option<DeferredAnswer<Json>> {
        let ticket = self.link.next_ticket();
        let deferred = self.link.expect(Some(ticket));
        let query = raw(&query.0).map_err(MachineError::new);
        let text = query.and_then(|query| self.link.ask(Job::Query { query, ticket }));
        if text.as_ref().is_ok_and(|text| text == "null") {
            return Some(Box::new(|| answer_of(deferred.wait())));
        }
        // Frees the ticket.
        self.link.answer(Some(ticket), String::new());
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) = answer_of(text);
        None
    }
}

const fn digest_source(options: &NativeOptions) -> Option<DigestSource> {
    if options.digests {
        Some(DigestSource::JsDigest)
    } else if !options.keeps {
        None
    } else if options.has_snapshot {
        Some(DigestSource::JsSnapshot)
    } else {
        Some(DigestSource::JsLocks)
    }
}

fn answer_of(text: Result<String, MachineError>) -> Json {
    let answer = text.and_then(|text| {
        read::<&RawValue>(&text)?;
        Ok(Json(text.into()))
    });
    // Unwinding fails only this query.
    answer.unwrap_or_else(|error| resume_unwind(Box::new(error.reason)))
}

impl<P: Profile> Snapshots for Machine<P> {
    const CODEC: &'static str = "json";
    const KEEPS_MARKS: bool = P::IS_DURABLE;

    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        self.run_batch(&mut batch)?;
        self.refresh_timer()
    }

    /// Without functions for it there is no state to give but that before the first command.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        if self.applies && self.has_applied && !self.keeps {
            return Err(MachineError::new(
                "options.snapshot is missing; set it to enable snapshots and backups",
            ));
        }
        if self.writes_parts {
            let ticket = self.link.next_ticket();
            return parts::snapshot(&self.link, ticket, self.data_dir.as_deref());
        }
        let text = if self.keeps { self.link.ask(Job::Snapshot)? } else { String::new() };
        let _state: Option<&RawValue> = if text.is_empty() { None } else { Some(read(&text)?) };
        Ok(Box::new(move |to: &mut dyn Write| to.write_all(text.as_bytes())))
    }

    fn digest_of_value(
        &self,
        max_pause: Option<Duration>,
    ) -> Result<Option<DigestJob>, MachineError> {
        let Some(source) = self.digest_source else { return Ok(None) };
        let ticket = self.link.next_ticket();
        let deferred = self.link.expect(Some(ticket));
        // Rounded up, and longer by a timer's inaccuracy, so that the node counts a long pause.
        let max_pause = max_pause.map(|pause| pause.as_millis() + 2);
        let text = self.link.ask(Job::Digest { ticket, max_pause })?;
        let is_deferred = text == "null";
        if !is_deferred {
            self.link.answer(Some(ticket), text);
        }
        Ok(Some(Box::new(move || {
            let text = deferred.wait()?;
            // The library appends "is not supported".
            checked(&text).map_err(|error| {
                MachineError::new(format!("comparing without a digest ({})", error.reason))
            })?;
            digest(&text, source)
        })))
    }

    fn snapshot_version(&self) -> u32 {
        self.version.to_machine()
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        version: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        let writer = Version::from_machine(version);
        // The library refuses only a higher number, which misses an older program with `v8`.
        if writer.has_v8 && !self.version.has_v8 {
            let message = "the state has the v8 encoding: restart this node with encoding: 'v8'";
            return Err(self.link.incompatible(message.to_owned()));
        }
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.clear()?;
        }
        self.restore_content(from, writer.program, mark.position.index)?;
        self.checkpoint(mark)?;
        self.is_timer_stale = true;
        self.refresh_timer()
    }

    fn opened_at(&self) -> Opened {
        self.opened.clone()
    }

    fn checkpoint(&mut self, mark: Checkpoint) -> Result<(), MachineError> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(()) };
        let StoredState { index, locks } = self.stored_state()?;
        let applied = mark.position.index.0;
        // After a restore, this means that the database has kept commands which the node is about to
        // apply again.
        if index > applied {
            return Err(self.link.incompatible(format!(
                "options.lastAppliedCommitIndex returned {index}, but the state is at index \
                 {applied}: store the index that apply and restore receive. A database that the node \
                 cannot restore must be moved away, so that the node fills an empty one"
            )));
        }
        let checkpoint = mark.with_version(self.version.to_machine());
        checkpoints.save(&Saved { checkpoint, index: Index(index), locks })
    }

    fn command_replayed(&mut self, command: &Bytes, at: At) -> Result<(), MachineError> {
        if !command.starts_with(LOCK_PREFIX) {
            return Ok(());
        }
        let command = raw(command).map_err(MachineError::new)?;
        let job = Job::ReplayLock { command, index: at.index.0, time: milliseconds(at.time) };
        read::<&RawValue>(&self.link.ask(job)?)?;
        self.is_timer_stale = true;
        self.refresh_timer()
    }
}
