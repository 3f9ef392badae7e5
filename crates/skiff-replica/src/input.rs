//! Inputs that a driver passes to a replica.

use bytes::Bytes;
use skiff_core::{Entry, Index, Instant, LoadError, LoadId, Position, Token, Unawaited, WriteId};
use skiff_storage::{DiskSpace, Recovered, Remark, SnapshotInfo, StoreCause};
use skiff_transport::{Body, Consistency, MemberChange, SessionAsk, Signal};

#[cfg(doc)]
use crate::job::Job;
use crate::{
    error::{EntryPosition, NotKept, NotMended, Refused},
    feed_task::FeedResult,
    machine::{ApplyError, Opened},
    sessions::HoldChange,
    types::{LinkId, MachineError},
};

/// An input to [`Replica::step`](crate::Replica::step): a timer, network activity, or the completion
/// of a [`Job`]. Inputs and [notices](crate::Notice) are plain data, so an execution can
/// be recorded and replayed.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The time given by [`Replica::deadline`](crate::Replica::deadline) was reached. Firing early
    /// is harmless. Step all inputs that arrived earlier first.
    Timeout,
    /// Adds a peer to bootstrap or join a cluster with. Idempotent.
    Join {
        /// The peer's address, in the transport's notation.
        address: String,
    },
    /// Declares the peer list complete, so that bootstrap can proceed.
    CloseList,
    /// Bootstraps a single-node cluster now. Ignored if the node is already a member.
    Bootstrap,
    /// Activity on a connection. An inbound connection is registered by its first [`Signal::Up`].
    Signal {
        /// The connection.
        link: LinkId,
        /// The state change or received message.
        signal: Signal,
    },
    /// A [`Job::Connect`] can never succeed because the address is invalid.
    ConnectFailed {
        /// The connection that was requested.
        link: LinkId,
        /// The error message.
        reason: String,
    },
    /// Cancels a request, which gets no reply. Its command is dropped if not yet in the log.
    Cancel {
        /// The request ID.
        token: Token,
    },
    /// A [`Job::Write`] and all earlier writes are durable.
    Persisted {
        /// The latest durable write.
        write: WriteId,
    },
    /// A [`Job::Write`] failed.
    WriteFailed {
        /// The failed write.
        write: WriteId,
        /// If it is [recoverable](StoreCause::is_recoverable), the replica retries the write.
        cause: StoreCause,
        /// The error message.
        reason: String,
    },
    /// Reports free disk space: about once a second and after a rejected write, never per command.
    #[doc(alias = "free space")]
    Room {
        /// The log store's measurement; `None` if unknown.
        room: Option<DiskSpace>,
    },
    /// Completes a [`Job::Load`].
    Loaded {
        /// The ID given in the job.
        load: LoadId,
        /// At least one entry, in order, starting at the requested index.
        result: Result<Vec<Entry>, LoadError>,
    },
    /// Completes a [`Job::Mend`] or [`Job::EndWith`].
    #[doc(alias = "repaired")]
    Mended {
        /// The `prev` of the `Mend`; `None` for `EndWith`.
        prev: Option<Position>,
        /// `Ok` once the entries are durable.
        result: Result<(), NotMended>,
    },
    /// Completes a [`Job::Reload`].
    Reloaded {
        /// The log's current contents.
        result: Result<Recovered, NotMended>,
    },
    /// Completes a [`Job::SaveSnapshot`].
    SnapshotSaved {
        /// `Ok` once the snapshot is durable.
        result: Result<(), String>,
    },
    /// Completes a [`Job::TakeSnapshot`].
    SnapshotTaken {
        /// The last entry that the snapshot covers.
        position: Position,
        /// The snapshot's description, once it is durable.
        result: Result<Box<SnapshotInfo>, NotKept>,
    },
    /// Completes a [`Job::KeepPiece`].
    PieceKept {
        /// The chunk's [`reception`](crate::Chunk::reception).
        reception: u64,
        /// The offset of the end of the chunk, or of its start if the store refused it. An error at
        /// the end of the snapshot makes the sender suspect its own file.
        upto: u64,
        /// `Ok` once the chunk is written; for the last chunk, once the snapshot is durable and
        /// verified. After an error the partial snapshot must be gone.
        result: Result<(), NotKept>,
    },
    /// Completes a [`Job::ReadPiece`].
    PieceRead {
        /// The transfer ID given in the job.
        transfer: u64,
        /// The offset given in the job.
        offset: u64,
        /// The chunk.
        result: Result<Bytes, String>,
    },
    /// Completes a [`Job::Identify`].
    Identified {
        /// `Ok` once the identity is durable.
        result: Result<(), String>,
    },
    /// Completes a [`Job::BeginAnew`].
    BegunAnew {
        /// The new store's notices for the operator, and the state machine's contents on opening.
        /// After an error the store is unchanged.
        result: Result<(Vec<Remark>, Opened), NotMended>,
    },
    /// Completes a [`Job::Capture`].
    Captured {
        /// The serialized state.
        result: Result<Bytes, MachineError>,
    },
    /// Completes a [`Job::Restore`] or [`Job::RestoreSnapshot`].
    Restored {
        /// `Ok` once the state machine has the new state.
        result: Result<(), MachineError>,
    },
    /// Completes a [`Job::Apply`], after the driver has delivered the responses to local callers.
    Applied {
        /// The last index applied.
        index: Index,
    },
    /// Completes a [`Job::Digest`].
    Digested {
        /// The index given in the job.
        index: Index,
        /// The state's hash; `None` if the state machine provides none.
        result: Result<Option<crate::StateDigest>, String>,
    },
    /// Completes a [`Job::Checkpoint`].
    Checkpointed {
        /// The last entry that the checkpoint covers.
        position: Position,
        /// `Ok` once the checkpoint is durable.
        result: Result<(), MachineError>,
    },
    /// The driver has left out a [`Job::Checkpoint`]. The replica requests another one later.
    CheckpointPostponed {
        /// The last entry that the checkpoint would have covered.
        index: Index,
    },
    /// Completes a [`Job::Feed`].
    FeedTaskDone(FeedResult),
    /// The state machine failed to apply an entry and will apply no more.
    MachineFailed(ApplyError),
    /// Supplies the response to a [remote](crate::is_remote) request or a [`Job::LeaderCall`], for
    /// the replica to send.
    Responded {
        /// The request ID.
        token: Token,
        /// The encoded response.
        result: Result<Bytes, Refused>,
    },
    /// Starts a graceful shutdown: transfers leadership, finishes requests in flight and redirects
    /// clients. [`Job::Stop`] follows within five times `max_election_timeout`. The node remains a
    /// member, unlike with [`LocalRequest::Leave`].
    #[doc(alias = "graceful shutdown")]
    Leave,
    /// Stops immediately: replies to every pending request, then emits [`Job::Stop`].
    Stop,
}

/// A command from a local caller, for [`Replica::request_run`](crate::Replica::request_run).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalCommand {
    pub(crate) command: Bytes,
    pub(crate) mode: CommandMode,
    pub(crate) deadline: Instant,
}

impl LocalCommand {
    /// A command that is completed or rejected by `deadline`.
    #[must_use]
    pub const fn new(command: Bytes, mode: CommandMode, deadline: Instant) -> Self {
        Self { command, mode, deadline }
    }
}

impl AsMut<Bytes> for LocalCommand {
    fn as_mut(&mut self) -> &mut Bytes {
        &mut self.command
    }
}

/// The kind of request that a [`LocalCommand`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandMode {
    /// A [`LocalRequest::Command`].
    Plain,
    /// A [`LocalRequest::OrderedCommand`].
    Ordered,
    /// A [`LocalRequest::IndexedCommand`].
    Indexed,
}

impl CommandMode {
    pub(crate) const fn request(self, command: Bytes) -> LocalRequest {
        match self {
            Self::Plain => LocalRequest::Command(command),
            Self::Ordered => LocalRequest::OrderedCommand(command),
            Self::Indexed => LocalRequest::IndexedCommand(command),
        }
    }
}

/// A request from a local caller, for [`Replica::request`](crate::Replica::request). Unless noted,
/// it completes with a [`Job::Respond`]. Any request can fail with a [`Job::Refuse`] instead.
#[derive(Clone, Debug, PartialEq)]
pub enum LocalRequest {
    /// Replicates and applies a command. Completes with a [`Job::Apply`] that carries the token, or
    /// with a [`Job::Respond`] if the command was forwarded to the leader.
    Command(Bytes),
    /// A command that is never applied before an earlier ordered command that succeeds. It is
    /// forwarded to at most one leader.
    OrderedCommand(Bytes),
    /// A command whose index is returned: in its [`Job::Apply`], or before the encoded response.
    IndexedCommand(Bytes),
    /// A client session operation. Completes like a command, but its response is the
    /// [`Answer`](crate::Answer) from the applier, and a follower always forwards it.
    Session(SessionAsk),
    /// Changes a feed hold. Completes like a session operation.
    Hold(Box<HoldChange>),
    /// Waits until a read with this consistency is safe. Completes with [`Job::ReadReady`].
    Read(Consistency),
    /// Transfers leadership to the named member, or to the most up-to-date one. Responds with no
    /// bytes once that member is the leader.
    Transfer(Option<String>),
    /// Responds with an entry's [`CommitStatus`](crate::CommitStatus) on this node.
    Fate(EntryPosition),
    /// Reads the log time; leader only. Responds with nanoseconds as a little-endian `u64`.
    Time,
    /// Responds with what the application on the leader answers to this [`Job::LeaderCall`].
    LeaderCall(Bytes),
    /// Takes a snapshot, unless the latest is current. Responds with a
    /// [`TakenSnapshot`](crate::TakenSnapshot).
    Snapshot,
    /// Reads a snapshot for a backup. Responds with an encoded envelope that offers a snapshot if
    /// `position` is `None`, and otherwise with a chunk.
    Backup {
        /// The snapshot to read; `None` requests one that covers every acknowledged write.
        position: Option<Position>,
        /// The byte offset into the snapshot's content.
        offset: u64,
        /// The maximum chunk size.
        bytes_max: u32,
    },
    /// Changes the membership. Responds with no bytes.
    Change(MemberChange),
    /// Compares all members' states. Responds with an encoded [`Comparison`](crate::Comparison).
    Compare,
    /// Removes this node from the membership. Responds with no bytes.
    Leave,
}

impl Input {
    /// Whether this is one of the inputs that the replica [does not await](crate::Replica::unawaited).
    #[must_use]
    pub fn is_in(&self, unawaited: &Unawaited) -> bool {
        match self {
            Self::Persisted { .. } => unawaited.has_write(),
            Self::Signal { signal: Signal::Received(envelope), .. } => match &envelope.body {
                Body::Raft { term, message } => unawaited.has_message(*term, message),
                _ => false,
            },
            _ => false,
        }
    }
}
