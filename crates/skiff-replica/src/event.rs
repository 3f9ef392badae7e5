//! Notifications for observers of a node.

use skiff_core::{Index, NodeId, Position, Term, TransferFailure, WriteId};
use skiff_storage::{Gap, InstanceId};
use skiff_transport::Cause;
use thiserror::Error;

use crate::{
    comparison::Comparison,
    error::{Leader, ReplicaError},
    status::{PeerStatus, State, Waiting},
};

/// A notification for logs, metrics and the application. Only
/// [`Superseded`](Self::Superseded) needs an action from the driver.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The node loaded its persistent state.
    #[doc(alias = "loaded")]
    Loaded,
    /// The node's role changed.
    #[doc(alias = "state")]
    State(State),
    /// The election timeout elapsed without contact from a leader.
    #[doc(alias = "election timeout")]
    ElectionTimeout,
    /// The known leader changed.
    LeaderChanged {
        /// The leader, if one is known.
        leader: Option<Leader>,
        /// The current term.
        term: Term,
    },
    /// A cluster was bootstrapped with this node as a member.
    #[doc(alias = "bootstrapped")]
    Formed {
        /// The new cluster's instance ID.
        instance: InstanceId,
        /// The name of the node that bootstrapped it.
        founder: Option<String>,
        /// The names of all members.
        members: Vec<String>,
    },
    /// This node's initial state was replaced by that of the node that bootstrapped the cluster.
    MachineReplaced {
        /// The cluster's instance ID.
        instance: InstanceId,
    },
    /// The conditions that the node is waiting for changed. Empty if none remain.
    Waiting(Vec<Waiting>),
    /// A peer connected and completed the handshake.
    PeerConnected(PeerStatus),
    /// The last connection to a peer closed.
    PeerDisconnected {
        /// The peer.
        peer: PeerStatus,
        /// Why the connection closed.
        reason: String,
    },
    /// A peer was rejected.
    PeerRefused {
        /// The address that was dialled, or that the peer advertises.
        address: String,
        /// Why the peer was rejected.
        reason: Refusal,
    },
    /// A new node asked to join this cluster and cannot be admitted yet.
    AdmissionWaits {
        /// The new node's name.
        name: String,
        /// Its node ID.
        node: NodeId,
        /// Its address.
        address: String,
        /// The obstacle and its remedy.
        reason: String,
    },
    /// A node became a member. May be repeated after a restart.
    #[doc(alias = "joined")]
    MemberJoined {
        /// The member's name.
        name: String,
        /// Its node ID.
        node: NodeId,
        /// Its address.
        address: String,
        /// Whether the member is already a voter.
        voter: bool,
    },
    /// A learner became a voter.
    #[doc(alias = "promoted")]
    MemberPromoted {
        /// The member's name.
        name: String,
        /// Its node ID.
        node: NodeId,
    },
    /// A member's address changed.
    MemberMoved {
        /// The member's name.
        name: String,
        /// Its node ID.
        node: NodeId,
        /// The new address.
        address: String,
    },
    /// A member was removed, possibly this node.
    #[doc(alias = "left")]
    MemberLeft {
        /// The member's name.
        name: String,
        /// Its node ID.
        node: NodeId,
    },
    /// This leader started a leadership transfer. Commands are queued until it ends.
    TransferStarted {
        /// The intended leader.
        to: Leader,
    },
    /// The leadership transfer succeeded.
    TransferDone {
        /// The new leader.
        to: Leader,
    },
    /// The leadership transfer failed. The current leader accepts commands again.
    TransferAborted {
        /// The intended leader.
        to: Leader,
        /// Why the transfer failed.
        why: TransferFailure,
    },
    /// The members' state machines have diverged. If a majority agrees, the other members stop.
    /// Otherwise the correct state is unknown and all members keep running.
    #[doc(alias = "diverged")]
    ReplicasDiffer(Comparison),
    /// A member lost entries that it had acknowledged.
    Reverted {
        /// The member.
        node: NodeId,
        /// The last index that the member had acknowledged.
        matched: Index,
        /// The member's current last index.
        last: Index,
    },
    /// A follower needs entries that this node has compacted.
    NeedsSnapshot {
        /// The follower.
        node: NodeId,
        /// The first entry it needs.
        next: Index,
    },
    /// This node started taking a full snapshot. A stub causes neither this event nor the next.
    SnapshotStarted {
        /// The last entry that the snapshot covers.
        position: Position,
    },
    /// The snapshot that this node was taking is durable.
    SnapshotTaken {
        /// The last entry that the snapshot covers.
        position: Position,
        /// The size of its content in bytes.
        size: u64,
    },
    /// This node started sending a snapshot to a member.
    SnapshotSending {
        /// The receiver.
        node: NodeId,
        /// The last entry that the snapshot covers.
        position: Position,
    },
    /// The receiver has durably stored the snapshot.
    SnapshotSent {
        /// The receiver.
        node: NodeId,
        /// The last entry that the snapshot covers.
        position: Position,
    },
    /// This node started receiving a snapshot.
    SnapshotReceiving {
        /// The sender.
        from: NodeId,
        /// The last entry that the snapshot covers.
        position: Position,
        /// The size of its content in bytes.
        size: u64,
    },
    /// A received snapshot is durable and the log now starts after it. The restore follows.
    SnapshotInstalled {
        /// The last entry that the snapshot covers.
        position: Position,
    },
    /// Taking, sending or receiving a snapshot was aborted. It will be retried.
    SnapshotAborted {
        /// The last entry that the snapshot would have covered.
        position: Position,
        /// Why it was aborted.
        reason: String,
    },
    /// Entries covered by a snapshot were removed from the log.
    LogCompacted {
        /// The last entry removed.
        base: Position,
    },
    /// A log write has been pending for longer than an election timeout.
    SlowDisk {
        /// The pending write.
        write: WriteId,
    },
    /// The state machine has made no progress for longer than an election timeout. Callers wait,
    /// but leadership is unaffected until it is [stalled](Self::MachineStalled). Emitted once per
    /// batch.
    SlowMachine {
        /// The last index applied.
        applied: Index,
        /// The last index passed to the state machine.
        given: Index,
    },
    /// Free disk space fell below the log's reserve, so this node rejects commands while it is the
    /// leader. Emitted once until [`RoomAgain`](Self::RoomAgain).
    Full {
        /// The free space and the remedy.
        reason: String,
    },
    /// A log write failed for lack of space and will be retried. Emitted once until `RoomAgain`.
    WriteRefused {
        /// The failed write.
        write: WriteId,
        /// The store's error message.
        reason: String,
    },
    /// Disk space is available again and writes succeed.
    #[doc(alias = "free space")]
    RoomAgain,
    /// Reading entries from the log failed and will be retried.
    LoadFailed {
        /// The first index requested.
        from: Index,
    },
    /// Corruption left a gap in the log. Until it is repaired from peers, this node does not vote,
    /// lead or acknowledge entries.
    #[doc(alias("gap", "corruption"))]
    Hole(Gap),
    /// Every other voter reports that it also lost the entries in the gap. The node keeps waiting.
    HoleStays(Gap),
    /// This node quarantined its lost or stale data, after the cluster committed its replacement.
    /// It continues under the same name with a new node ID.
    #[doc(alias = "rejoined")]
    BeganAnew {
        /// This node's name.
        name: String,
        /// The new node ID.
        node: NodeId,
    },
    /// The log is fully repaired.
    #[doc(alias = "repaired")]
    Mended,
    /// A repair write failed for lack of space and will be retried.
    MendRefused {
        /// The store's error message.
        reason: String,
    },
    /// The log was compacted past a feed hold, so this node cannot serve its consumer.
    #[non_exhaustive]
    FeedHoldExceeded {
        /// The hold's name.
        name: String,
        /// The hold's position.
        index: Index,
        /// The most log that the node keeps for a hold, in bytes.
        limit: u64,
    },
    /// A notice for the operator, for example about a torn tail or an outdated peer list.
    Remark(String),
    /// The command at this index was applied. Not emitted for Skiff's internal entries.
    #[doc(alias = "applied log")]
    AppliedLog(Index),
    /// A fatal error occurred and the node is stopping.
    #[doc(alias = "error")]
    Error(ReplicaError),
    /// The subscriber fell behind and missed this many events.
    Lagged(u64),
    /// Another instance of the cluster uses the name or address of a member of this one.
    #[non_exhaustive]
    InstanceConflict {
        /// The other instance.
        instance: InstanceId,
        /// Names both instances and the member.
        description: String,
    },
    /// The store's files were deleted or replaced. The node refuses writes; its state machine may
    /// contain the only copy of the data.
    #[non_exhaustive]
    Detached {
        /// The store's description.
        reason: String,
    },
    /// The state machine has made no progress for the stall timeout. If this node leads, it
    /// transfers leadership to a voter that has applied the entries in question. Emitted once until
    /// [`MachineResumed`](Self::MachineResumed). The node also logs a warning, and its status shows
    /// the stall in `stalled_ms` and the entries in `applying`.
    #[non_exhaustive]
    MachineStalled {
        /// The last index applied.
        applied: Index,
    },
    /// A [stalled](Self::MachineStalled) state machine has made progress.
    MachineResumed,
    /// A voter became a learner.
    #[non_exhaustive]
    MemberDemoted {
        /// The member's name.
        name: String,
        /// Its node ID.
        node: NodeId,
    },
    /// The state machine's [timer](crate::StateMachine::timer) cannot fire as requested.
    #[non_exhaustive]
    TimerFailed {
        /// The problem and its remedy.
        reason: String,
    },
    /// An instance that was recovered or restored from this one runs at a member's address. From
    /// now on the node serves only its status. The driver must
    /// [record](skiff_storage::LogStore::set_successor) this, and pass it to the next
    /// [start](crate::Settings::successor).
    #[non_exhaustive]
    Superseded {
        /// The other instance.
        instance: InstanceId,
    },
}

/// Why a peer was rejected.
#[doc(alias = "rejection")]
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer belongs to a cluster with a different name.
    #[error("the peer belongs to cluster `{theirs}`, but this node to `{ours}`")]
    OtherCluster {
        /// This node's cluster name.
        ours: String,
        /// The peer's cluster name.
        theirs: String,
    },
    /// The peer belongs to a different instance of the cluster.
    #[error(
        "`{name}` belongs to cluster instance {theirs}, but this node to {ours}: instances cannot be merged; to move a node, keep its data directory and start it on a new one"
    )]
    OtherInstance {
        /// The peer's name.
        name: String,
        /// This node's instance ID.
        ours: InstanceId,
        /// The peer's instance ID.
        theirs: InstanceId,
    },
    /// Another live node has the same name.
    #[error("a live node at {other} is already named `{name}`: give each node a unique name")]
    NameTaken {
        /// The duplicate name.
        name: String,
        /// The other node's address.
        other: String,
    },
    /// The peer and another live node run on copies of the same data directory.
    #[error(
        "the peer has the same data as the live node at {other}: stop the one that runs on a copy"
    )]
    CopiedData {
        /// The other node's address.
        other: String,
    },
    /// The peer's data directory is stale: its boot count went backwards.
    #[error(
        "the peer's data directory is stale (boot count {theirs}, previously {seen}): stop that node"
    )]
    OldData {
        /// The boot count that the peer reports.
        theirs: u64,
        /// The highest boot count seen from the peer.
        seen: u64,
    },
    /// The peer's data directory is stale: its term went backwards.
    #[error(
        "the peer's data directory is stale (term {theirs}, previously {seen}): stop that node"
    )]
    OldTerm {
        /// The term that the peer reports.
        theirs: Term,
        /// The highest term seen from the peer.
        seen: Term,
    },
    /// The peer's data directory is stale: its log lacks a committed entry that it once had.
    #[error(
        "the peer's data directory is stale (its log ends at {theirs}, but it had committed entry {seen}): stop that node"
    )]
    OldLog {
        /// The peer's last index.
        theirs: Index,
        /// The highest committed index that the peer is known to have had.
        seen: Index,
    },
    /// The peer runs a release of Skiff before 0.1.3, with which this one shares no cluster.
    #[error(
        "`{name}` runs a release of Skiff before 0.1.3 (feature level {theirs}), which this release \
         cannot work with: upgrade through 0.1.3, one node at a time, or stop all nodes and start \
         them with this release"
    )]
    OldRelease {
        /// The peer's name.
        name: String,
        /// The highest [feature level](crate::FEATURE_LEVEL) that the peer supports.
        theirs: u32,
    },
    /// The peer does not support this cluster's [feature level](crate::FEATURE_LEVEL).
    #[error(
        "the cluster uses feature level {used}, but `{name}` supports up to {theirs}: upgrade that node"
    )]
    TooOld {
        /// The peer's name.
        name: String,
        /// The highest level that the peer supports.
        theirs: u32,
        /// The level in use.
        used: u32,
    },
    /// This node does not support the feature level of the peer's cluster.
    #[error(
        "the cluster of `{name}` uses feature level {used}, but this node supports up to {ours}: upgrade this node"
    )]
    TooNew {
        /// The peer's name.
        name: String,
        /// The highest level that this node supports.
        ours: u32,
        /// The level in use.
        used: u32,
    },
    /// The peer was removed from the cluster.
    #[error("`{name}` was removed from its cluster")]
    Removed {
        /// The peer's name.
        name: String,
    },
    /// The peer violated the protocol, for example by sending a message before the handshake.
    #[error("the peer violated the protocol: {what}")]
    Protocol {
        /// The violation.
        what: &'static str,
    },
    /// The initial snapshot that the peer offered is unusable on this node.
    #[error("the peer's initial snapshot is unusable on this node: {reason}")]
    Genesis {
        /// The problem and its remedy.
        reason: String,
    },
    /// The address is invalid.
    #[error("{reason}")]
    Address {
        /// The transport's error message.
        reason: String,
    },
    /// A member's address leads to another node. It is resolved and dialled again.
    #[error(
        "`{name}`, which advertises {address}, answered instead of `{expected}`: {} or the route of this address is outdated",
        Cause::DnsLookup
    )]
    #[non_exhaustive]
    WrongNode {
        /// The member that has the address.
        expected: String,
        /// The name of the node that answered.
        name: String,
        /// That node's own address.
        address: String,
    },
    /// The peer is a host of groups, and this node is standalone.
    #[error(
        "the peer is a host of groups, but this node is standalone: check the address, or start this node with `Host::group`"
    )]
    Host,
    /// Two addresses of a new node's peer list lead to one node, so another node may be missing.
    #[error(
        "both this address and {other} lead to `{name}`: correct the DNS record or the route, or list each node only once"
    )]
    #[non_exhaustive]
    ListedTwice {
        /// The name of the node that answered.
        name: String,
        /// The other address in the peer list.
        other: String,
    },
}

skiff_core::debug_as_display!(Refusal);
