//! Messages exchanged between nodes, and between clients and nodes.

mod feed;
mod request;
mod results;

use bytes::Bytes;
use skiff_core::{Entry, Index, LogTime, Membership, Message, NodeId, Position, Round, Term};

pub use self::feed::{FeedChunk, FeedFetch, FeedProfile};
pub use self::request::{
    Answer, Ask, Consistency, MemberChange, Outcome, Refusal, Request, SessionAsk,
};
pub use self::results::{HashRange, Results};

/// The maximum content size, in bytes, of a request or answer that is not bulk data.
const BULK_THRESHOLD: usize = 16 << 10;

/// A message between two nodes, or between a client and a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// The [channel](Channel) on a connection to a host of groups, and otherwise 0.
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
        length > BULK_THRESHOLD
    }

    /// Returns `true` for a snapshot offer or chunk, and for a chunk of a held feed. Both can be
    /// very large, so a transport should not let them delay heartbeats or log entries.
    #[must_use]
    pub const fn is_snapshot(&self) -> bool {
        matches!(self.body, Body::Offer(_) | Body::Piece(_) | Body::FeedChunk(_))
    }

    /// Returns `true` for snapshots, log entries, and requests or answers with more than 16 KiB of
    /// content. A transport should not let these delay heartbeats.
    #[must_use]
    pub fn is_bulk(&self) -> bool {
        match &self.body {
            Body::Raft { message: Message::Append(append), .. } => !append.entries.is_empty(),
            Body::Request(_) | Body::Answer(_) => Self::is_bulk_content(self.content_len()),
            Body::Fetched(fetched) => !fetched.entries.is_empty(),
            Body::Offer(_) | Body::Piece(_) | Body::FeedChunk(_) => true,
            _ => false,
        }
    }

    /// Returns the size in bytes of the command, query or response, or 0 for any other body.
    #[must_use]
    pub fn content_len(&self) -> usize {
        match &self.body {
            Body::Request(request) => match request.ask.operation() {
                Ask::Command(bytes)
                | Ask::IndexedCommand(bytes)
                | Ask::Hold(bytes)
                | Ask::LeaderCall(bytes)
                | Ask::Query { query: bytes, .. } => bytes.len(),
                Ask::Session(ask) => ask.command().map_or(0, Bytes::len),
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
    /// periodically.
    Profile(Profile),
    /// The log time on an idle member, for a peer that was down or cut off and may lead next.
    Clock {
        /// The sender's last entry.
        last: Position,
        /// That entry's time, plus the time under a leader since.
        time: LogTime,
    },
    /// The leader of an idle group has stopped its heartbeats.
    Sleep {
        /// The leader's term.
        term: Term,
        /// Its last heartbeat round.
        round: Round,
        /// Its last entry, which is committed.
        last: Position,
    },
    /// Makes a sleeping member restart its timers.
    Wake,
    /// Controls the channel with the number in [`Envelope::group`].
    Channel(Channel),
    /// Asks a member for a range of its feed. Internal.
    #[doc(hidden)]
    FeedFetch(FeedFetch),
    /// The reply to `FeedFetch`. Internal.
    #[doc(hidden)]
    FeedChunk(Box<FeedChunk>),
    /// A host's reply to a client's hello. An older release reads it as `Hello`. Internal.
    #[doc(hidden)]
    HostHello(Box<Hello>, Box<HostInfo>),
    /// Which commands and migrations the sender's state machine has rejected. Internal.
    #[doc(hidden)]
    Results(Box<Results>),
}

/// What a host adds to its hello. Internal; not a stable API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostInfo {
    /// The addresses at which the host's groups have reached their members.
    pub neighbours: Vec<String>,
    /// Whether the host accepts [`Ask::StartReplica`].
    pub accepts_replicas: bool,
}

/// The body of [`Body::Channel`]. A channel is one group's part of a connection to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Channel {
    /// The dialler binds a new channel number to this group.
    Open(u64),
    /// The group runs on the host, and the channel is up.
    Opened,
    /// The group does not run on the host. `Opened` follows when it starts.
    Absent,
    /// Either side ends the channel.
    Close,
    /// Like `Absent`, but the host stores or is starting the group. An older release reads it as
    /// `Absent`. Internal; not a stable API.
    #[doc(hidden)]
    Stored,
}

/// The body of [`Body::Profile`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// The nanoseconds after each Append for which the sender supports no election.
    pub lease_promise: u64,
    /// The sender's priority as a leader; zero while it is unfit to lead.
    pub priority: u32,
    /// How well the sender could serve as the leader.
    pub fitness: Fitness,
    /// The sender leads only while no other voter can.
    pub last_resort: bool,
    /// `None` if the sender neither copies nor serves a held feed. Internal.
    #[doc(hidden)]
    pub feed: Option<FeedProfile>,
    /// The sender has loaded its state, and asks for a digest entry after this one. Internal.
    #[doc(hidden)]
    pub compare_after: Option<Position>,
    /// The nanoseconds that the sender's digest takes. Internal.
    #[doc(hidden)]
    pub digest_cost: u64,
    /// The sender has turned automatic comparisons of digests off. Internal.
    #[doc(hidden)]
    pub compares_on_request: bool,
    /// The last digest entry that the sender has appended on request, or zero. Internal.
    #[doc(hidden)]
    pub requested_digest: Index,
    /// The sender's store refuses writes for another reason than a lack of space. Internal.
    #[doc(hidden)]
    pub store_blocked: bool,
    /// The sender has a feed hold, and only the space left to store its release. Internal.
    #[doc(hidden)]
    pub reserve_spent: bool,
    /// A hash of the state that the sender has imported for a new cluster. Internal.
    #[doc(hidden)]
    pub imported_state: Option<std::num::NonZeroU64>,
}

/// How well a node could serve as the leader, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fitness {
    /// It is shutting down.
    Stopping,
    /// It could not answer commands.
    Unable,
    /// It could answer commands, but has a fault such as a slow disk.
    Impaired,
    /// It has not reported its fitness.
    #[default]
    Unknown,
    /// It knows of no fault.
    Fit,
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
    /// `true` if the sender has reached the node at an address of its own peer list, or at the
    /// address of the member that the node would replace.
    pub expected: bool,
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
#[derive(Clone, Default, PartialEq, Eq)]
#[doc(alias = "chunk")]
pub struct SnapshotPiece {
    /// The ID of the transfer, from [`Offer::transfer`].
    pub transfer: u64,
    /// The chunk's byte offset in the snapshot data.
    pub offset: u64,
    /// The chunk's data.
    pub bytes: Bytes,
}

/// Omits the data, because a snapshot begins with the cluster's secret.
impl std::fmt::Debug for SnapshotPiece {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotPiece")
            .field("transfer", &self.transfer)
            .field("offset", &self.offset)
            .field("length", &self.bytes.len())
            .finish()
    }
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
    /// Takes the place of `digest` if Skiff has computed the digest from the state's value.
    pub digest_parts: Option<DigestParts>,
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

/// The hashes of the parts of a state at a log index. Members compare the parts that all have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestParts {
    /// The index of the last entry applied.
    pub index: Index,
    /// The hash of each part, by the part's ID.
    pub parts: std::collections::BTreeMap<u64, u64>,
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
