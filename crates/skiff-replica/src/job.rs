//! Work that a replica delegates to its driver.

use bytes::Bytes;
use skiff_core::{Apply, Entry, Index, Instant, LoadId, NodeId, Position, Token, Write};
use skiff_storage::{Identity, SnapshotMeta};
use skiff_transport::Envelope;

use crate::{
    error::{Refused, ReplicaError},
    event::Event,
    feed_task::FeedTask,
    machine::Checkpoint,
    types::{Chunk, LinkId},
};

/// Work for the driver, from [`Replica::next_job`](crate::Replica::next_job).
///
/// Jobs of one lane must run in the order polled. Lanes are independent: the replica withholds a
/// job until its prerequisites are complete, for example a vote until it is durable. The driver
/// reports each result as the [`Input`](crate::Input) shown below.
///
/// | lane | jobs | completed by |
/// |---|---|---|
/// | disk | `Write` | `Persisted`, `WriteFailed` |
/// | | `SaveSnapshot`, `Identify` | `SnapshotSaved`, `Identified` |
/// | | `BeginAnew` | `BegunAnew` |
/// | | `Mend`, `EndWith` | `Mended` |
/// | | `Reload` | `Reloaded` |
/// | chunks | `KeepPiece`, `ForgetPieces` | `PieceKept` |
/// | machine | `Capture`, `Restore` | `Captured`, `Restored` |
/// | | `RestoreSnapshot` | `Restored` |
/// | | `Checkpoint` | `Checkpointed`, `CheckpointPostponed` |
/// | | `Digest` | `Digested` |
/// | | `CloseMachine` | |
/// | | `TakeSnapshot` (taking the view) | `SnapshotTaken` |
/// | | `Apply` | `Applied`, `MachineFailed`; `Responded` for remote tokens |
/// | | `Query` | `Responded` |
/// | net | `Connect`, `Send`, `Close` | `Signal`, `ConnectFailed` |
/// | callers | `ReadReady`, `Respond`, `Refuse` | |
/// | unordered | `Load`, `ReadPiece` | `Loaded`, `PieceRead` |
/// | | `Describe` | `Responded` |
/// | | `Feed` | `FeedTaskDone` |
/// | | `Event`, `Stop` | |
#[derive(Clone, Debug, PartialEq)]
pub enum Job {
    /// Open a connection and report its activity as [`Input::Signal`](crate::Input::Signal).
    Connect {
        /// The ID of the new connection; always [`LinkId::Dialled`].
        link: LinkId,
        /// The address to dial.
        address: String,
    },
    /// Send a message, or drop it if it cannot be sent.
    Send {
        /// The connection.
        link: LinkId,
        /// The message.
        envelope: Envelope,
        /// Whether the message must not overtake the log entries sent before it. The driver then
        /// uses [`send_after_entries`](skiff_transport::Connection::send_after_entries).
        follows_entries: bool,
    },
    /// Close a connection and do not reconnect.
    Close {
        /// The connection.
        link: LinkId,
    },
    /// Persist a change to the log, term or vote. While the replica
    /// [is repairing](crate::Replica::is_repairing), this may block like a [`Job::Mend`].
    Write(Write),
    /// Durably store a snapshot whose content is in memory.
    SaveSnapshot {
        /// The snapshot's metadata.
        meta: Box<SnapshotMeta>,
        /// The serialized state.
        content: Bytes,
    },
    /// Durably replace the store's identity.
    Identify(Box<Identity>),
    /// Quarantine the store's data and durably [reset](skiff_storage::LogStore::begin_anew) it with
    /// this identity, then open the state machine. Emitted only by a replica that started as
    /// [`Lost`](skiff_storage::Standing::Lost). The driver must not open its state machine earlier,
    /// because those files may need quarantining too.
    #[doc(alias("reset", "rejoin"))]
    BeginAnew(Box<Identity>),
    /// Read durable entries from the log.
    Load {
        /// The ID to report with the result.
        load: LoadId,
        /// The first index to read.
        from: Index,
        /// The end of the range, exclusive.
        to: Index,
        /// The size limit. Return at least one entry even if it is larger.
        bytes_max: usize,
    },
    /// Durably write entries fetched from a peer into a gap left by corruption.
    #[doc(alias = "repair")]
    Mend {
        /// The entry that precedes `entries`.
        prev: Position,
        /// The replacement entries.
        entries: Vec<Entry>,
    },
    /// During a repair, durably make this entry the last in the log.
    EndWith {
        /// The new last entry.
        entry: Box<Entry>,
    },
    /// Rescan the log after a repair.
    Reload,
    /// [Serialize](crate::Applier::capture) the current state, to bootstrap a cluster with it.
    Capture,
    /// [Replace](crate::Applier::restore) the state machine's state.
    Restore {
        /// The state, as captured on any node.
        content: Bytes,
        /// The checkpoint metadata to store with the state.
        mark: Box<Checkpoint>,
    },
    /// [Restore](crate::restore_snapshot) the state machine from a stored snapshot.
    RestoreSnapshot {
        /// The last entry that the snapshot covers.
        position: Position,
        /// This node's ID.
        node: NodeId,
    },
    /// [Checkpoint](crate::Applier::checkpoint) the state machine: make all applied entries durable
    /// in it, together with the metadata and the client sessions. Once the replica
    /// [is stopped](crate::Replica::is_stopped), a checkpoint only shortens the next start.
    Checkpoint {
        /// The checkpoint metadata.
        mark: Box<Checkpoint>,
    },
    /// Take a point-in-time [view](crate::Applier::view_for) of the state machine, then
    /// [write](crate::write_snapshot) it to the store in the background.
    TakeSnapshot {
        /// The snapshot's metadata. Its position is the last entry passed to the state machine.
        meta: Box<SnapshotMeta>,
        /// Whether the snapshot is for a backup, and must not be stored. The driver reports its size
        /// and checksum as usual, and produces its content on demand for each read.
        is_stream: bool,
    },
    /// [Hash](crate::Applier::digest) the state. This can be slow and must not block urgent work.
    Digest {
        /// The last applied entry.
        index: Index,
        /// Whether a caller waits for the comparison. Otherwise it must not make commands fail.
        is_requested: bool,
    },
    /// [Block](crate::Applier::close) all further reads, because the state is known to be wrong.
    CloseMachine {
        /// The state has been wrong since this entry, or earlier.
        index: Index,
        /// The error message.
        reason: String,
    },
    /// [Store](crate::Incoming::store) a chunk of an incoming snapshot.
    #[doc(alias = "chunk")]
    KeepPiece(Chunk),
    /// [Discard](crate::Incoming::forget) the partially received snapshot.
    ForgetPieces,
    /// [Read](crate::read_piece) a chunk of a stored snapshot.
    #[doc(alias = "chunk")]
    ReadPiece {
        /// The transfer ID to report with the result.
        transfer: u64,
        /// The last entry that the snapshot covers.
        position: Position,
        /// The byte offset into the snapshot's content.
        offset: u64,
        /// The maximum chunk size.
        bytes_max: usize,
        /// Whether the snapshot was taken as a stream, and so is not in the store.
        is_stream: bool,
    },
    /// Read or store a part of a held feed, which members copy to each other.
    Feed(Box<FeedTask>),
    /// [Apply](crate::Applier::apply) committed entries. Deliver responses for local tokens
    /// directly, and report those for [remote](crate::is_remote) tokens as `Responded`.
    Apply(Apply),
    /// Let a local caller read the state machine now.
    ReadReady {
        /// The request ID.
        token: Token,
        /// The read index, which is already applied.
        index: Index,
    },
    /// [Run](crate::Applier::query) a query from another node or a client.
    Query {
        /// The request ID.
        token: Token,
        /// The encoded query.
        query: Bytes,
        /// The deadline, after which the answer is no longer needed.
        until: Instant,
    },
    /// Pass a call to the application, and supply its response as
    /// [`Input::Responded`](crate::Input::Responded).
    LeaderCall {
        /// The request ID.
        token: Token,
        /// The term in which a quorum has confirmed this leader since the call was made.
        term: skiff_core::Term,
        /// The request, in the application's encoding.
        call: Bytes,
    },
    /// Report the node's status as JSON, for another node or a client.
    Describe {
        /// The request ID.
        token: Token,
    },
    /// Deliver a response to a local caller.
    Respond {
        /// The request ID.
        token: Token,
        /// The encoded response; see [`LocalRequest`](crate::LocalRequest) for each format.
        response: Bytes,
    },
    /// Fail a local request. Ignore this if the caller already has its response.
    #[doc(alias = "reject")]
    Refuse {
        /// The request ID.
        token: Token,
        /// The error, including whether the request may have taken effect.
        reason: Refused,
    },
    /// Publish an event to observers.
    Event(Event),
    /// Shut down. The only later jobs are rejections of new requests.
    Stop(Result<(), ReplicaError>),
}
