//! Outputs of the core.

use alloc::vec::Vec;

use crate::{
    entry::Entry,
    error::{Fatal, Reject, TransferFailure},
    message::Message,
    types::{HardState, Index, LoadId, NodeId, Position, Term, Token, WriteId},
};

/// An action for the driver, from [`Raft::poll`](crate::Raft::poll).
///
/// The driver must execute the outputs of each lane in the order polled. Lanes are independent,
/// because the core holds back any output that depends on another lane.
///
/// | lane | outputs |
/// |---|---|
/// | disk | [`Persist`](Self::Persist) |
/// | state machine | [`Apply`](Self::Apply), [`RestoreSnapshot`](Self::RestoreSnapshot), [`ReadReady`](Self::ReadReady) |
/// | network | [`Send`](Self::Send) |
/// | unordered | all others |
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Persist this write, then step [`Persisted`](crate::Input::Persisted). At most one write is
    /// outstanding.
    Persist(Write),
    /// Read entries from the log store, then step [`Loaded`](crate::Input::Loaded).
    Load {
        /// Identifies the request.
        load: LoadId,
        /// The first index to read. The entry is durable.
        from: Index,
        /// The end of the range, exclusive.
        to: Index,
        /// Stop after this many bytes, but return at least one entry.
        bytes_max: usize,
    },
    /// Apply these committed entries, then step [`Applied`](crate::Input::Applied).
    Apply(Apply),
    /// Restore the state machine from this durable snapshot, then step
    /// [`SnapshotRestored`](crate::Input::SnapshotRestored).
    RestoreSnapshot {
        /// The last entry it covers.
        position: Position,
    },
    /// Send this snapshot in the background, then step
    /// [`SnapshotSent`](crate::Input::SnapshotSent).
    SendSnapshot {
        /// The recipient.
        to: NodeId,
        /// The last entry it covers.
        position: Position,
    },
    /// A linearizable read may now be served from the state machine.
    ReadReady {
        /// The request.
        token: Token,
        /// The read index, which has been applied.
        index: Index,
    },
    /// Send a message. It may be lost, duplicated or reordered.
    Send {
        /// The recipient.
        to: NodeId,
        /// The sender's term, to be delivered with the message.
        term: Term,
        /// The message.
        message: Message,
    },
    /// A leadership transfer or membership change completed.
    Done {
        /// The request.
        token: Token,
    },
    /// A request failed. This is its only response.
    Rejected {
        /// The request.
        token: Token,
        /// The reason, which also shows whether the request may still take effect.
        reason: Reject,
    },
    /// A notification, which needs no action.
    Event(Event),
    /// The node has stopped. The only later outputs are rejections of new requests.
    Stop(Fatal),
}

/// The body of [`Output::Persist`]: one batch for the log store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Identifies the write.
    pub id: WriteId,
    /// The current term and vote.
    pub hard_state: HardState,
    /// First, discard all entries and restart the log after the durable snapshot at this position.
    #[doc(alias = "reset")]
    pub begin_after: Option<Position>,
    /// Then discard the entries up to this position, which a durable snapshot covers.
    pub compact_to: Option<Position>,
    /// Then discard the entries from this index on.
    pub truncate_from: Option<Index>,
    /// Then append these entries, which follow the remaining log without a gap.
    pub entries: Vec<Entry>,
}

/// The body of [`Output::Apply`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Apply {
    /// Committed entries, in order and without a gap.
    pub entries: Vec<Entry>,
    /// The local proposals among these entries, in ascending order of index.
    pub tokens: Vec<(Index, Token)>,
}

/// A node's role, named as in the 2014 API.
#[doc(alias = "Role")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote or an election.
    Candidate,
    /// Replicates its log to the other members.
    Leader,
}

/// A notable change in a node's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The role changed.
    State(StateName),
    /// The election timer expired without contact with a leader.
    ElectionTimeout,
    /// The known leader changed.
    Leader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
        /// The term.
        term: Term,
    },
    /// This leader started a leadership transfer, and rejects proposals until it ends.
    TransferStarted {
        /// The transfer target.
        to: NodeId,
    },
    /// The leadership transfer succeeded.
    TransferDone {
        /// The new leader.
        to: NodeId,
    },
    /// The leadership transfer failed. The current leader accepts proposals.
    TransferAborted {
        /// The transfer target.
        to: NodeId,
        /// The cause.
        why: TransferFailure,
    },
    /// A member lost entries that it had acknowledged.
    Reverted {
        /// The member.
        node: NodeId,
        /// The last index it had acknowledged.
        matched: Index,
        /// Its last index now.
        last: Index,
    },
    /// This node's removal from the cluster is committed.
    Removed {
        /// The index of the membership that excludes it.
        index: Index,
    },
    /// A follower needs entries that this node has compacted.
    NeedsSnapshot {
        /// The follower.
        node: NodeId,
        /// The first entry it needs.
        next: Index,
    },
    /// The log was compacted.
    LogCompacted {
        /// The position before the first remaining entry.
        base: Position,
    },
    /// A snapshot from another member replaced the log. The state machine is restored next.
    SnapshotInstalled {
        /// The last entry it covers.
        position: Position,
    },
    /// A write has been pending for longer than an election timeout.
    SlowDisk {
        /// The write.
        write: WriteId,
    },
    /// The store had no space for a write. The write will be retried.
    WriteRefused {
        /// The write.
        write: WriteId,
    },
    /// Entries could not be read from the log store. The read will be retried.
    LoadFailed {
        /// The first index requested.
        from: Index,
    },
}
