//! Inputs to the core.

use alloc::{boxed::Box, vec::Vec};

use crate::{
    change::Change,
    entry::{Entry, Payload},
    error::LoadError,
    membership::Membership,
    message::Message,
    types::{Index, LoadId, LogTime, NodeId, Position, Term, Token, WriteId},
};

/// An input for [`Raft::step`](crate::Raft::step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A message arrived from another node.
    Message {
        /// The sender.
        from: NodeId,
        /// The sender's term.
        term: Term,
        /// The message.
        message: Message,
    },
    /// The [`Raft::deadline`](crate::Raft::deadline) has passed. An early timeout is harmless.
    /// Inputs that arrived earlier must be stepped first.
    Timeout,
    /// Proposes a command, session operation or digest. The response is an [`Apply`](crate::Apply)
    /// that carries the token, or [`Rejected`](crate::Output::Rejected).
    Propose {
        /// Identifies the request.
        token: Token,
        /// The payload to replicate.
        payload: Payload,
        /// The caller's clock in log time. Raised to the previous entry's time if it is lower.
        time: LogTime,
    },
    /// Requests a linearizable read. The response is [`ReadReady`](crate::Output::ReadReady) or
    /// [`Rejected`](crate::Output::Rejected).
    Read {
        /// Identifies the request.
        token: Token,
    },
    /// Transfers leadership to another voter. The response is [`Done`](crate::Output::Done) once
    /// the target is known to be leader, or [`Rejected`](crate::Output::Rejected) if its
    /// catch-up or its election exceeds `max_election_timeout`. Proposals are rejected meanwhile.
    TransferLeadership {
        /// Identifies the request.
        token: Token,
        /// The target; `None` selects the most up-to-date voter.
        to: Option<NodeId>,
    },
    /// Suppresses the response to a request. An entry that was appended stays in the log.
    Cancel {
        /// The request.
        token: Token,
    },
    /// Changes the membership. The response is [`Done`](crate::Output::Done) or
    /// [`Rejected`](crate::Output::Rejected). Any later leader continues a change that has started.
    ChangeMembership {
        /// Identifies the request. Zero marks an internal change, which yields to a caller's.
        token: Token,
        /// The change.
        change: Change,
    },
    /// Sets the membership immediately, without consensus, as the 2014 protocol does. Ignored
    /// unless [`Options::fixed_membership`](crate::Options) is set. Nodes that are given different
    /// memberships can elect two leaders.
    SetMembership {
        /// The new membership.
        membership: Box<Membership>,
    },
    /// This write and all earlier ones are durable.
    Persisted {
        /// The latest durable write.
        write: WriteId,
    },
    /// Completes a [`Load`](crate::Output::Load).
    Loaded {
        /// The request.
        load: LoadId,
        /// At least one entry, in order, starting at the requested index.
        result: Result<Vec<Entry>, LoadError>,
    },
    /// The state machine has applied everything up to this index.
    Applied {
        /// The last index applied.
        index: Index,
    },
    /// A durable state machine has made a checkpoint.
    #[doc(alias = "checkpoint")]
    Marked {
        /// The last index that survives a crash.
        index: Index,
    },
    /// A snapshot of the local state machine is durable.
    SnapshotTaken {
        /// The last entry it covers.
        position: Position,
    },
    /// A snapshot received from another member is durable and verified.
    #[doc(alias = "InstallSnapshot")]
    SnapshotReceived {
        /// The last entry it covers.
        position: Position,
        /// The membership at that entry.
        membership: Box<Membership>,
        /// The log time at that entry.
        time: LogTime,
        /// The first index of each known term up to that entry, in ascending order.
        terms: Vec<(Index, Term)>,
    },
    /// Completes a [`RestoreSnapshot`](crate::Output::RestoreSnapshot).
    SnapshotRestored {
        /// The last entry the snapshot covers.
        position: Position,
    },
    /// Completes a [`SendSnapshot`](crate::Output::SendSnapshot).
    SnapshotSent {
        /// The recipient.
        node: NodeId,
        /// The snapshot.
        position: Position,
        /// Whether the recipient stored it durably. If not, the leader retries later.
        arrived: bool,
    },
    /// The connection to a node closed. Messages in flight may be lost.
    Unreachable {
        /// The node.
        node: NodeId,
    },
    /// The log store or the state machine failed.
    Fault(Fault),
}

/// A failure of the log store or the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The store rejected the whole write for lack of space, and is still usable. The core keeps
    /// its entries and retries later. A leader steps down unless it is the only voter.
    WriteRefused {
        /// The write.
        write: WriteId,
    },
    /// The store failed and cannot persist anything more. The node stops.
    StoreFailed,
    /// The state machine failed at this index. The node stops.
    MachineFailed {
        /// The index of the entry that could not be applied.
        index: Index,
    },
}
