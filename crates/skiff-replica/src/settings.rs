//! A replica's configuration.
//!
//! An *instance* is one lifetime of a cluster: each bootstrap, restore or recovery creates a new
//! instance ID. A *digest* is a hash of the state, which members compare to detect divergence. A
//! *feed hold* keeps log entries for a consumer of the change feed.

use std::num::NonZeroU64;

use bytes::Bytes;
use skiff_core::{Config, NodeId, Position, Secret};
use skiff_storage::Successor;

use crate::{
    level::{FEATURE_LEVEL, MIN_PEER_LEVEL},
    machine::{Encoded, Snapshots, StateMachine},
    policy::Admission,
    types::{GENESIS_BYTES, catch},
};

/// Checks that bytes are a valid command for the state machine, before they enter the log. Names a
/// field whose value decoding would drop, if there is one.
pub type CommandCheck = fn(&Bytes) -> Result<Option<String>, String>;

/// The settings of one replica.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The Raft core's configuration. Its `id` is replaced by the store's node ID.
    pub core: Config,
    /// The advertised address; empty if the node does not listen.
    pub address: String,
    /// Whether the node has neither a transport nor a directory. Given no peers, such a node
    /// bootstraps a single-node cluster automatically.
    pub lone: bool,
    /// Whether the node joins as a permanent learner.
    pub learner: bool,
    /// Whether the node's name was configured explicitly.
    pub named: bool,
    /// Whether peers are configured.
    pub has_peers: bool,
    /// Whether a follower forwards commands to the leader.
    pub forward: bool,
    /// Whether a non-empty state machine may supply the initial state of a new cluster.
    pub adopt_state: bool,
    /// A random number that distinguishes this process from others on the same data.
    pub nonce: u64,
    /// A random number for the instance ID, used if this node bootstraps a cluster.
    pub instance_seed: u128,
    /// Becomes the cluster's secret, if the cluster has none when this node leads.
    pub secret: Secret,
    /// The node's own feature level: [`FEATURE_LEVEL`], unless a test stands in for another release.
    pub feature_level: u32,
    /// The lowest feature level of a peer: [`MIN_PEER_LEVEL`], except in such a test.
    pub min_peer_level: u32,
    /// A random node ID, used if the node must rejoin after losing its data.
    pub fresh_node: NodeId,
    /// The state machine's snapshot format.
    pub machine: MachineFormat,
    /// Checks every command before it is forwarded or appended.
    pub check: CommandCheck,
    /// Whether `check` can report a dropped field.
    pub skips_fields: bool,
    /// Describes a command. It decodes the command, so the common path avoids it.
    pub classify: fn(&Bytes) -> CommandClass,
    /// Whether a command has an extended encoding, which raises the feature level in use to 3.
    pub is_extended: fn(&Bytes) -> bool,
    /// The largest initial state, in bytes, sent in one message. A larger one is sent in chunks, and
    /// stored by a [`Job::TakeSnapshot`](crate::Job::TakeSnapshot), so the driver may truncate a
    /// capture beyond this size.
    pub genesis_bytes: usize,
    /// The byte limit for commands that are waiting for a leader or for its response.
    pub waiting_bytes: usize,
    /// The byte limit for in-flight requests from other nodes and clients.
    pub remote_bytes: usize,
    /// The disk space, in bytes, reserved for the log in addition to two segments, capped at 5% of
    /// the capacity. With less free space, commands are rejected.
    pub reserve_bytes: u64,
    /// The maximum number of times that a request is forwarded.
    pub hops_max: u32,
    /// The maximum number of sessions. The leader's value applies to all nodes.
    pub sessions_max: u64,
    /// The byte limit for cached session responses. The leader's value applies to all nodes.
    pub sessions_bytes: u64,
    /// How long the key of a command is remembered, in nanoseconds. The leader's value applies.
    pub key_lifetime: u64,
    /// When snapshots are taken and how they are sent.
    pub snapshots: SnapshotSettings,
    /// When a persistent state machine is checkpointed.
    pub marks: MarkSettings,
    /// The most entries between comparisons of the members' digests, which time also makes due.
    /// `None`: only on request.
    pub compare_every: Option<u64>,
    /// Overrides the admission policy that the cluster was created with.
    pub admission: Option<Admission>,
    /// The node never creates a cluster, alone or with its peers.
    pub forbid_bootstrap: bool,
    /// The node may have been emptied to rejoin its cluster, so its list creates no cluster of one.
    pub rejoins: bool,
    /// An empty node does not ask to replace the member that has its name or address.
    pub forbid_replacement: bool,
    /// The most log, in bytes, retained for a slow member. `None`: 128 MiB or twice the newest
    /// snapshot, whichever is more.
    pub retained_log_bytes: Option<u64>,
    /// The most log, in bytes, retained for [feed holds](crate::Notice::FeedHolds).
    pub feed_hold_bytes: u64,
    /// The node compacts its log after storing a [stub](skiff_storage::SnapshotMeta::is_stub), and
    /// stores a full snapshot only while one is needed. The state machine must be durable.
    pub snapshots_on_demand: bool,
    /// The driver guarantees that the commands of local calls decode, so the replica checks only
    /// those that arrive over a connection.
    pub local_commands_checked: bool,
    /// Nanoseconds without progress after which the state machine is
    /// [stalled](crate::Event::MachineStalled). `None`: never.
    pub stall_timeout: Option<u64>,
    /// See [`Raft::set_commit_interval`](skiff_core::Raft::set_commit_interval).
    pub commit_interval: u64,
    /// Enables leases; see [`Raft::enable_leases`](skiff_core::Raft::enable_leases).
    pub lease_drift_ppm: Option<u32>,
    /// A leader transfers leadership to a fit voter whose priority is higher than its own.
    pub priority: u32,
    /// The node is the last choice as a successor, and transfers leadership as soon as it can.
    pub last_resort: bool,
    /// The node confirms once per `max_election_timeout` that its state is current, so that
    /// bounded-staleness reads work for a while without a quorum. A priority implies it.
    pub track_staleness: bool,
    /// As the leader, the node refuses commands that do not [free space](StateMachine::frees_space)
    /// while its [usage](crate::Notice::QuotaUsage) plus unapplied entries reach this size.
    pub quota_bytes: Option<u64>,
    /// The store's [successor](skiff_storage::LogStore::successor). Unless it is overridden, the
    /// node starts as [superseded](crate::Event::Superseded).
    pub successor: Option<Successor>,
    /// The store's [record](skiff_storage::LogStore::stopped_at) of a graceful stop just before this
    /// start. The node applies its log up to there without a leader, and then serves local reads.
    pub stopped_at: Option<Position>,
    /// An idle group stops its timers, and a busy one omits the messages that its entries make
    /// redundant. All members must set this, and the transport must report a silent connection as
    /// down. It turns `track_staleness` off, whose reads would be work.
    pub sleep: bool,
    /// The group's number on its host. It has no effect on the protocol.
    pub group: Option<u64>,
    /// The bits of a state machine version that are flags, which a higher version does not imply.
    /// A command waits until every member has the flags of its required version.
    pub version_flags: u32,
    /// Recognises the commands that must be committed in time under any load. The leader never
    /// refuses them for its backlog. If one times out there, a remote caller still learns whether
    /// it is committed.
    pub is_urgent: Option<fn(&[u8]) -> bool>,
    /// See [`StateMachine::READS_ENVIRONMENT`].
    pub writes_environment: bool,
    /// Whether the state machine has [`StateMachine::IS_REJECTION`].
    pub compares_rejections: bool,
    /// The nanoseconds for which new nodes must agree before they create a cluster, and after which a
    /// member without a leader first campaigns, if that is less than the election timeout.
    pub startup_delay: Option<u64>,
    /// A hash of the state machine's initial state, if that was imported. The node then creates a
    /// cluster only with peers that have the same hash.
    pub imported_state: Option<NonZeroU64>,
}

/// When a persistent state machine is checkpointed.
#[doc(alias = "checkpoint")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkSettings {
    /// Whether the state machine is persistent ([`Snapshots::KEEPS_MARKS`]).
    pub kept: bool,
    /// Checkpoint after this many entries.
    pub entries: u64,
    /// Checkpoint after this many bytes of entries.
    pub bytes: u64,
    /// Checkpoint after this many nanoseconds without a new entry.
    pub idle: u64,
}

impl MarkSettings {
    /// The defaults for state machine `M`.
    #[must_use]
    pub const fn of<M: Snapshots>() -> Self {
        Self { kept: M::KEEPS_MARKS, entries: 65_536, bytes: 16 << 20, idle: 1_000_000_000 }
    }
}

/// When snapshots are taken and how they are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSettings {
    /// Take a snapshot after this many entries; `None` disables this trigger.
    pub entries: Option<u64>,
    /// Take a snapshot after this many bytes of entries, or the size of the latest snapshot if that
    /// is larger; `None` disables this trigger.
    pub bytes: Option<u64>,
    /// The chunk size in bytes.
    pub piece_bytes: usize,
    /// The maximum unacknowledged bytes in flight to one member.
    pub window_bytes: u64,
    /// The maximum bytes per second sent to one member; `None`: unlimited.
    pub rate: Option<u64>,
}

impl Default for SnapshotSettings {
    fn default() -> Self {
        Self {
            entries: Some(1_000_000),
            bytes: Some(64 << 20),
            piece_bytes: 256 << 10,
            window_bytes: 4 << 20,
            rate: None,
        }
    }
}

impl SnapshotSettings {
    /// Whether a snapshot is due, given the log's growth since the latest one, of size `newest`.
    /// Large snapshots are taken less often, so that the byte trigger never writes more to
    /// snapshots than to the log (dissertation, 5.1.2).
    pub(crate) fn is_due(&self, entries: u64, bytes: u64, newest: u64) -> bool {
        self.entries.is_some_and(|limit| entries >= limit)
            || self.bytes.is_some_and(|limit| bytes >= limit.max(newest) && entries > 0)
    }
}

impl Settings {
    /// The defaults for state machine `M`. Draw a new `nonce`, `instance_seed` and `secret` for
    /// each start. The first two are public, so the secret must not follow from them.
    #[must_use]
    pub fn new<M: Snapshots>(
        core: Config,
        nonce: u64,
        instance_seed: u128,
        secret: Secret,
    ) -> Self {
        Self {
            core,
            address: String::new(),
            lone: false,
            learner: false,
            named: false,
            has_peers: false,
            forward: false,
            adopt_state: false,
            nonce,
            instance_seed,
            secret,
            feature_level: FEATURE_LEVEL,
            min_peer_level: MIN_PEER_LEVEL,
            fresh_node: NodeId(instance_seed.rotate_left(64)),
            machine: MachineFormat::of::<M>(),
            check: check::<M::Command>,
            skips_fields: M::Command::SKIPS_FIELDS,
            classify: classify::<M>,
            is_extended: M::Command::is_extended,
            genesis_bytes: GENESIS_BYTES,
            waiting_bytes: 64 << 20,
            remote_bytes: 64 << 20,
            reserve_bytes: 64 << 20,
            hops_max: 3,
            sessions_max: 1 << 20,
            sessions_bytes: 64 << 20,
            key_lifetime: 3_600_000_000_000,
            snapshots: SnapshotSettings::default(),
            marks: MarkSettings::of::<M>(),
            compare_every: Some(1 << 20),
            admission: None,
            forbid_bootstrap: false,
            rejoins: false,
            forbid_replacement: false,
            retained_log_bytes: None,
            feed_hold_bytes: u64::MAX,
            snapshots_on_demand: false,
            local_commands_checked: false,
            stall_timeout: None,
            commit_interval: 0,
            lease_drift_ppm: None,
            priority: 0,
            last_resort: false,
            track_staleness: false,
            quota_bytes: None,
            successor: None,
            stopped_at: None,
            sleep: false,
            group: None,
            version_flags: 0,
            is_urgent: None,
            writes_environment: M::READS_ENVIRONMENT,
            compares_rejections: M::IS_REJECTION.is_some(),
            startup_delay: None,
            imported_state: None,
        }
    }

    pub(crate) const fn tracks_staleness(&self) -> bool {
        (self.track_staleness || self.priority > 0) && !self.sleep
    }

    pub(crate) fn is_urgent(&self, command: &[u8]) -> bool {
        self.is_urgent.is_some_and(|is_urgent| is_urgent(command))
    }

    pub(crate) fn class_of(&self, command: &Bytes) -> CommandClass {
        (self.classify)(command)
    }
}

/// Validates a command. The bytes are untrusted, so a panic in the decoder only rejects them.
fn check<C: Encoded>(bytes: &Bytes) -> Result<Option<String>, String> {
    catch(|| Ok(C::check_fields(bytes)?)).map_err(|error| error.reason)
}

/// The state machine's description of a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandClass {
    /// See [`StateMachine::required_version`].
    pub required_version: u32,
    /// See [`StateMachine::frees_space`].
    pub frees_space: bool,
}

fn classify<M: StateMachine>(bytes: &Bytes) -> CommandClass {
    let class = catch(|| {
        let command = M::Command::decode(bytes)?;
        let required_version = M::required_version(&command);
        Ok(CommandClass { required_version, frees_space: M::frees_space(&command) })
    });
    class.unwrap_or(CommandClass { required_version: M::VERSION, frees_space: false })
}

/// The format of a state machine's data in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineFormat {
    /// The version of the data.
    pub version: u32,
    /// The encoding.
    pub codec: String,
}

impl MachineFormat {
    /// The format that `M` writes.
    #[must_use]
    pub fn of<M: Snapshots>() -> Self {
        Self { version: M::VERSION, codec: M::CODEC.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapshot_is_taken_less_often() {
        let policy =
            SnapshotSettings { entries: Some(100), bytes: Some(1_000), ..Default::default() };
        assert!(!policy.is_due(99, 999, 0));
        assert!(policy.is_due(100, 0, 1 << 40), "the time that a start takes is bounded");
        assert!(policy.is_due(1, 1_000, 1_000));
        assert!(!policy.is_due(1, 1_999, 2_000));
        assert!(policy.is_due(1, 2_000, 2_000));
        assert!(!policy.is_due(0, 1_000, 0), "nothing was applied since");
        let never = SnapshotSettings { entries: None, bytes: None, ..policy };
        assert!(!never.is_due(u64::MAX, u64::MAX, 0));
    }
}
