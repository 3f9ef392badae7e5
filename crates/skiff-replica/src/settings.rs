//! A replica's configuration and the persistent state that it starts from.
//!
//! An *instance* is one lifetime of a cluster: each bootstrap, restore or recovery creates a new
//! instance ID. The *genesis* is a bootstrapped instance's initial snapshot, at index 1. It has the
//! first state and the first members, the *founders*. A node is *lost* if its data is stale or
//! beyond repair, so that it must rejoin under a new node ID.
//!
//! A *digest* is a hash of the state, which members compare to detect divergence. A *feed hold*
//! keeps log entries for a consumer of the change feed. *Log time* is the clock that leaders record
//! in entries.

use bytes::Bytes;
use skiff_core::{Config, Index, Membership, NodeId};
use skiff_storage::{
    Identity, OnLostData, Recovered, Remark, SnapshotInfo, SnapshotMeta, SnapshotStore, Standing,
    StoreError,
};

use crate::{
    error::StartError,
    level::{FEATURE_LEVEL, MIN_PEER_LEVEL},
    machine::{Encoded, Opened, Snapshots},
    types::{GENESIS_BYTES, catch},
};

/// Checks that bytes are a valid command for the state machine, before they enter the log.
pub type CommandCheck = fn(&Bytes) -> Result<(), String>;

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
    /// The largest initial state, in bytes, sent in one message. A larger one is sent in chunks.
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
    /// When snapshots are taken and how they are sent.
    pub snapshots: SnapshotSettings,
    /// When a persistent state machine is checkpointed.
    pub marks: MarkSettings,
    /// The most entries between comparisons of the members' digests, which time also makes due.
    /// `None`: only on request.
    pub compare_every: Option<u64>,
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
    /// The defaults for state machine `M`. Draw a new `nonce` and `instance_seed` for each start.
    #[must_use]
    pub fn new<M: Snapshots>(core: Config, nonce: u64, instance_seed: u128) -> Self {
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
            feature_level: FEATURE_LEVEL,
            min_peer_level: MIN_PEER_LEVEL,
            fresh_node: NodeId(instance_seed.rotate_left(64)),
            machine: MachineFormat::of::<M>(),
            check: check::<M::Command>,
            genesis_bytes: GENESIS_BYTES,
            waiting_bytes: 64 << 20,
            remote_bytes: 64 << 20,
            reserve_bytes: 64 << 20,
            hops_max: 3,
            sessions_max: 65_536,
            sessions_bytes: 64 << 20,
            snapshots: SnapshotSettings::default(),
            marks: MarkSettings::of::<M>(),
            compare_every: Some(1 << 20),
        }
    }
}

/// Validates a command. The bytes are untrusted, so a panic in the decoder only rejects them.
fn check<C: Encoded>(bytes: &Bytes) -> Result<(), String> {
    catch(|| Ok(C::check(bytes)?)).map_err(|error| error.reason)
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

/// The contents of the store and the state machine at startup.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The node and cluster that own the data.
    pub identity: Identity,
    /// The recovered log.
    pub log: Recovered,
    /// The latest intact snapshot.
    pub snapshot: Option<SnapshotInfo>,
    /// The cluster's initial snapshot and its content, if available.
    pub genesis: Option<(SnapshotMeta, Bytes)>,
    /// The cluster's initial membership, if known.
    pub founders: Option<Membership>,
    /// Notices about unusable snapshots.
    pub remarks: Vec<String>,
    /// The state machine's contents on opening.
    pub machine: Opened,
}

impl Start {
    /// Loads the latest intact snapshot and the cluster's initial snapshot. May block.
    ///
    /// # Errors
    ///
    /// If the store fails. A corrupt snapshot is skipped, and never modified or deleted.
    pub fn of(
        identity: Identity,
        log: Recovered,
        snapshots: &dyn SnapshotStore,
        machine: Opened,
    ) -> Result<Self, StoreError> {
        // A corrupt snapshot is skipped, because an older one may still cover the start of the log;
        // `base_snapshot` checks that later. A lost node skips a snapshot after any error: it will
        // not load the state, and uses a snapshot only to find its former cluster.
        let is_lost = identity.standing == Standing::Lost;
        let is_tolerated =
            |error: &StoreError| is_lost || matches!(error, StoreError::Corrupt { .. });
        let mut start = Self { identity, log, machine, ..Self::default() };
        // The positions are in ascending order, so the loop tries the newest snapshot first.
        let positions = snapshots.positions()?;
        for position in positions.iter().rev() {
            let examined = snapshots.open(*position).and_then(|source| {
                source.verify()?;
                Ok(source.info().clone())
            });
            let instance = start.identity.instance;
            match examined {
                // Left over from an earlier attempt to join another instance. A node that has no
                // instance yet accepts any snapshot.
                Ok(info) if instance.is_some_and(|ours| ours != info.meta.instance) => {}
                Ok(info) => {
                    start.snapshot = Some(info);
                    break;
                }
                Err(error) if is_tolerated(&error) => start.remarks.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        // The genesis is read even if a newer snapshot exists, because a member sends it to joining
        // nodes. The node can run without it: they then receive the newest snapshot in chunks.
        if let Some(first) = positions.first().filter(|position| position.index == Index(1)) {
            let source = snapshots.open(*first);
            let read = source.and_then(|source| {
                let meta = &source.info().meta;
                if start.identity.instance.is_some_and(|ours| ours != meta.instance) {
                    return Ok(None);
                }
                // The founders are kept even if the content is too large or corrupt. They tell a
                // founder that has yet to join from a voter that has lost its data. `open` has
                // verified the metadata, and `read_whole` verifies the content.
                start.founders = Some(meta.membership.clone());
                // The content stays in memory and is sent in one message, so its size is limited.
                // This function has no `Settings`, and uses the default limit. `Bootstrap::finish`
                // later drops content above a lower `genesis_bytes`.
                let is_small = source.info().size <= GENESIS_BYTES as u64;
                let content = if is_small { Some(source.read_whole()?) } else { None };
                Ok(content.map(|content| (source.info().meta.clone(), content)))
            });
            match read {
                Ok(genesis) => start.genesis = genesis,
                Err(error) if is_tolerated(&error) => start.remarks.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(start)
    }

    /// Marks a member as [lost](Standing::Lost) if no snapshot covers the start of its log and
    /// `on_lost_data` allows rejoining. Otherwise changes nothing.
    #[must_use]
    pub fn or_lost(mut self, on_lost_data: OnLostData) -> Self {
        let is_member = self.identity.standing == Standing::Member;
        if is_member
            && on_lost_data == OnLostData::Mend
            && let Err(error) = self.base_snapshot()
        {
            self.identity.standing = Standing::Lost;
            let remarks = vec![Remark::Other(error.to_string())];
            self.log = Recovered { remarks, ..Recovered::default() };
        }
        self
    }

    /// The snapshot that covers all entries before the start of the log.
    pub(crate) fn base_snapshot(&self) -> Result<&SnapshotInfo, StartError> {
        let name = || self.identity.name.clone();
        let snapshot =
            self.snapshot.as_ref().ok_or_else(|| StartError::NoSnapshot { name: name() })?;
        if snapshot.meta.position.index < self.log.base.index {
            return Err(StartError::Gap { log: self.log.base, snapshot: snapshot.meta.position });
        }
        Ok(snapshot)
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
