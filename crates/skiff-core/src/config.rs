//! Configuration, and the state that a node starts from.

use alloc::vec::Vec;

use crate::{
    error::ConfigError,
    membership::Membership,
    types::{HardState, Index, LogTime, NodeId, Position, Term},
};

const MILLISECOND: u64 = 1_000_000;

/// The configuration of one node. All durations are in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// Interval between a leader's heartbeats. Default: 50 ms.
    pub heartbeat_interval: u64,
    /// Lower bound of the randomized election timeout. Default: 150 ms.
    pub min_election_timeout: u64,
    /// Upper bound of the randomized election timeout. Default: 300 ms.
    pub max_election_timeout: u64,
    /// Maximum number of Appends with entries in flight to one peer.
    pub window_messages: usize,
    /// Maximum bytes of entries in flight to one peer.
    pub window_bytes: usize,
    /// Maximum bytes of entries in one Append. A larger entry is sent alone.
    pub append_bytes: usize,
    /// Maximum bytes of entries in one write. A larger entry is written alone.
    pub write_bytes: usize,
    /// Maximum bytes of entries dispatched to the state machine but not yet applied.
    pub apply_bytes: usize,
    /// Maximum size of the cache of recent entries, in bytes. Older entries are loaded on demand.
    pub cache_bytes: usize,
    /// Maximum uncommitted bytes. Beyond it, proposals are rejected as busy.
    pub uncommitted_bytes: usize,
    /// Maximum number of entries that compaction keeps for slightly lagging members.
    pub keep_entries: u64,
    /// Maximum bytes of entries that compaction keeps for them.
    pub keep_bytes: usize,
    /// The largest command accepted, in bytes.
    pub command_bytes: usize,
    /// Seed of the random number generator. The same seed and inputs give the same outputs.
    pub seed: u64,
    /// The enabled protocol extensions.
    pub options: Options,
    /// Whether to check all invariants after every step, and stop the node on a violation. On by
    /// default in debug builds only. The simulator enables it.
    pub check_invariants: bool,
}

/// Protocol extensions, which can be disabled for peers that speak the 2014 protocol. All are on by
/// default, except `fixed_membership`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Run a pre-vote before incrementing the term (dissertation 9.6).
    pub pre_vote: bool,
    /// A leader steps down after an election timeout without contact with a quorum (6.2).
    pub check_quorum: bool,
    /// Reject vote requests while in contact with a leader (4.2.3).
    #[doc(alias = "leader stickiness")]
    pub refuse_while_led: bool,
    /// A leader starts its term with a no-op entry (6.4).
    pub noop: bool,
    /// The membership is set by [`SetMembership`](crate::Input::SetMembership), without consensus.
    pub fixed_membership: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            pre_vote: true,
            check_quorum: true,
            refuse_while_led: true,
            noop: true,
            fixed_membership: false,
        }
    }
}

impl Options {
    /// The options for peers that speak the 2014 protocol. With exactly these options, the election
    /// timeout never leaves its configured range.
    #[must_use]
    pub const fn foreign() -> Self {
        Self {
            pre_vote: false,
            check_quorum: false,
            refuse_while_led: false,
            noop: false,
            fixed_membership: true,
        }
    }
}

impl Config {
    /// The default configuration for node `id`.
    #[must_use]
    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            heartbeat_interval: 50 * MILLISECOND,
            min_election_timeout: 150 * MILLISECOND,
            max_election_timeout: 300 * MILLISECOND,
            window_messages: 64,
            window_bytes: 4 << 20,
            append_bytes: 1 << 20,
            write_bytes: 1 << 20,
            apply_bytes: 4 << 20,
            cache_bytes: 32 << 20,
            uncommitted_bytes: 64 << 20,
            keep_entries: 100_000,
            keep_bytes: 16 << 20,
            command_bytes: 8 << 20,
            seed: 0,
            options: Options::default(),
            check_invariants: cfg!(debug_assertions),
        }
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    ///
    /// Returns the first invalid setting found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let ms = |nanos: u64| nanos / MILLISECOND;
        if self.max_election_timeout < self.min_election_timeout {
            return Err(ConfigError::TimeoutRange {
                min_ms: ms(self.min_election_timeout),
                max_ms: ms(self.max_election_timeout),
            });
        }
        // The 2014 library accepted any timing, so its configurations must still start.
        let strict = !self.options.fixed_membership;
        if strict && self.min_election_timeout <= self.heartbeat_interval {
            return Err(ConfigError::HeartbeatTooSlow {
                min_ms: ms(self.min_election_timeout),
                heartbeat_ms: ms(self.heartbeat_interval),
            });
        }
        let numbers = [
            ("the heartbeat interval", self.heartbeat_interval == 0),
            ("`window_messages`", self.window_messages == 0),
            ("`window_bytes`", self.window_bytes == 0),
            ("`append_bytes`", self.append_bytes == 0),
            ("`write_bytes`", self.write_bytes == 0),
            ("`apply_bytes`", self.apply_bytes == 0),
            ("`uncommitted_bytes`", self.uncommitted_bytes == 0),
            ("`command_bytes`", self.command_bytes == 0),
        ];
        match numbers.iter().find(|(_, zero)| *zero) {
            Some((name, _)) => Err(ConfigError::Zero(name)),
            None => Ok(()),
        }
    }
}

/// The state recovered from the log store and the state machine at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The position before the first log entry: that of the restored snapshot, or zero.
    pub base: Position,
    /// The position of the last entry; `base` if the log is empty.
    pub last: Position,
    /// The first index after `base` of each term in the log, in ascending order.
    pub terms: Vec<(Index, Term)>,
    /// The membership at `base`.
    pub membership: Membership,
    /// The membership entries after `base`, ascending. The core needs them before it reads the log.
    pub memberships: Vec<(Index, Membership)>,
    /// The time of the last entry, or that of the snapshot at `base`.
    pub last_time: LogTime,
    /// The last applied index. Must not be below `base`.
    pub applied: Index,
    /// The checkpoint of a durable state machine. The log after it is retained.
    #[doc(alias = "checkpoint")]
    pub marked: Option<Index>,
    /// The latest durable snapshot. `base` is used if it is later.
    pub snapshot: Position,
    /// Whether the stored log does not continue from `base` and must be reset.
    #[doc(alias = "reset")]
    pub begin_anew: bool,
    /// The first index of each known term up to `base`, in ascending order.
    pub past: Vec<(Index, Term)>,
}
