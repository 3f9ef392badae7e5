//! Client requests and their answers.

use std::time::Duration;

use bytes::Bytes;
use skiff_core::{Index, Position};

/// The body of [`Body::Request`](super::Body::Request).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request ID, unique per sender and connection. The answer repeats it.
    pub id: u64,
    /// How long the sender will wait, in milliseconds.
    pub timeout_ms: u64,
    /// The number of nodes that have forwarded the request.
    pub hops: u32,
    /// The requested operation.
    pub ask: Ask,
}

/// The operation of a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "operation")]
pub enum Ask {
    /// Replicates a command and returns the state machine's response.
    Command(Bytes),
    /// Runs a read-only query on the state machine.
    Query {
        /// The query, in the state machine's encoding.
        query: Bytes,
        /// The required consistency.
        consistency: Consistency,
    },
    /// Returns the node's status as JSON.
    Status,
    /// Transfers leadership.
    Transfer {
        /// The name of the new leader, or `None` for the most up-to-date voter.
        to: Option<String>,
    },
    /// Returns an entry's commit status as one word, such as `applied` or `never`.
    #[doc(alias = "commit status")]
    Fate {
        /// The cluster's instance ID.
        instance: u128,
        /// The position at which the entry was appended.
        position: Position,
    },
    /// Takes a snapshot, unless the latest one already includes every applied entry.
    Snapshot,
    /// Compares the state machines of all members.
    Compare,
    /// Reads a snapshot in chunks.
    Backup {
        /// The snapshot to read. With `None`, the node takes a snapshot that includes every
        /// acknowledged command and returns its metadata.
        position: Option<Position>,
        /// The byte offset in the snapshot data.
        offset: u64,
        /// The maximum number of bytes to return.
        bytes_max: u32,
    },
    /// Opens a client session, runs a command in it, or closes it.
    Session(SessionAsk),
    /// Returns the leader's log time in nanoseconds, as a little-endian `u64`.
    Time,
    /// Changes the membership.
    Change(MemberChange),
    /// Like [`Command`](Self::Command), but the response starts with the command's log index, as a
    /// little-endian `u64`.
    IndexedCommand(Bytes),
    /// Changes a feed hold. The bytes are those of its log entry. The response is empty.
    Hold(Bytes),
    /// Returns the status of a host and its groups, as JSON.
    HostStatus,
    /// A [`Command`](Self::Command), [`Session`](Self::Session) or [`Time`](Self::Time) from a
    /// client that cannot reach the leader. A follower forwards it, whatever its own settings.
    /// Earlier releases receive only the inner operation.
    Forward(Box<Self>),
    /// Has a host start its replica of a group. The response is empty.
    StartReplica {
        /// The group's number.
        group: u64,
    },
    /// Has a host record whether it is drained. The response is empty. Internal; not a stable API.
    #[doc(hidden)]
    SetDrained(bool),
    /// Has a host delete its replica of a group, if that is empty and has no invitation. The
    /// response is empty. Internal; not a stable API.
    #[doc(hidden)]
    DiscardReplica { group: u64 },
    /// A member's request to the application on the leader, which answers without the log. Internal;
    /// not a stable API.
    #[doc(hidden)]
    LeaderCall(Bytes),
}

impl Ask {
    /// As the `offset` of a [`Backup`](Self::Backup) without a position: back up the state that the
    /// node has applied, without consulting a quorum.
    pub const LOCAL_BACKUP: u64 = u64::MAX;

    /// The operation without a [`Forward`](Self::Forward) around it. A transport that restricts
    /// operations must check this one.
    #[must_use]
    pub fn operation(&self) -> &Self {
        if let Self::Forward(inner) = self { inner } else { self }
    }

    /// Whether a [`Forward`](Self::Forward) may hold this operation. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_forwardable(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Session(_) | Self::Time)
    }
}

/// A client session operation (dissertation 6.3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionAsk {
    /// Opens a session. The response is the session ID, as a little-endian `u64`.
    Begin {
        /// The session's idle timeout, in milliseconds of log time.
        timeout_ms: u64,
    },
    /// Runs a command at most once and returns the state machine's response.
    Command {
        /// The session ID.
        session: u64,
        /// The sequence number, from 1. It acknowledges the responses to all lower numbers.
        number: u64,
        /// The command.
        command: Bytes,
    },
    /// Closes a session.
    End {
        /// The session ID.
        session: u64,
    },
    /// Runs one command at most once without opening a session. The cluster remembers the command
    /// until its deadline.
    Single {
        /// A non-zero random key chosen by the client. Retries must use the same key.
        key: u64,
        /// The deadline in log time. The command is never executed after it.
        until: u64,
        /// The command.
        command: Bytes,
    },
    /// Runs a command unless the cluster remembers its key. Needs feature level 8.
    Keyed {
        /// The hash of the caller's key, with the highest bit set.
        key: u64,
        /// The hash of the command. Never zero.
        fingerprint: u64,
        /// The command.
        command: Bytes,
    },
}

impl SessionAsk {
    /// The state machine's command, if the operation has one.
    #[must_use]
    pub const fn command(&self) -> Option<&Bytes> {
        match self {
            Self::Command { command, .. }
            | Self::Single { command, .. }
            | Self::Keyed { command, .. } => Some(command),
            Self::Begin { .. } | Self::End { .. } => None,
        }
    }
}

/// A membership change that identifies nodes by name or address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MemberChange {
    /// Adds a fresh node as a learner, which receives the log but does not vote.
    AddLearner {
        /// The new node's address.
        address: String,
    },
    /// Adds a fresh node as a voter.
    AddVoter {
        /// The new node's address.
        address: String,
    },
    /// Removes a member.
    Remove {
        /// The member's name.
        name: String,
    },
    /// Turns a voter into a learner, or cancels a learner's pending promotion.
    Demote {
        /// The member's name.
        name: String,
    },
    /// Replaces a member with a fresh node.
    Replace {
        /// The name of the member to replace.
        name: String,
        /// The new node's address.
        address: String,
    },
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Consistency {
    /// The read sees every command acknowledged before it began (ReadIndex, dissertation 6.4).
    #[default]
    Linearizable,
    /// The read sees this node's applied state without waiting. It may be arbitrarily stale.
    Local,
    /// Like [`Linearizable`](Self::Linearizable), but a leader that holds a lease needs no round
    /// trip. Requires leases to be enabled, and relies on their bound on clock drift.
    Lease,
    /// The read sees every command acknowledged at least this many milliseconds before it began. A
    /// node that has confirmed its state that recently needs no round trip.
    BoundedStale(u64),
    /// The read waits until this node has applied the entry at this index. With the index of a
    /// command, it sees that command on any node.
    #[doc(alias = "read-your-writes")]
    AtLeast(Index),
}

impl Consistency {
    /// [`BoundedStale`](Self::BoundedStale) for a duration, rounded down to milliseconds.
    #[must_use]
    pub fn max_age(age: Duration) -> Self {
        Self::BoundedStale(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The body of [`Body::Answer`](super::Body::Answer).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The ID of the [`Request`].
    pub id: u64,
    /// The encoded response, or the error.
    pub result: Result<Bytes, Refusal>,
}

/// The error returned for a failed request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusal {
    /// A machine-readable code, such as `ENOTLEADER`.
    pub code: String,
    /// A human-readable message.
    pub message: String,
    /// Name and address of the leader, if known.
    pub leader: Option<(String, String)>,
    /// Whether the request took effect.
    pub outcome: Outcome,
    /// The cluster instance and log position of the request's entry, if it was appended.
    pub position: Option<(u128, Position)>,
}

/// Whether a failed request took effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The request did not take effect and never will. It is safe to retry.
    #[default]
    NotApplied,
    /// The request may have taken effect, or may do so later.
    Unknown,
    /// The request took effect, but its response was lost.
    AppliedResponseLost,
}
