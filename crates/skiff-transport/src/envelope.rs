//! What travels between nodes, and between clients and nodes.

use std::time::Duration;

use bytes::Bytes;
use skiff_core::{Entry, Index, LogTime, Membership, Message, NodeId, Position, Term};

/// A request or an answer of so many bytes delays nothing.
const LIGHT: usize = 16 << 10;

/// A message between two nodes, or between a client and a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// The Raft group, currently always 0. Reserved so that groups can share a connection.
    pub group: u64,
    /// The sender's node ID, or zero for a client.
    pub from: NodeId,
    /// The receiver's node ID, or zero if the sender does not know it yet.
    pub to: NodeId,
    /// The sender's boot counter: how many times its data directory has been opened.
    pub boot: u64,
    /// The content of the message.
    pub body: Body,
}

impl Envelope {
    /// Returns `true` if a request or answer with this much content is [bulk](Self::is_bulk) data.
    #[must_use]
    pub const fn is_bulk_content(length: usize) -> bool {
        length > LIGHT
    }

    /// Returns `true` for a snapshot offer or chunk. Snapshots can be very large, so a transport
    /// should not let them delay heartbeats or log entries.
    #[must_use]
    pub const fn is_snapshot(&self) -> bool {
        matches!(self.body, Body::Offer(_) | Body::Piece(_))
    }

    /// Returns `true` for snapshots, log entries, and requests or answers with more than 16 KiB of
    /// content. A transport should not let these delay heartbeats.
    #[must_use]
    pub fn is_bulk(&self) -> bool {
        match &self.body {
            Body::Raft { message: Message::Append(append), .. } => !append.entries.is_empty(),
            Body::Request(_) | Body::Answer(_) => Self::is_bulk_content(self.content_len()),
            Body::Fetched(fetched) => !fetched.entries.is_empty(),
            Body::Offer(_) | Body::Piece(_) => true,
            _ => false,
        }
    }

    /// Returns the size in bytes of the command, query or response, or 0 for any other body.
    #[must_use]
    pub fn content_len(&self) -> usize {
        match &self.body {
            Body::Request(request) => match &request.ask {
                Ask::Command(bytes)
                | Ask::IndexedCommand(bytes)
                | Ask::Query { query: bytes, .. }
                | Ask::Session(
                    SessionAsk::Command { command: bytes, .. }
                    | SessionAsk::Single { command: bytes, .. },
                ) => bytes.len(),
                _ => 0,
            },
            Body::Answer(answer) => answer.result.as_ref().map_or(0, Bytes::len),
            _ => 0,
        }
    }
}

/// The content of an [`Envelope`]. A *fresh* node is one that does not belong to a cluster yet.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Body {
    /// The sender's identity and state. Sent first in each direction, and again when it changes.
    #[doc(alias = "handshake")]
    Hello(Box<Hello>),
    /// The cluster's initial snapshot, for a founding member that does not have it yet.
    Genesis(Box<Genesis>),
    /// A Raft protocol message.
    Raft {
        /// The sender's term.
        term: Term,
        /// The message.
        message: Message,
    },
    /// A request from a client, or from a node that forwards it.
    Request(Box<Request>),
    /// The result of a request.
    Answer(Box<Answer>),
    /// Requests entries from another member to repair a corrupt log.
    Fetch(Box<Fetch>),
    /// The reply to [`Fetch`](Self::Fetch).
    Fetched(Box<Fetched>),
    /// Starts or resumes a snapshot transfer.
    Offer(Box<Offer>),
    /// A chunk of an offered snapshot.
    #[doc(alias = "chunk")]
    Piece(Box<SnapshotPiece>),
    /// The receiver's progress in a snapshot transfer.
    Got(Box<Got>),
    /// Tells a fresh node that it is now a member.
    Admission(Box<Admission>),
    /// Forwards a fresh node's join request to the leader.
    Newcomer(Box<Newcomer>),
    /// Tells a fresh node why it has not been admitted.
    NotYet {
        /// A human-readable reason.
        reason: String,
        /// `true` if the receiver was removed from the cluster and can rejoin only as a new node.
        removed: bool,
    },
    /// Tells a member that its data directory is stale: it has less data than it had before.
    #[doc(alias = "stale data directory")]
    OldCopy {
        /// A human-readable description of the evidence.
        reason: String,
    },
    /// The progress of the sender's state machine. A leader whose state machine is stalled sends it
    /// to find a successor.
    Progress {
        /// The last entry that the sender has applied.
        applied: Index,
        /// `false` from the leader, and `true` from a member that could take over.
        is_reply: bool,
    },
    /// The sender's settings for leases and leader placement. Sent after the handshake and then
    /// periodically, unless the sender uses neither.
    Profile(Profile),
}

/// The body of [`Body::Profile`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// The nanoseconds after each Append for which the sender supports no election.
    pub lease_promise: u64,
    /// The sender's priority as a leader; zero while it is unfit to lead.
    pub priority: u32,
}

/// The body of [`Body::Admission`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// A committed membership that includes the receiver.
    pub membership: Membership,
    /// The cluster's initial snapshot.
    pub genesis: Genesis,
}

/// The body of [`Body::Newcomer`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "join request")]
pub struct Newcomer {
    /// The ID of the joining node.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The address at which peers reach the node.
    pub address: String,
    /// The role that the node requests.
    pub joins: Joins,
    /// `true` if the name was configured rather than generated.
    pub named: bool,
    /// The highest feature level that the node supports.
    pub feature_level: u32,
    /// The ID that the node had before it lost its data; zero if unknown or if it had none.
    pub former: NodeId,
}

/// The role that a fresh node requests in an existing cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Joins {
    /// No role: the node has no configured peers and waits for an invitation.
    #[default]
    Not,
    /// A voter.
    AsVoter,
    /// A learner, which receives the log but does not vote.
    AsLearner,
}

/// The body of [`Body::Fetch`]: a request for the entries that end at a known position. By the Log
/// Matching Property (dissertation 3.5), any log with that entry has the right ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fetch {
    /// The request ID, unique per sender.
    pub id: u64,
    /// The lowest index requested.
    pub from: Index,
    /// The position of the last entry requested.
    pub last: Position,
}

/// The body of [`Body::Fetched`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// The ID of the [`Fetch`] request.
    pub id: u64,
    /// The result of the lookup.
    pub found: Found,
    /// The position of the entry that precedes `entries`.
    pub prev: Position,
    /// Consecutive entries.
    pub entries: Vec<Entry>,
}

/// The result of a [`Fetch`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Found {
    /// The reply holds as many of the requested entries as fit, including the last one.
    Entries,
    /// The reply holds one committed entry that conflicts with [`Fetch::last`]: it has the same
    /// index, or a lower index and a later term. The requested entry can never be committed.
    Committed,
    /// The log has no such entry. This says nothing about whether the entry was committed.
    #[default]
    Differs,
    /// The responder's log is also corrupt in that range.
    #[doc(alias = "corrupt")]
    Damaged,
    /// The entries have been compacted.
    Compacted,
}

/// The body of [`Body::Offer`]: a snapshot's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "InstallSnapshot")]
pub struct Offer {
    /// The transfer ID, unique per sender.
    pub transfer: u64,
    /// The position of the last entry that the snapshot includes.
    pub position: Position,
    /// The log time of that entry.
    pub time: LogTime,
    /// The membership as of that entry.
    pub membership: Membership,
    /// The terms of the log up to that entry, each with the index of its first entry.
    pub terms: Vec<(Index, Term)>,
    /// The data version of the state machine.
    pub machine_version: u32,
    /// The name of the snapshot's encoding.
    pub codec: String,
    /// The size of the snapshot data in bytes.
    pub size: u64,
    /// The CRC-32C of the snapshot data.
    pub checksum: u32,
    /// The current membership, including the receiver. Set only if the receiver is a fresh node.
    pub admits: Option<Membership>,
}

/// The body of [`Body::Piece`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "chunk")]
pub struct SnapshotPiece {
    /// The ID of the transfer, from [`Offer::transfer`].
    pub transfer: u64,
    /// The chunk's byte offset in the snapshot data.
    pub offset: u64,
    /// The chunk's data.
    pub bytes: Bytes,
}

/// The body of [`Body::Got`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(alias = "snapshot acknowledgement")]
pub struct Got {
    /// The ID of the transfer, from [`Offer::transfer`].
    pub transfer: u64,
    /// The number of contiguous bytes received, from offset 0.
    pub kept: u64,
    /// The state of the transfer.
    pub progress: Progress,
}

/// The state of a snapshot transfer, as reported by the receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Progress {
    /// The transfer is in progress.
    Going,
    /// A chunk is missing. The sender must resume at [`Got::kept`].
    Gap,
    /// The whole snapshot is durable and verified.
    Done,
    /// The receiver cannot use the snapshot.
    Refused,
    /// The snapshot could not be stored, or does not match the offer.
    #[default]
    Failed,
}

/// The sender's relationship to its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[doc(alias = "membership status")]
pub enum Standing {
    /// The node has never belonged to a cluster.
    #[default]
    Fresh,
    /// The node is a member.
    Member,
    /// The node was removed from its cluster.
    Removed,
    /// The sender is a client, not a node.
    Client,
}

/// The body of [`Body::Hello`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hello {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's instance ID, or `None` if the sender belongs to no cluster. A fresh node that
    /// lost its data sends the instance that it belonged to.
    pub instance: Option<u128>,
    /// The sender's name.
    pub name: String,
    /// The address at which peers reach the sender; empty if it does not listen.
    pub address: String,
    /// The sender's relationship to its cluster.
    pub standing: Standing,
    /// A random number chosen at startup. Distinguishes two runs with the same boot counter.
    pub nonce: u64,
    /// The sender's term.
    pub term: Term,
    /// The sender's last durable index.
    pub durable: Index,
    /// The highest index that the sender has stored durably and knows to be committed. It never
    /// decreases across restarts.
    pub committed: Index,
    /// The highest feature level that the sender supports.
    pub feature_level: u32,
    /// Fresh nodes only: `true` if the list of bootstrap peers is final.
    pub list_closed: bool,
    /// Fresh nodes only: the bootstrap peers that have responded, and the sender itself.
    pub list: Vec<Listed>,
    /// Fresh nodes only: the addresses of bootstrap peers that have not responded.
    pub unresolved: Vec<String>,
    /// `true` if the sender is shutting down and should receive no new requests.
    pub leaving: bool,
    /// `true` if the receiver is shutting down and the sender awaits no more answers from it.
    pub farewell: bool,
    /// `true` if the sender has no disk space for new entries.
    pub full: bool,
    /// Fresh nodes only: the role requested in an existing cluster.
    pub joins: Joins,
    /// `true` if the sender's name was configured rather than generated.
    pub named: bool,
    /// The feature level that the sender's cluster uses. Every member must support it.
    pub level_in_use: u32,
    /// The data version of the sender's state machine.
    pub machine_version: u32,
    /// The latest digest of the sender's state machine, used to detect divergence.
    pub digest: Option<Digest>,
    /// The ID that the sender had before it lost its data; zero if unknown or if it had none.
    pub former: NodeId,
    /// Connected members whose address may differ from the one in the log.
    pub moved: Vec<Moved>,
}

/// A member's new address, passed on for peers that know only the old one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// The member's ID.
    pub node: NodeId,
    /// The address that the member announced.
    pub address: String,
}

/// A hash of the state machine at a log index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// The index of the last entry applied.
    pub index: Index,
    /// The hash.
    pub value: u64,
}

/// A peer in a fresh node's bootstrap list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The peer's name.
    pub name: String,
    /// The peer's ID.
    pub node: NodeId,
}

/// The body of [`Body::Genesis`]: a cluster's initial snapshot, small enough for one envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "initial snapshot")]
pub struct Genesis {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's instance ID.
    pub instance: u128,
    /// The snapshot's position: index 1, term 1.
    pub position: Position,
    /// The initial membership.
    pub membership: Membership,
    /// The data version of the state machine.
    pub machine_version: u32,
    /// The name of the encoding of `content`.
    pub codec: String,
    /// The state machine's data.
    pub content: Bytes,
}

/// The body of [`Body::Request`].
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
    /// Turns a voter into a learner.
    Demote {
        /// The member's name.
        name: String,
    },
    /// Like [`Command`](Self::Command), but the response starts with the command's log index, as a
    /// little-endian `u64`.
    IndexedCommand(Bytes),
}

impl Ask {
    /// As the `offset` of a [`Backup`](Self::Backup) without a position: back up the state that the
    /// node has applied, without consulting a quorum.
    pub const LOCAL_BACKUP: u64 = u64::MAX;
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

/// The body of [`Body::Answer`].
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
