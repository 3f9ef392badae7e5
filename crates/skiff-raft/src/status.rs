//! A node's status, for operators and as JSON.

mod changes;
mod host;
mod roles;

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use skiff_replica::{
    self as replica, Comparison, Index, InstanceId, Leader, Term,
    transport::{ConnectionError, TlsStatus},
};

pub use self::{
    host::{GroupStatus, HostStatus},
    roles::{MemberRole, NodeStanding, Role},
};
use crate::{Condition, error::Exclusion};

/// A node's status, from [`Node::status`](crate::Node::status) and
/// [`Node::watch`](crate::Node::watch). The field names are also its JSON keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The node's name.
    pub id: String,
    /// Its node ID, as 32 hexadecimal digits. A node that rejoins gets a new one.
    pub node: String,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's instance, as 32 hexadecimal digits, once the node is a member.
    pub instance: Option<String>,
    /// The address at which other nodes reach it; empty if it does not listen.
    pub address: String,
    /// `fresh` (not yet a member), `member`, `removed`, `differs` (its state has diverged from the
    /// majority) or `lost` (it has lost data). [`standing()`](Self::standing()) is typed.
    #[doc(alias = "membership state")]
    pub standing: String,
    /// `idle`, `follower`, `candidate` or `leader`. [`role()`](Self::role) is typed.
    pub state: String,
    /// The current term.
    pub term: u64,
    /// The leader's name, if known.
    pub leader: Option<String>,
    /// The leader's address, if known.
    pub leader_address: Option<String>,
    /// Whether the node's vote counts: `false` on a learner.
    pub voter: bool,
    /// The index of the first log entry, or of the next one if the log is empty.
    pub first: u64,
    /// The index of the last log entry.
    pub last: u64,
    /// The index of the last entry that is durable on this node.
    pub durable: u64,
    /// The commit index.
    pub committed: u64,
    /// The index of the last entry applied to the state machine.
    #[doc(alias = "lastAppliedCommitIndex")]
    pub applied: u64,
    /// The last index in the newest snapshot; 0 if there is none. The cluster's initial state
    /// counts as a snapshot. So does a stub, which the count of snapshots taken omits.
    pub snapshot: u64,
    /// The last index at which this node's state matched the majority's; `None` if there has been
    /// no comparison since the node started.
    pub equal: Option<u64>,
    /// Milliseconds since that comparison.
    pub equal_ms: Option<u64>,
    /// The log's size on disk in bytes, if known.
    pub log_bytes: Option<u64>,
    /// The free space on the log's disk in bytes, if known.
    pub disk_free_bytes: Option<u64>,
    /// The part of that space that is preallocated for the log and unavailable to other files.
    pub disk_preallocated_bytes: Option<u64>,
    /// The size of the log's disk in bytes, if known.
    pub disk_total_bytes: Option<u64>,
    /// The number of voters.
    pub voters: usize,
    /// How many more of the connected voters can fail without losing quorum. A
    /// [lagging](PeerStatus::lagging) voter does not count, nor does one that cannot write. During a
    /// membership change, it is the lower value of both configurations. Known only to the leader.
    pub tolerates: Option<usize>,
    /// All members that this node knows of, including itself.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    /// The other nodes that this node knows of.
    pub peers: Vec<PeerStatus>,
    /// Descriptions of the conditions that the node waits for before it becomes a member.
    pub waiting_for: Vec<String>,
    /// The number of connections, handshakes and messages rejected since the node started.
    pub refused: u64,
    /// The number of pending requests.
    pub waiting_calls: usize,
    /// The bytes of requests that wait for a leader or for its response.
    pub waiting_bytes: usize,
    /// Whether the node has yet to replay the log that it started with. Local reads wait meanwhile.
    pub replaying: bool,
    /// The index that [`applied`](Self::applied) must reach to end the replay, if it is known.
    pub replay_end: Option<u64>,
    /// Why the node refuses writes while it leads: its disk is full or its files are gone.
    pub writes_refused: Option<String>,
    /// The kind of that reason: `no-space`, `no-descriptors`, `files-gone`, `store-busy`, or
    /// `other-member` if a quorum needs a voter that has space but cannot write. `None` if the node
    /// accepts writes, or is too old to report the kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_refused_cause: Option<String>,
    /// Why the node cannot read the state that it needs, for example because its state machine is
    /// too old. Internal; not a stable API.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable_state: Option<String>,
    /// Other instances of the cluster that recently used a member's name or address.
    pub conflicts: Vec<String>,
    /// Why the node should receive no traffic even if it has a leader: its files are gone, or it
    /// may belong to the wrong instance.
    pub unready: Option<String>,
    /// `listed`, `open` or `invitation`; see [`Admission`](crate::Admission).
    pub admission: String,
    /// Milliseconds for which the state machine has made no progress, once that exceeds the
    /// [stall timeout](crate::Builder::stall_timeout).
    pub stalled_ms: Option<u64>,
    /// The version of the `skiff` crate that the node runs; `None` if it is too old to report it.
    pub version: Option<String>,
    /// The highest feature level that the node supports, if it reports it.
    pub feature_level: Option<u32>,
    /// The feature level that the cluster uses. A release that supports only a lower level cannot
    /// run a member. `None` if the node has no membership, or is too old to report the level.
    pub feature_level_in_use: Option<u32>,
    /// Milliseconds since the node started, if it reports them.
    pub uptime_ms: Option<u64>,
    /// The node's `max_election_timeout` in milliseconds, if it reports it.
    pub election_timeout_ms: Option<u64>,
    /// The size in bytes of the files in the log's directory, without the space that is
    /// preallocated for the log. Measured once per second; `None` for a store without a directory.
    #[doc(alias = "data size")]
    pub data_bytes: Option<u64>,
    /// Whether the node's own disk is too full for writes. [`writes_refused`](Self::writes_refused)
    /// has the details.
    pub disk_full: bool,
    /// Whether the disk of the group's host has stopped completing writes. The group is then
    /// [unready](Self::unready).
    pub disk_hung: bool,
    /// The median, by duration, of the last three log writes; `None` after 15 seconds without one.
    #[doc(alias = "fsync latency")]
    pub recent_write: Option<LogWrite>,
    /// The oldest log write in flight.
    pub pending_write: Option<LogWrite>,
    /// Milliseconds since the state machine last made progress, while it has entries to apply.
    pub pending_apply_ms: Option<u64>,
    /// The indexes of the batch that the state machine is applying. `skiff-sqlite` narrows them to
    /// the current entry.
    pub applying: Option<RangeInclusive<u64>>,
    /// The latest comparison that found diverged members, until they rejoin or agree again.
    pub divergence: Option<Comparison>,
    /// The TLS configuration and the open connections; `None` without TLS.
    pub tls: Option<TlsStatus>,
    /// Why outgoing connections are down, and recent refusals of incoming ones.
    pub connection_errors: Vec<ConnectionError>,
    /// The node's [priority](crate::Builder::priority) as a leader.
    pub priority: u32,
    /// Whether the node leads only as a [last resort](crate::Builder::last_resort).
    pub last_resort: bool,
    /// Whether the application has reported that it [cannot serve](crate::Node::set_available).
    pub unavailable: bool,
    /// The milliseconds left of this leader's [lease](crate::Builder::lease_reads), if it holds one.
    pub lease_ms: Option<u64>,
    /// Why the node refuses some requests or soon will, most severe first. It includes those that
    /// the application [reports](crate::Node::report).
    pub conditions: Vec<Condition>,
    /// The instance that was recovered or restored from this node's and has replaced it, as 32
    /// hexadecimal digits. The node then serves only its status.
    pub superseded_by: Option<String>,
    /// The node's [quota](crate::Builder::quota_bytes).
    pub quota_bytes: Option<u64>,
    /// The state machine's [usage](crate::StateMachine::quota_usage), also without a quota.
    pub quota_used_bytes: u64,
    /// The [feed holds](crate::Node::hold_feed) that the node has applied, in order of name.
    pub feed_holds: Vec<FeedHoldStatus>,
    /// The resident memory of the node's process. Linux only.
    pub memory_bytes: Option<u64>,
    /// The leader's mean time to commit a batch in the last second, in microseconds.
    pub recent_commit_us: Option<u64>,
    /// The group's number, if the node runs on a [`Host`](crate::Host).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u64>,
    /// Whether the node has stopped its timers because its group is idle.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asleep: bool,
    /// Milliseconds for which this leader has committed none of its waiting entries, once that
    /// exceeds both ten times `max_election_timeout` and 3 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_stalled_ms: Option<u64>,
    /// Whether the `skiff` server runs the node, rather than a program that uses the library.
    /// `None` if the node is too old to report that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<bool>,
}

/// One write to the log, including its sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LogWrite {
    /// The milliseconds that it took, or has taken so far.
    pub ms: u64,
    /// The size of its entries in bytes.
    pub bytes: u64,
}

pub(crate) const MILLISECOND: u64 = 1_000_000;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its name.
    pub name: String,
    /// Its node ID, as 32 hexadecimal digits. A node that rejoins gets a new one.
    pub node: String,
    /// Its address; empty if it does not listen.
    pub address: String,
    /// `voter`, `learner`, `joining` (a learner whose promotion is pending) or `leaving` (a voter
    /// whose removal is in progress). [`role()`](Self::role()) is typed.
    pub role: String,
    /// The [state machine version](crate::StateMachine::VERSION) that it last reported.
    #[serde(default)]
    pub machine_version: u32,
    /// The name of the voter whose place this `joining` member is to take. The leader also reports
    /// the learner that a `learner` is to replace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

impl MemberStatus {
    /// Its role in the membership.
    #[must_use]
    pub fn role(&self) -> MemberRole {
        MemberRole::parse(&self.role).unwrap_or(MemberRole::Unknown)
    }
}

/// A node that this one knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PeerStatus {
    /// Its name, once it has completed a handshake.
    pub id: Option<String>,
    /// Its address.
    pub address: String,
    /// Whether it is connected and has completed the handshake.
    pub connected: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// The last index that it has durably replicated. Known only to the leader.
    pub matched: Option<u64>,
    /// Milliseconds since its last message; `None` if there has been none. In a sleeping group, and
    /// between the followers of a busy one, an open connection counts as contact.
    pub last_contact_ms: Option<u64>,
    /// Its replication lag in entries. Known only to the leader.
    #[doc(alias = "replication lag")]
    pub trails_by: Option<u64>,
    /// An upper bound on its lag in bytes; `None` if it lacks entries from before the leader's
    /// process started.
    #[doc(alias = "replication lag")]
    pub trails_by_bytes: Option<u64>,
    /// The age in milliseconds of the first entry that it lacks; 0 if it lacks none, and `None` if
    /// that entry is from before the leader's process started.
    #[doc(alias = "replication lag")]
    pub trails_by_ms: Option<u64>,
    /// The snapshot that is being sent to it or received from it.
    pub transfer: Option<SnapshotTransfer>,
    /// Whether this node's own connection to the member's address is up. A member can be
    /// [connected](Self::connected) without it, if it dialled this node. `None` for a non-member,
    /// and if this node does not report it.
    pub address_reachable: Option<bool>,
    /// Why this node rejected the node that it found at the address.
    pub rejection: Option<String>,
    /// Whether it is a connected voter with free space, but lacks an entry that is older than both
    /// ten times `max_election_timeout` and 3 s. Known only to the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lagging: bool,
}

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SnapshotTransfer {
    /// The snapshot's last index.
    pub index: u64,
    /// The bytes that the receiver has stored.
    pub kept: u64,
    /// The snapshot's size in bytes.
    pub size: u64,
}

/// The log that a node keeps for a [feed hold](crate::Node::hold_feed).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FeedHoldStatus {
    /// The hold's name.
    pub name: String,
    /// The last entry that its consumer no longer needs.
    pub index: u64,
    /// The estimated disk space of the log after that entry. It includes the emitted items, unless
    /// `limit_bytes` is the configured limit, which does not count them.
    pub bytes: u64,
    /// The size at which the hold reaches its [limit](crate::Builder::max_feed_hold_bytes) or fills
    /// the disk, whichever comes first. `u64::MAX` without a limit or a disk.
    pub limit_bytes: u64,
    /// Whether a feed can resume from the hold on this node.
    pub available: bool,
    /// Whether the node is copying the entries that it lacks from another member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copying: bool,
}

impl NodeStanding {
    const fn of(standing: replica::Standing) -> Self {
        match standing {
            replica::Standing::Fresh => Self::Fresh,
            replica::Standing::Member => Self::Member,
            replica::Standing::Removed => Self::Removed,
            replica::Standing::Differs => Self::Diverged,
            replica::Standing::Lost => Self::Lost,
        }
    }
}

impl FeedHoldStatus {
    fn of(held: replica::HeldLog) -> Self {
        let replica::HeldLog { hold, bytes, limit, is_complete, is_copying, .. } = held;
        Self {
            name: hold.name,
            index: hold.index.0,
            bytes,
            limit_bytes: limit,
            available: is_complete,
            copying: is_copying,
        }
    }
}

impl Status {
    /// Builds the status from that of the replica, the node's protocol logic.
    ///
    /// The fields that the replica cannot know, such as the uptime and the write times, keep their
    /// defaults. The driver, which does the node's I/O, fills them in.
    pub(crate) fn of(replica: &replica::Replica) -> Self {
        let from = replica.status();
        let core = from.core.as_ref();
        let index = |of: fn(&replica::core::Status) -> Index| core.map_or(0, |c| of(c).0);
        let transfers: Vec<_> = from.sending.into_iter().chain(from.receiving).collect();
        let mut members = core.map(members).unwrap_or_default();
        let mut peers: Vec<_> =
            from.peers.into_iter().map(|peer| peer_status(peer, &transfers)).collect();
        for member in &mut members {
            // `members` has formatted this ID as hexadecimal, so parsing it cannot fail.
            let node = replica::core::NodeId(u128::from_str_radix(&member.node, 16).unwrap_or(0));
            // A connected member's handshake is more recent than the version in the membership.
            member.machine_version = from.machine_versions.get(&node).copied().unwrap_or(0);
            if let Some((old, raft)) = from.learner_successors.get(&node).zip(replica.raft()) {
                member.replaces = raft.membership().nodes.get(old).map(|old| old.name.clone());
            }
            let is_member = |peer: &&mut PeerStatus| {
                peer.id.as_ref() == Some(&member.name) && peer.address == member.address
            };
            for peer in peers.iter_mut().filter(is_member) {
                // The address counts as reachable only if this very member answers there. While a
                // new node replaces a member, both can have the same name and address. `max` then
                // keeps `true` if either answers.
                let is_reached = from.reached.get(&peer.address) == Some(&node);
                peer.address_reachable = peer.address_reachable.max(Some(is_reached));
                peer.lagging |= peer.connected && from.lagging.contains(&node);
            }
        }
        for peer in &mut peers {
            peer.rejection = from.rejections.get(&peer.address).cloned();
        }
        // A conflict is a contact with another *instance* of the cluster: one of the same name that
        // was bootstrapped, restored or recovered separately. A conflict makes the node unready
        // only if clients may mean the other instance.
        let conflict = from.conflicts.iter().find(|conflict| conflict.fails_readiness);
        Self {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            feature_level: Some(from.feature_level),
            feature_level_in_use: from.feature_level_in_use,
            election_timeout_ms: Some(from.election_timeout / MILLISECOND),
            disk_full: from.disk_full,
            disk_hung: from.disk_hung,
            quota_bytes: from.quota_bytes,
            feed_holds: from.feed_holds.into_iter().map(FeedHoldStatus::of).collect(),
            priority: from.priority,
            last_resort: from.last_resort,
            unavailable: from.unavailable,
            lease_ms: from.lease.map(|nanos| nanos / MILLISECOND),
            replaying: from.replaying,
            replay_end: from.replay_end.map(|index| index.0),
            stalled_ms: from.stalled.map(|nanos| nanos / MILLISECOND),
            commit_stalled_ms: from.commit_stalled.map(|nanos| nanos / MILLISECOND),
            unreadable_state: from.unreadable_state,
            writes_refused: from.writes_refused,
            writes_refused_cause: from.refusal_cause.map(|cause| cause.as_str().to_owned()),
            // The first reason that applies. `detached` means that the store's files were deleted,
            // moved, replaced or truncated while the node ran.
            unready: from
                .detached
                .or_else(|| conflict.map(|one| one.description.clone()))
                .or_else(|| from.disk_hung.then(|| DISK_HUNG.to_owned())),
            conflicts: from.conflicts.into_iter().map(|one| one.description).collect(),
            superseded_by: from.superseded_by.map(|instance| format!("{:032x}", instance.0)),
            admission: from.admission.as_str().to_owned(),
            node: format!("{:032x}", from.node.0),
            instance: from.instance.map(|instance| format!("{:032x}", instance.0)),
            standing: NodeStanding::of(from.standing).to_string(),
            state: from.state.as_str().to_owned(),
            term: from.term.0,
            leader_address: from.leader.as_ref().map(|leader| leader.address.clone()),
            leader: from.leader.map(|leader| leader.name),
            voter: from.voter,
            first: from.first.0,
            last: index(|core| core.last.index),
            durable: index(|core| core.durable),
            committed: index(|core| core.committed),
            applied: index(|core| core.applied),
            snapshot: from.snapshot.0,
            equal: from.equal.map(|(index, _)| index.0),
            equal_ms: from.equal.map(|(_, nanos)| nanos / MILLISECOND),
            log_bytes: from.room.as_ref().map(|room| room.log),
            disk_free_bytes: from.room.as_ref().map(|room| room.free),
            disk_preallocated_bytes: from.room.as_ref().map(|room| room.own),
            disk_total_bytes: from.room.as_ref().map(|room| room.total),
            voters: core.map_or(0, |core| core.membership.voters.len()),
            tolerates: from.tolerates,
            members,
            peers,
            waiting_for: from.waiting_for.iter().map(ToString::to_string).collect(),
            refused: from.refused,
            waiting_calls: from.waiting_calls,
            waiting_bytes: from.waiting_bytes,
            id: from.name,
            cluster: from.cluster,
            address: from.address,
            ..Self::default()
        }
    }

    pub(crate) fn instance_id(&self) -> InstanceId {
        let digits = self.instance.as_deref().unwrap_or_default();
        InstanceId(u128::from_str_radix(digits, 16).unwrap_or(0))
    }

    /// The [node ID](Self#structfield.node) as its type.
    #[must_use]
    pub fn node_id(&self) -> replica::core::NodeId {
        replica::core::NodeId(u128::from_str_radix(&self.node, 16).unwrap_or(0))
    }

    /// The cluster's instance, once the node is a member. A [`Cursor`](crate::Cursor) names it too.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceId> {
        self.instance.is_some().then(|| self.instance_id())
    }

    /// The leader's name and address, if known.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        let name = self.leader.clone()?;
        Some(Leader { name, address: self.leader_address.clone().unwrap_or_default() })
    }

    /// The current term, as the type that a [`Leadership`](crate::Leadership) has.
    #[must_use]
    pub const fn term(&self) -> Term {
        Term(self.term)
    }

    /// The commit index, as the type that reads and feeds take.
    #[must_use]
    pub const fn committed(&self) -> Index {
        Index(self.committed)
    }

    /// The applied index, as the type that reads and feeds take.
    #[must_use]
    pub const fn applied(&self) -> Index {
        Index(self.applied)
    }

    /// The node's role: its [`state`](Self::state), with learners distinguished from followers.
    #[must_use]
    pub fn role(&self) -> Role {
        match Role::parse(&self.state) {
            Some(Role::Follower) if !self.voter => Role::Learner,
            role => role.unwrap_or(Role::Idle),
        }
    }

    /// The node's relation to its cluster.
    #[must_use]
    pub fn standing(&self) -> NodeStanding {
        NodeStanding::parse(&self.standing).unwrap_or(NodeStanding::Unknown)
    }

    /// Whether the node is a member of a cluster, knows a leader and is not
    /// [unready](Self::unready).
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.standing() == NodeStanding::Member && self.leader.is_some() && self.unready.is_none()
    }

    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        if self.standing() == NodeStanding::Removed {
            return Some(Exclusion::Removed);
        }
        self.superseded_by.as_ref().map(|_| Exclusion::Superseded)
    }
}

const DISK_HUNG: &str = "the host's disk does not complete writes";

fn members(core: &replica::core::Status) -> Vec<MemberStatus> {
    let all = &core.membership;
    let role = |id| match id {
        id if all.wishes.contains_key(&id) => MemberRole::Joining,
        // A quorum needs a demoted voter until the change is complete.
        id if all.learners.contains(&id) && all.outgoing.contains(&id) => MemberRole::Voter,
        id if all.learners.contains(&id) => MemberRole::Learner,
        id if all.voters.contains(&id) => MemberRole::Voter,
        _ => MemberRole::Leaving,
    };
    let member = |id: replica::core::NodeId| {
        let node = all.nodes.get(&id).cloned().unwrap_or_default();
        let replaced = all.wishes.get(&id).copied().flatten().and_then(|old| all.nodes.get(&old));
        MemberStatus {
            replaces: replaced.map(|old| old.name.clone()),
            machine_version: node.machine_version(),
            name: node.name,
            node: format!("{:032x}", id.0),
            address: node.address,
            role: role(id).to_string(),
        }
    };
    let mut members: Vec<MemberStatus> = all.members().map(member).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

fn peer_status(from: replica::PeerStatus, transfers: &[replica::TransferStatus]) -> PeerStatus {
    let trails_by = from.progress.map(|progress| progress.trails_by);
    let transfer = transfers.iter().find(|transfer| Some(transfer.node) == from.node);
    PeerStatus {
        id: from.name,
        address: from.address,
        connected: from.connected,
        voter: from.voter,
        matched: from.progress.map(|progress| progress.matched.0),
        last_contact_ms: from.last_contact.map(|nanos| nanos / MILLISECOND),
        trails_by: trails_by.map(|trails| trails.entries),
        trails_by_bytes: trails_by.and_then(|trails| trails.bytes),
        trails_by_ms: trails_by.and_then(|trails| trails.nanos).map(|nanos| nanos / MILLISECOND),
        transfer: transfer.map(|transfer| SnapshotTransfer {
            index: transfer.position.index.0,
            kept: transfer.kept,
            size: transfer.size,
        }),
        ..PeerStatus::default()
    }
}
