//! The observable state of a replica.
//!
//! Most variants of `Waiting` explain why a node without data is not a member yet. To *bootstrap* a
//! cluster, all new nodes must be connected and have the same *peer list*, the nodes that they were
//! configured with. Each list must be *closed*, which means that it no longer grows. The node with
//! the lowest name then creates the cluster. See `bootstrap::agreement`.
//!
//! An *instance* is one lifetime of a cluster: each bootstrap, restore or recovery creates a new
//! instance ID. A node agrees to no bootstrap while a peer belongs to an instance or is rejoining
//! one, because that would create a second cluster beside the existing data.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use skiff_core::{self as core, Index, NodeId, Position, StateName, Term};
use skiff_storage::{DiskSpace, InstanceId, Standing};

use crate::{error::Leader, policy::Admission};

/// A point-in-time report, returned by [`Replica::status`](crate::Replica::status).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The node's name.
    pub name: String,
    /// The node ID. It changes when the node rejoins with an empty data directory.
    pub node: NodeId,
    /// The cluster's name.
    pub cluster: String,
    /// The ID that distinguishes this cluster from others of the same name, once it is known.
    pub instance: Option<InstanceId>,
    /// The advertised address; empty if the node does not listen.
    pub address: String,
    /// The node's membership status.
    pub standing: Standing,
    /// The node's Raft role.
    pub state: State,
    /// The current term.
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<Leader>,
    /// Whether this node is a voter.
    pub voter: bool,
    /// Fault tolerance: the connected voters that keep up, in excess of a majority. Leader only.
    pub tolerates: Option<usize>,
    /// The first index in the log, or the next index if the log is empty.
    pub first: Index,
    /// The last index that the latest snapshot covers; zero if there is none.
    pub snapshot: Index,
    /// The last reported free space on the log's disk.
    pub room: Option<DiskSpace>,
    /// All other known nodes.
    pub peers: Vec<PeerStatus>,
    /// The conditions that the node is waiting for.
    pub waiting_for: Vec<Waiting>,
    /// The number of handshakes, messages and connections rejected since startup.
    pub refused: u64,
    /// The number of pending requests.
    pub waiting_calls: usize,
    /// The bytes of requests that are waiting for a leader or for its response.
    pub waiting_bytes: usize,
    /// Snapshots that are being sent.
    pub sending: Vec<TransferStatus>,
    /// The snapshot that is being received.
    pub receiving: Option<TransferStatus>,
    /// The last index at which this node's state matched a majority of the voters, and the
    /// nanoseconds since that comparison. `None` if there was none since startup.
    pub equal: Option<(Index, u64)>,
    /// The Raft core's status, once the node is a member.
    pub core: Option<core::Status>,
    /// See [`Replica::is_replaying`](crate::Replica::is_replaying).
    pub replaying: bool,
    /// The index at which the replay ends, while it lasts and that index is known.
    pub replay_end: Option<Index>,
    /// The node's [priority](crate::Settings::priority).
    pub priority: u32,
    /// Whether the node is a [last resort](crate::Settings::last_resort).
    pub last_resort: bool,
    /// Whether the application [cannot serve](crate::Notice::Available).
    pub unavailable: bool,
    /// Whether the disk of the replica's host has stopped completing writes.
    pub disk_hung: bool,
    /// The nanoseconds left of this leader's lease; `None` without a valid one.
    pub lease: Option<u64>,
    /// Why the node refuses writes while it leads.
    pub writes_refused: Option<String>,
    /// The kind of that reason.
    pub refusal_cause: Option<RefusalCause>,
    /// Why the store's files are no longer in its directory.
    pub detached: Option<String>,
    /// Recent contacts with other instances of the cluster.
    pub conflicts: Vec<Conflict>,
    /// The admission policy in force on this node.
    pub admission: Admission,
    /// The state machine version that each member last reported.
    pub machine_versions: BTreeMap<NodeId, u32>,
    /// Nanoseconds without progress, if the state machine is
    /// [stalled](crate::Event::MachineStalled).
    pub stalled: Option<u64>,
    /// Whether the node's own disk is too full for writes.
    pub disk_full: bool,
    /// The highest feature level that the node supports.
    pub feature_level: u32,
    /// The feature level that the cluster uses, at least 1; `None` without a membership.
    pub feature_level_in_use: Option<u32>,
    /// The `max_election_timeout` in nanoseconds.
    pub election_timeout: u64,
    /// The node that answers at each dialled address whose connection is up.
    pub reached: BTreeMap<String, NodeId>,
    /// Why the node at a dialled address was rejected.
    pub rejections: BTreeMap<String, String>,
    /// The node's [quota](crate::Settings::quota_bytes).
    pub quota_bytes: Option<u64>,
    /// The feed holds, in order of name.
    pub feed_holds: Vec<HeldLog>,
    /// The instance that has [superseded](crate::Event::Superseded) this node's.
    pub superseded_by: Option<InstanceId>,
    /// The connected voters that lack an entry older than ten times `max_election_timeout`, and at
    /// least 3 s, although they have had that time and free space to store it. Leader only.
    pub lagging: BTreeSet<NodeId>,
    /// Nanoseconds for which this leader has committed none of its waiting entries, once that
    /// exceeds the same limit.
    pub commit_stalled: Option<u64>,
    /// The learner that each of these learners is to replace.
    pub learner_successors: BTreeMap<NodeId, NodeId>,
    /// Why the state machine cannot read the initial state or a snapshot that this node needs.
    pub unreadable_state: Option<String>,
}

/// A node's Raft role, named as in the 2014 API.
#[doc(alias = "role")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum State {
    /// Not a member of a cluster yet.
    #[default]
    Idle,
    /// Follows a leader, or waits for one.
    Follower,
    /// Campaigns for leadership.
    Candidate,
    /// Accepts commands and replicates the log.
    Leader,
}

impl State {
    /// The lower-case name of the role.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<StateName> for State {
    fn from(name: StateName) -> Self {
        match name {
            StateName::Follower => Self::Follower,
            StateName::Candidate => Self::Candidate,
            StateName::Leader => Self::Leader,
        }
    }
}

/// Why a node refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    /// The volume of this node, or of a voter that a quorum needs, has no space.
    NoSpace,
    /// This node has no file descriptor left.
    NoDescriptors,
    /// This node's files were deleted, moved or replaced.
    FilesGone,
    /// This node's store refuses writes for now, as when another program has a file open.
    StoreBusy,
    /// A voter that a quorum needs has space, but cannot write.
    OtherMember,
}

impl RefusalCause {
    /// The name in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoSpace => "no-space",
            Self::NoDescriptors => "no-descriptors",
            Self::FilesGone => "files-gone",
            Self::StoreBusy => "store-busy",
            Self::OtherMember => "other-member",
        }
    }
}

/// The finding that the election timeouts are too short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortTimeouts {
    /// What shows it.
    pub evidence: TimeoutEvidence,
    /// The `min_election_timeout` in nanoseconds.
    pub current: u64,
    /// A value for it that is long enough.
    pub advised: u64,
}

/// Why the election timeouts are too short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutEvidence {
    /// The leader's round trip to a voter takes this long.
    RoundTrip {
        /// The round trip in nanoseconds.
        nanos: u64,
    },
    /// This many elections within so many nanoseconds have replaced a leader that was alive.
    Elections {
        /// The number of elections.
        count: usize,
        /// The period in nanoseconds.
        within: u64,
    },
}

/// The log that a node keeps for a feed hold.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldLog {
    /// The hold.
    pub hold: crate::sessions::FeedHold,
    /// The estimated disk space of the log after it, with its items unless `limit` is the bound.
    pub bytes: u64,
    /// The size at which the hold reaches its bound, or would fill the disk.
    pub limit: u64,
    /// Whether the node has every entry after the hold.
    pub is_complete: bool,
    /// Whether the node is copying the entries that it lacks from another member.
    pub is_copying: bool,
}

/// A recent contact with another instance of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conflict {
    /// The other instance.
    pub instance: InstanceId,
    /// Names both instances and the contested member.
    pub description: String,
    /// Whether this node refuses commands and reads, because clients may mean the other instance.
    pub fails_readiness: bool,
}

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferStatus {
    /// The other node: the receiver or the sender.
    pub node: NodeId,
    /// The last entry that the snapshot covers.
    pub position: Position,
    /// The bytes that the receiver is known to have stored.
    pub kept: u64,
    /// The total size in bytes.
    pub size: u64,
}

/// The status of another node, as seen by this one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// The address that is dialled, or that the peer advertises.
    pub address: String,
    /// The peer's name, known after its first handshake.
    pub name: Option<String>,
    /// The peer's node ID, known after its first handshake.
    pub node: Option<NodeId>,
    /// Whether the peer is connected and has completed the handshake.
    pub connected: bool,
    /// Whether the peer is a voter in this node's cluster.
    pub voter: bool,
    /// Nanoseconds since the last message from the peer; `None` if there was none.
    pub last_contact: Option<u64>,
    /// The peer's replication progress. Leader only.
    pub progress: Option<PeerProgress>,
}

/// A member's replication progress, as tracked by the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerProgress {
    /// The last index known to be durably replicated on the member (Raft's `matchIndex`).
    pub matched: Index,
    /// The replication lag.
    pub trails_by: TrailsBy,
}

/// How far a member's log is behind the leader's.
#[doc(alias = "replication lag")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrailsBy {
    /// The number of missing entries.
    pub entries: u64,
    /// An upper bound on their size; `None` if some predate the leader's startup.
    pub bytes: Option<u64>,
    /// Nanoseconds since the leader appended the oldest missing entry; zero if none is missing,
    /// `None` if it predates the leader's startup.
    pub nanos: Option<u64>,
}

/// A condition that keeps a node from bootstrapping, joining or fully taking part in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waiting {
    /// No peers are configured.
    Peers,
    /// The node is to rejoin a cluster, but its peer list leads only to itself.
    RejoinsAlone,
    /// This node's peer list is not [closed](crate::Input::CloseList) yet.
    OwnList,
    /// A peer is unreachable.
    Address {
        /// The peer's address.
        address: String,
    },
    /// A peer was rejected.
    Refused {
        /// The peer's address.
        address: String,
        /// Why the peer was rejected.
        reason: String,
    },
    /// A peer has not closed its peer list yet.
    PeerList {
        /// The peer's name.
        name: String,
    },
    /// A peer cannot reach some of its own peers.
    PeerWaits {
        /// The peer's name.
        name: String,
        /// The addresses that the peer cannot reach.
        addresses: Vec<String>,
    },
    /// A peer's peer list differs from this node's.
    OtherList {
        /// The peer's name.
        name: String,
        /// The peer's address.
        address: String,
        /// The names that only the peer lists.
        only_there: Vec<String>,
        /// The names that only this node lists.
        only_here: Vec<String>,
    },
    /// A peer has imported other data for the new cluster than this node, or only one of them has.
    #[non_exhaustive]
    OtherImport {
        /// The peer's name.
        name: String,
        /// The peer's address.
        address: String,
    },
    /// Corrupt log entries have yet to be repaired from peers.
    Entries {
        /// The first missing index.
        first: Index,
        /// The last missing index.
        last: Index,
        /// Whether every other voter reports that it also lost these entries.
        lost: bool,
    },
    /// All peer lists match, and the peer with the lowest name is to bootstrap the cluster.
    Founder {
        /// That peer's name.
        name: String,
    },
    /// This node is persisting the cluster's initial state, which it has created or received.
    #[doc(alias = "bootstrapping")]
    Founding,
    /// A peer belongs to an existing cluster that has not admitted this node yet.
    Admission {
        /// The peer's name.
        name: String,
        /// The peer's address.
        address: String,
        /// The cluster's instance ID.
        instance: InstanceId,
        /// The reason that the peer gave; empty if it gave none.
        reason: String,
    },
    /// This leader is delaying a learner's promotion while voters are unreachable.
    Voters {
        /// The learner's name.
        learner: String,
        /// The names of the unreachable voters.
        silent: Vec<String>,
    },
    /// The node can only catch up from a snapshot that its state machine cannot read. Meanwhile a
    /// member keeps serving its existing state.
    Snapshot {
        /// The problem and its remedy.
        reason: String,
    },
    /// The state machine has lost its data and the node stores no full snapshot, so it neither votes
    /// nor serves until a member has sent one.
    #[non_exhaustive]
    State {
        /// The entry that the snapshot must include.
        index: Index,
    },
    /// This node was removed from its cluster and stays out until it is told to rejoin.
    Removed,
    /// This node's data is beyond repair. It is kept until the cluster commits a replacement.
    Lost {
        /// A description of the loss.
        reason: String,
    },
    /// This node was reset and is rejoining its former cluster.
    Return {
        /// That cluster's instance ID.
        instance: InstanceId,
    },
    /// A peer is rejoining an existing cluster, which rules out bootstrapping a new one.
    PeerReturns {
        /// The peer's name.
        name: String,
        /// The peer's address.
        address: String,
        /// That cluster's instance ID.
        instance: InstanceId,
    },
    /// This node may not create a cluster, and has met no member of an existing one.
    BootstrapForbidden,
    /// This leader is delaying a replacement until the new member has applied the log.
    Apply {
        /// The new member's name.
        learner: String,
        /// The entry that it has stored, but not reported as applied.
        index: Index,
    },
}

// Operators read these texts in the node's status and log. Where the wait may not end by itself,
// most of them name the remedy.
impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peers => f.write_str(
                "no peers are configured: add peers, or bootstrap a single-node cluster",
            ),
            Self::RejoinsAlone => f.write_str(
                "the peer list leads only to this node, which was started with --rejoin: list a \
                 member of its cluster, or remove that option to create a new cluster",
            ),
            Self::BootstrapForbidden => f.write_str(
                "this node has no data and bootstrapping is forbidden, so it waits to be added to a \
                 running cluster, as by `skiff member add`. If it was a member, check that its \
                 volume is mounted. A new cluster needs `skiff init` first, on a new directory",
            ),
            Self::OtherImport { name, address } => write!(
                f,
                "`{name}` at {address} and this node do not start from the same data, so they create \
                 no cluster: start etcd again on all members, and stop them together once they have \
                 caught up; or restore one snapshot into a new directory on each"
            ),
            Self::OwnList => f.write_str("this node's peer list is not closed yet"),
            Self::Address { address } => write!(f, "no response from {address}"),
            Self::Refused { address, reason } => {
                write!(f, "the node at {address} was rejected: {reason}")
            }
            Self::PeerList { name } => write!(f, "the peer list of `{name}` is not closed yet"),
            Self::PeerWaits { name, addresses } => {
                write!(f, "`{name}` cannot reach {}", addresses.join(", "))
            }
            // "With" and "without" describe the peer's list, compared with this node's.
            Self::OtherList { name, address, only_there, only_here } => {
                write!(f, "`{name}` at {address} has a different peer list")?;
                if !only_there.is_empty() {
                    write!(f, ", with {}", only_there.join(", "))?;
                }
                if !only_here.is_empty() {
                    write!(f, ", without {}", only_here.join(", "))?;
                }
                f.write_str(": give both the same list, or stop it if it is for another cluster")
            }
            Self::Founder { name } => write!(f, "`{name}` is about to bootstrap the cluster"),
            Self::Entries { first, last, lost: false } => write!(
                f,
                "log entries {first} to {last} are corrupt, and no member has supplied them yet"
            ),
            // Here `lost` is true: every other voter lacks the entries too.
            Self::Entries { first, last, .. } => write!(
                f,
                "log entries {first} to {last} are corrupt, and every other voter has lost them \
                 too: restore the corrupt file on any voter from a copy, and restart that voter"
            ),
            Self::Founding => f.write_str("this node is joining the cluster"),
            Self::Admission { name, address, instance, reason } => {
                write!(
                    f,
                    "`{name}` at {address} belongs to instance {instance}, which has not admitted this node yet"
                )?;
                if reason.is_empty() {
                    return f.write_str(
                        ": it may need an invitation, as by `skiff member add`, or by `skiff \
                         member replace` if it has lost a member's data",
                    );
                }
                write!(f, ": {reason}")
            }
            // A further voter can enlarge the quorum, which a leader avoids while a voter is down.
            Self::Voters { learner, silent } => {
                let names = silent.join(", ");
                // The first unreachable voter serves as the example in the commands. This condition
                // is reported only if there is one.
                let one = silent.first().map_or("", String::as_str);
                write!(
                    f,
                    "`{learner}` stays a learner while a voter is unreachable ({names}): restart \
                     it, or run `skiff member remove {one}` or `skiff member replace {one} ADDRESS`"
                )
            }
            Self::Apply { learner, index } => write!(
                f,
                "`{learner}` replaces no member until it has applied the log up to entry {index}, \
                 and copied any held feed: if this lasts, see its status and its errors"
            ),
            // A state machine with its own files can run without full snapshots, so after the loss
            // of those files only another node has the state.
            Self::State { index } => write!(
                f,
                "the state machine's data is missing or outdated, and this node stores no full \
                 snapshot: waiting for a member to send one that includes entry {index}; this \
                 node cannot vote, so if the others have no leader, start the missing members, \
                 or run `skiff recover` on a member that has its data"
            ),
            Self::Snapshot { reason } => {
                write!(f, "this node needs a snapshot that it cannot read: {reason}")
            }
            Self::Removed => f.write_str(
                "this node was removed from its cluster; to join again, start it with --rejoin",
            ),
            // To quarantine files is to rename them instead of deleting them. The node needs a new
            // ID, because the old one may have cast votes and acknowledged entries that are now
            // lost.
            Self::Lost { reason } => write!(
                f,
                "this node's data is lost ({reason}); once a majority of the other voters agrees to \
                 replace it, it quarantines its files and rejoins as a new node. If no majority is \
                 left, keep the directory and see `skiff recover --help`"
            ),
            Self::Return { instance } => {
                write!(f, "this node was reset and is rejoining cluster instance {instance}")
            }
            Self::PeerReturns { name, address, instance } => write!(
                f,
                "`{name}` at {address} has lost its data of instance {instance}, so no new cluster \
                 is bootstrapped; start the members that still have their data"
            ),
        }
    }
}
