//! Released names and methods that have a successor. The rest of the crate does not use them.

use bytes::Bytes;
use skiff_core::{Instant, LogTime, Token};
use skiff_transport::{Ask, SessionAsk};

/// The former name of [`CommitStatus`](crate::CommitStatus).
pub use crate::commit_status::CommitStatus as Fate;
/// The former name of [`ChangeRejection`](crate::ChangeRejection).
pub use crate::error::ChangeRejection as Why;
/// The former name of [`Checkpoint`](crate::Checkpoint).
pub use crate::machine::Checkpoint as Mark;
/// The former name of [`Stateless`](crate::Stateless).
pub use crate::machine::Stateless as KeepsNothing;
/// The former name of [`TakenSnapshot`](crate::TakenSnapshot).
pub use crate::taken_snapshot::TakenSnapshot as Taken;
/// The former name of [`Chunk`](crate::Chunk).
pub use crate::types::Chunk as Piece;
use crate::{
    error::Refused,
    input::LocalRequest,
    job::Job,
    notice::Notice,
    replica::Replica,
    sessions::{self, FeedHold},
    types::{MachineError, MachineErrorKind},
};

impl Replica {
    /// Calls [`request`](Self::request) with the equivalent of `ask`, or refuses it if it has none.
    #[deprecated(since = "0.1.2", note = "use `request`")]
    pub fn ask(&mut self, now: Instant, token: Token, ask: Ask, deadline: Instant) {
        match LocalRequest::from_ask(ask) {
            Some(request) => self.request(now, token, request, deadline),
            None => self.advance(now, Some(token), |replica| {
                let what = "this request from a local caller".to_owned();
                replica.cx.requests.open(token, deadline, false);
                replica.cx.refuse(token, Refused::Unsupported { what });
                Ok(())
            }),
        }
    }

    /// Calls [`request`](Self::request) with a [`LocalRequest::OrderedCommand`].
    #[deprecated(since = "0.1.2", note = "use `request`")]
    pub fn submit(&mut self, now: Instant, token: Token, command: Bytes, deadline: Instant) {
        self.request(now, token, LocalRequest::OrderedCommand(command), deadline);
    }

    /// Like [`next_task`](Self::next_task), but returns only the job.
    #[deprecated(since = "0.1.2", note = "use `next_task`")]
    pub fn poll(&mut self) -> Option<Job> {
        self.next_task().map(|task| task.job)
    }

    /// The former name of [`is_repairing`](Self::is_repairing).
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `is_repairing`")]
    pub const fn is_mending(&self) -> bool {
        self.is_repairing()
    }

    /// [`Task::is_stream`](crate::Task::is_stream) of the [`Job::TakeSnapshot`] in progress.
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `Task::is_stream`")]
    pub const fn is_streaming(&self) -> bool {
        self.snapshots.is_streaming()
    }

    /// [`Task::is_stream`](crate::Task::is_stream) of the [`Job::ReadPiece`] with this ID.
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `Task::is_stream`")]
    pub fn reads_stream(&self, transfer: u64) -> bool {
        self.snapshots.reads_stream(transfer)
    }
}

// The methods that became notices. Two are `const`, and so cannot call `notify`.
impl Replica {
    /// Calls [`notify`](Self::notify) with [`Notice::Timer`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::Timer`")]
    pub fn set_timer(&mut self, timer: Result<Option<(LogTime, Bytes)>, MachineError>) {
        self.notify(self.cx.local.now, Notice::Timer(timer));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::FeedHolds`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::FeedHolds`")]
    pub fn set_feed_holds(&mut self, holds: Vec<FeedHold>) {
        self.notify(self.cx.local.now, Notice::FeedHolds(holds));
    }

    /// Like [`notify`](Self::notify) with [`Notice::QuotaUsage`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::QuotaUsage`")]
    pub const fn set_quota_usage(&mut self, bytes: u64) {
        self.quota_usage = bytes;
    }

    /// Calls [`notify`](Self::notify) with [`Notice::Priority`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::Priority`")]
    pub fn set_priority(&mut self, now: Instant, priority: u32) {
        self.notify(now, Notice::Priority(priority));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::LastResort`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::LastResort`")]
    pub fn set_last_resort(&mut self, now: Instant, last_resort: bool) {
        self.notify(now, Notice::LastResort(last_resort));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::Available`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::Available`")]
    pub fn set_available(&mut self, now: Instant, available: bool) {
        self.notify(now, Notice::Available(available));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::LeaderTaskFailed`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::LeaderTaskFailed`")]
    pub fn leader_task_failed(&mut self, now: Instant) {
        self.notify(now, Notice::LeaderTaskFailed);
    }

    /// Like [`notify`](Self::notify) with [`Notice::PreventSleep`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::PreventSleep`")]
    pub const fn prevent_sleep(&mut self, is_prevented: bool) {
        self.sleep.set_prevented(is_prevented);
    }

    /// Calls [`notify`](Self::notify) with [`Notice::Detached`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::Detached`")]
    pub fn set_detached(&mut self, reason: Option<String>) {
        self.notify(self.cx.local.now, Notice::Detached(reason));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::MeasuringSpace`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::MeasuringSpace`")]
    pub fn measuring_space(&mut self) {
        self.notify(self.cx.local.now, Notice::MeasuringSpace);
    }

    /// Calls [`notify`](Self::notify) with [`Notice::MemoryLimit`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::MemoryLimit`")]
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.notify(self.cx.local.now, Notice::MemoryLimit(bytes));
    }

    /// Calls [`notify`](Self::notify) with [`Notice::TrimLog`].
    #[deprecated(since = "0.1.2", note = "use `notify` with `Notice::TrimLog`")]
    pub fn trim_log(&mut self, now: Instant) {
        self.notify(now, Notice::TrimLog);
    }
}

impl MachineError {
    /// Whether the [kind](MachineErrorKind::of) of `reason` is corruption.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_corruption(reason: &str) -> bool {
        matches!(MachineErrorKind::of(reason), MachineErrorKind::Corruption)
    }
}

/// An entry that a caller asks the leader to append. [`LocalRequest`] has more kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// A command outside any session. A retry executes it again.
    Command(Bytes),
    /// A session operation.
    Session(SessionAsk),
    /// A marker at which all members compare their states.
    Digest,
}

impl Proposal {
    /// The approximate size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.clone().into_successor().size()
    }

    /// The state machine command that it contains, if any.
    #[must_use]
    pub const fn command(&self) -> Option<&Bytes> {
        match self {
            Self::Command(command)
            | Self::Session(
                SessionAsk::Command { command, .. } | SessionAsk::Single { command, .. },
            ) => Some(command),
            Self::Session(_) | Self::Digest => None,
        }
    }

    fn into_successor(self) -> sessions::Proposal {
        match self {
            Self::Command(command) => sessions::Proposal::Command(command),
            Self::Session(ask) => sessions::Proposal::Session(ask),
            Self::Digest => sessions::Proposal::Digest,
        }
    }
}

impl From<Proposal> for Ask {
    fn from(proposal: Proposal) -> Self {
        proposal.into_successor().into()
    }
}

impl crate::Incoming {
    /// Like its successor [`store`](Self::store), but returns only the result.
    ///
    /// # Errors
    ///
    /// If the store or the verification fails.
    #[deprecated(since = "0.1.2", note = "use `store`")]
    pub fn keep(
        &mut self,
        store: &dyn skiff_storage::SnapshotStore,
        piece: &crate::Chunk,
    ) -> Result<(), crate::NotKept> {
        self.store(store, piece).1
    }
}
