//! Released names and methods that have a successor. The rest of the crate does not use them.

use bytes::Bytes;
use skiff_core::{Instant, Token};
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
use crate::{
    error::Refused,
    input::LocalRequest,
    job::Job,
    replica::Replica,
    sessions,
    types::{MachineError, MachineErrorKind},
};

impl Replica {
    /// Calls [`request`](Self::request) with the equivalent of `ask`, or refuses it if it has none.
    pub fn ask(&mut self, now: Instant, token: Token, ask: Ask, deadline: Instant) {
        match LocalRequest::from_ask(ask, &self.cx.local) {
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
    pub fn submit(&mut self, now: Instant, token: Token, command: Bytes, deadline: Instant) {
        self.request(now, token, LocalRequest::OrderedCommand(command), deadline);
    }

    /// Like [`next_task`](Self::next_task), but returns only the job.
    pub fn poll(&mut self) -> Option<Job> {
        self.next_task().map(|task| task.job)
    }

    /// The former name of [`is_repairing`](Self::is_repairing).
    #[must_use]
    pub const fn is_mending(&self) -> bool {
        self.is_repairing()
    }

    /// [`Task::is_stream`](crate::Task::is_stream) of the [`Job::TakeSnapshot`] in progress.
    #[must_use]
    pub const fn is_streaming(&self) -> bool {
        self.snapshots.is_streaming()
    }

    /// [`Task::is_stream`](crate::Task::is_stream) of the [`Job::ReadPiece`] with this ID.
    #[must_use]
    pub fn reads_stream(&self, transfer: u64) -> bool {
        self.snapshots.reads_stream(transfer)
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
    pub fn keep(
        &mut self,
        store: &dyn skiff_storage::SnapshotStore,
        piece: &crate::Piece,
    ) -> Result<(), crate::NotKept> {
        self.store(store, piece).1
    }
}
