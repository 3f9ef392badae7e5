//! Erases the state machine's type, so that the node's tasks are compiled once in this crate and
//! not once per state machine type in each application.

use std::{
    any::Any,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
    vec,
};

use bytes::Bytes;
use skiff_replica::{
    Answer, Applier, ApplyError, Encoded, ErasedApplier, Index, MachineError, Outcome, Refused,
    Settings, Snapshots, StartedQuery, Token,
    core::{Config, Run, Secret},
    is_remote,
};
use tokio::sync::RwLock;

use crate::driver::{
    callers::{BatchWaiter, Caller},
    network::Screen,
    wakeups::Wakeups,
};

/// A batch may end early after this time. A shorter one would cost an engine more commits.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// The state machine, shared by the task that applies entries and by readers.
pub(crate) type SharedMachine = Arc<RwLock<dyn Machine>>;

/// The result of [`Snapshots::commit_reader`].
pub(crate) type CommitReader = Arc<dyn Fn() -> Option<(Box<dyn Machine>, Index)> + Send + Sync>;

/// Starts to answer an encoded query from a remote client.
pub(crate) type QueryFn = fn(&dyn Machine, &Bytes) -> Result<StartedQuery, Refused>;

/// Whether an encoded command may take long to apply.
pub(crate) type OffloadFn = Box<dyn Fn(&Bytes) -> bool + Send + Sync>;

/// The typed functions that a builder adds to a state machine.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) query: Option<QueryFn>,
    pub(crate) offload: Option<OffloadFn>,
    pub(crate) screen: Option<Screen>,
}

/// The properties of a state machine type, known before the state machine is opened.
#[derive(Clone, Copy)]
pub(crate) struct MachineType {
    pub(crate) own_thread: bool,
    pub(crate) is_durable: bool,
    pub(crate) emits: bool,
    pub(crate) client_commands: bool,
    /// Whether encoding a command proves that it decodes.
    pub(crate) encode_checks: bool,
    /// The type's `VERSION`, unless the builder was given a lower one.
    pub(crate) version: u32,
    /// See `Settings::version_flags`.
    pub(crate) version_flags: u32,
    /// See `Settings::is_urgent`.
    pub(crate) is_urgent: Option<fn(&[u8]) -> bool>,
    /// [`Settings::new`] for this type.
    pub(crate) settings: fn(Config, u64, u128, Secret) -> Settings,
}

impl MachineType {
    pub(crate) fn of<M: Snapshots>() -> Self {
        Self {
            own_thread: M::OWN_THREAD,
            is_durable: M::KEEPS_MARKS,
            emits: M::EMITS,
            client_commands: M::CLIENT_COMMANDS,
            encode_checks: M::Command::ENCODE_CHECKS,
            version: M::VERSION,
            version_flags: 0,
            is_urgent: None,
            settings: Settings::new::<M>,
        }
    }
}

/// The methods of [`Applier`], for any state machine.
pub(crate) trait Machine: ErasedApplier {
    /// Applies the batch, or its first part if that takes [`BATCH_TIME`] from `began`.
    fn apply(&mut self, apply: &Committed, began: Instant) -> Applied;
    fn snapshot_version(&self) -> u32;
    fn check_files(&self) -> Result<(), MachineError>;
    fn commit_reader(&self) -> Option<CommitReader>;
}

impl dyn Machine {
    /// Recovers the type. `M` must be the type parameter of the node's builder.
    pub(crate) fn typed<M: Snapshots>(&self) -> &Applier<M> {
        (self as &dyn Any).downcast_ref().expect("a `Builder<M>` only opens machines of type `M`")
    }

    /// Why a state machine that has just been opened cannot use its data, if it knows a reason.
    /// This replaces its callback for corruption, so no node may run it afterwards.
    pub(crate) fn opening_failure(&mut self) -> Option<String> {
        let (report, reported) = mpsc::channel();
        self.on_corruption(Box::new(move |error| drop(report.send(error))));
        if let Ok(error) = reported.try_recv() {
            return Some(error.reason);
        }
        // An engine that has opened corrupt data as empty refuses a snapshot, with the reason.
        if self.applied() == Index::ZERO {
            return self.view(Index::ZERO).err().map(|error| error.reason);
        }
        None
    }
}

impl<M: Snapshots> Machine for Applier<M> {
    fn apply(&mut self, apply: &Committed, began: Instant) -> Applied {
        let mut responses = Vec::with_capacity(apply.tokens.len());
        let is_overdue = || began.elapsed() >= BATCH_TIME;
        let result = self.apply_until(&apply.entries, &apply.tokens, &mut responses, &is_overdue);
        let responses =
            (!responses.is_empty()).then(|| Box::new(ResponsesOf::<M>(responses.into_iter())) as _);
        Applied { result, responses, answers: self.take_answers() }
    }

    fn snapshot_version(&self) -> u32 {
        self.machine().snapshot_version().min(M::VERSION)
    }

    fn check_files(&self) -> Result<(), MachineError> {
        Self::check_files(self)
    }

    fn commit_reader(&self) -> Option<CommitReader> {
        let reader = self.machine().commit_reader()?;
        Some(Arc::new(move || {
            let (machine, index) = reader()?;
            Some((Box::new(Self::new(machine)), index))
        }))
    }
}

/// One batch for the state machine.
pub(crate) struct Committed {
    pub(crate) entries: Run,
    /// The requests that wait for these entries, in log order.
    pub(crate) tokens: Vec<(Index, Token)>,
}

impl Committed {
    /// Removes the entries after `last` and their requests, and returns them if there are any.
    pub(crate) fn split_off(&mut self, last: Index) -> Option<Self> {
        self.entries.last().filter(|entry| entry.index > last)?;
        let count = self.entries.partition_point(|entry| entry.index <= last);
        let entries = self.entries.slice(count..self.entries.len());
        self.entries = self.entries.slice(0..count);
        let tokens =
            self.tokens.split_off(self.tokens.partition_point(|(index, _)| *index <= last));
        Some(Self { entries, tokens })
    }
}

/// The results of one batch.
pub(crate) struct Applied {
    pub(crate) result: Result<Index, ApplyError>,
    /// Responses to commands outside sessions; `None` if no caller waits for one.
    pub(crate) responses: Option<Box<dyn Responses>>,
    /// Results of session entries.
    pub(crate) answers: Vec<Answer>,
}

/// The unanswered requests of one batch, in log order.
pub(crate) struct Waiting<'t> {
    pub(crate) tokens: &'t [(Index, Token)],
    /// The local callers, except those that have timed out.
    pub(crate) callers: vec::IntoIter<BatchWaiter>,
}

impl Waiting<'_> {
    /// Takes the next caller, if it has this token.
    #[inline]
    pub(crate) fn take_caller(&mut self, token: Token) -> Option<Caller> {
        self.callers.as_slice().first().filter(|next| next.token == token)?;
        self.callers.next().map(|waiter| waiter.caller)
    }
}

/// The responses of one batch, in log order.
pub(crate) trait Responses: Send {
    /// Moves responses to their callers, up to the next remote request or session entry.
    fn send_local(&mut self, waiting: &mut Waiting<'_>, wakeups: &mut Wakeups);
    /// Takes and encodes the next response, if it belongs to this remote request.
    fn encode_next(&mut self, token: Token) -> Option<Result<Bytes, Refused>>;
}

struct ResponsesOf<M: Snapshots>(vec::IntoIter<(Token, M::Response)>);

impl<M: Snapshots> Responses for ResponsesOf<M> {
    fn send_local(&mut self, waiting: &mut Waiting<'_>, wakeups: &mut Wakeups) {
        while let Some((&(index, token), rest)) = waiting.tokens.split_first()
            && !is_remote(token)
            && let Some(response) = next_for(&mut self.0, token)
        {
            waiting.tokens = rest;
            if let Some(Caller::Command(reply)) = waiting.take_caller(token) {
                wakeups.push(reply.send_local(response, index));
            }
        }
    }

    fn encode_next(&mut self, token: Token) -> Option<Result<Bytes, Refused>> {
        let encoded = next_for(&mut self.0, token)?.encode_as_response(M::VERIFY_RESPONSES);
        let outcome = Outcome::AppliedResponseLost;
        Some(encoded.map_err(|error| Refused::Undecodable { reason: error.reason, outcome }))
    }
}

/// Takes the next item, if it has this token.
#[inline]
fn next_for<T>(items: &mut vec::IntoIter<(Token, T)>, token: Token) -> Option<T> {
    items.as_slice().first().filter(|(next, _)| *next == token)?;
    items.next().map(|(_, item)| item)
}
