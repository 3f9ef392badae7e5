//! The settings of one run. They are sampled to exercise small limits and unusual combinations.

use serde::{Deserialize, Serialize};
use skiff_replica::{
    MarkSettings, SnapshotSettings,
    core::{Config, NodeId, Options},
};

/// How the nodes bootstrap the cluster.
#[doc(alias = "bootstrap")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forming {
    /// Each node starts with the complete, closed list of peers.
    Closed,
    /// Each node joins its peers one by one. The list closes once it stops changing.
    Joins,
    /// Like `Joins`, but each node joins one neighbour immediately and the others later.
    Pairs,
}

/// A node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockKnobs {
    /// The clock's initial reading, in nanoseconds.
    pub offset: u64,
    /// The clock's drift in parts per million; positive is fast.
    pub drift: i64,
}

/// Settings for taking and sending snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotKnobs {
    /// The number of entries that triggers a snapshot.
    pub entries: u64,
    /// The size of entries, in bytes, that triggers a snapshot.
    pub bytes: u64,
    /// [`Config::keep_entries`].
    pub keep_entries: u64,
    /// [`Config::keep_bytes`].
    pub keep_bytes: usize,
    /// The chunk size, in bytes.
    #[doc(alias = "chunk_bytes")]
    pub piece_bytes: usize,
    /// The maximum number of bytes in flight.
    pub window_bytes: u64,
    /// The maximum send rate, in bytes per second.
    pub rate: Option<u64>,
}

/// When a durable state machine takes a checkpoint.
#[doc(alias = "checkpoint")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkKnobs {
    /// After this many entries.
    pub entries: u64,
    /// After this many bytes of entries.
    pub bytes: u64,
    /// After this many nanoseconds without a new entry.
    pub idle: u64,
}

/// The settings of one run. Times are in nanoseconds, probabilities in parts per million.
#[doc(alias = "settings")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knobs {
    /// [`Options::pre_vote`].
    pub pre_vote: bool,
    /// [`Options::check_quorum`].
    pub check_quorum: bool,
    /// [`Options::refuse_while_led`].
    pub refuse_while_led: bool,
    /// [`Options::noop`].
    pub noop: bool,
    /// Whether followers forward commands to the leader.
    pub forward: bool,
    /// How the cluster is bootstrapped.
    pub forming: Forming,
    /// [`Config::window_messages`].
    pub window_messages: usize,
    /// [`Config::window_bytes`].
    pub window_bytes: usize,
    /// [`Config::append_bytes`].
    pub append_bytes: usize,
    /// [`Config::write_bytes`].
    pub write_bytes: usize,
    /// [`Config::apply_bytes`].
    pub apply_bytes: usize,
    /// [`Config::cache_bytes`].
    pub cache_bytes: usize,
    /// [`Config::uncommitted_bytes`].
    pub uncommitted_bytes: usize,
    /// The size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// [`Settings::reserve_bytes`](skiff_replica::Settings::reserve_bytes); `None` if disks do not
    /// report their free space.
    #[serde(default)]
    pub reserve_bytes: Option<u64>,
    /// [`Settings::sessions_max`](skiff_replica::Settings::sessions_max).
    #[serde(default = "many")]
    pub sessions_max: u64,
    /// [`Settings::sessions_bytes`](skiff_replica::Settings::sessions_bytes).
    #[serde(default = "many")]
    pub sessions_bytes: u64,
    /// Snapshot settings; `None` disables automatic snapshots.
    #[serde(default)]
    pub snapshots: Option<SnapshotKnobs>,
    /// Checkpoint settings; `None` for in-memory state machines.
    #[doc(alias = "checkpoints")]
    #[serde(default)]
    pub marks: Option<MarkKnobs>,
    /// [`Settings::genesis_bytes`](skiff_replica::Settings::genesis_bytes); `None` for the default.
    /// With zero, a new node always receives its initial state in chunks.
    #[serde(default)]
    pub genesis_bytes: Option<usize>,
    /// [`Settings::compare_every`](skiff_replica::Settings::compare_every).
    #[serde(default)]
    pub compare_every: Option<u64>,
    /// The node, if any, that asks to be a learner when it is admitted.
    #[serde(default)]
    pub learner: Option<usize>,
    /// Whether a removed node rejoins without a peer list and waits for an invitation.
    #[serde(default)]
    pub invited: bool,
    /// The minimum message latency.
    pub latency_min: u64,
    /// The maximum latency of an ordinary message.
    pub latency_max: u64,
    /// The probability that a message is delayed by up to `late_max`.
    pub late: u32,
    /// The maximum latency of a delayed message.
    pub late_max: u64,
    /// The probability that a message is lost.
    pub loss: u32,
    /// The probability that a Raft message is duplicated.
    pub duplicate: u32,
    /// Whether Raft messages may be reordered.
    pub reorder: bool,
    /// The minimum duration of a disk operation.
    pub disk_min: u64,
    /// The maximum duration of a disk operation.
    pub disk_max: u64,
    /// The maximum time that the state machine takes to apply a batch.
    pub machine_max: u64,
    /// The maximum time that a node stays busy after an event. It then handles all events that
    /// arrived meanwhile as one batch.
    #[serde(default)]
    pub turn_max: u64,
    /// Each node's clock.
    pub clocks: Vec<ClockKnobs>,
}

/// A limit that no run reaches.
const fn many() -> u64 {
    1 << 20
}

impl Knobs {
    /// Returns baseline settings for `nodes` nodes: a fast network, fast disks and no faults.
    #[must_use]
    pub fn plain(nodes: usize) -> Self {
        let config = Config::new(NodeId(0));
        Self {
            pre_vote: true,
            check_quorum: true,
            refuse_while_led: true,
            noop: true,
            forward: false,
            forming: Forming::Closed,
            window_messages: config.window_messages,
            window_bytes: config.window_bytes,
            append_bytes: config.append_bytes,
            write_bytes: config.write_bytes,
            apply_bytes: config.apply_bytes,
            cache_bytes: config.cache_bytes,
            uncommitted_bytes: config.uncommitted_bytes,
            segment_bytes: 64 << 10,
            reserve_bytes: None,
            sessions_max: many(),
            sessions_bytes: many(),
            snapshots: None,
            marks: None,
            genesis_bytes: None,
            compare_every: None,
            learner: None,
            invited: false,
            latency_min: 200_000,
            latency_max: 1_000_000,
            late: 0,
            late_max: 0,
            loss: 0,
            duplicate: 0,
            reorder: false,
            disk_min: 100_000,
            disk_max: 500_000,
            machine_max: 100_000,
            turn_max: 0,
            clocks: vec![ClockKnobs { offset: 1_000_000_000, drift: 0 }; nodes],
        }
    }

    /// The settings of a node's snapshots.
    pub(crate) fn snapshots(&self) -> SnapshotSettings {
        let Some(knobs) = &self.snapshots else {
            return SnapshotSettings { entries: None, bytes: None, ..SnapshotSettings::default() };
        };
        SnapshotSettings {
            entries: Some(knobs.entries),
            bytes: Some(knobs.bytes),
            piece_bytes: knobs.piece_bytes,
            window_bytes: knobs.window_bytes,
            rate: knobs.rate,
        }
    }

    /// The checkpoint settings of a node's state machine.
    pub(crate) fn checkpoints(&self) -> MarkSettings {
        let Some(MarkKnobs { entries, bytes, idle }) = self.marks else {
            return MarkSettings {
                kept: false,
                entries: u64::MAX,
                bytes: u64::MAX,
                idle: u64::MAX,
            };
        };
        MarkSettings { kept: true, entries, bytes, idle }
    }

    /// The settings of a node's core.
    pub(crate) fn config(&self, seed: u64) -> Config {
        let mut config = Config::new(NodeId(0));
        config.window_messages = self.window_messages;
        config.window_bytes = self.window_bytes;
        config.append_bytes = self.append_bytes;
        config.write_bytes = self.write_bytes;
        config.apply_bytes = self.apply_bytes;
        config.cache_bytes = self.cache_bytes;
        config.uncommitted_bytes = self.uncommitted_bytes;
        if let Some(snapshots) = &self.snapshots {
            config.keep_entries = snapshots.keep_entries;
            config.keep_bytes = snapshots.keep_bytes;
        }
        config.seed = seed;
        config.check_invariants = true;
        config.options = Options {
            pre_vote: self.pre_vote,
            check_quorum: self.check_quorum,
            refuse_while_led: self.refuse_while_led,
            noop: self.noop,
            fixed_membership: false,
        };
        config
    }
}
