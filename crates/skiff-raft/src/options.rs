//! A node's options, their defaults and their validation.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use skiff_replica::{
    Admission,
    storage::{OnLostData, StoreError},
};
use skiff_tcp::{Address, AddressError};
use thiserror::Error;

/// The bytes of an envelope, one message between nodes, that are reserved for everything except the
/// command.
const ENVELOPE_OVERHEAD: usize = 2 << 20;
/// The envelope size that bounds `max_command_bytes` on every transport, and TCP's default frame
/// limit.
const ENVELOPE_MAX: usize = 32 << 20;

/// Runs before a node is recorded as a member.
#[derive(Clone)]
pub(crate) struct JoinHook(pub(crate) Arc<dyn Fn() -> Result<(), StoreError> + Send + Sync>);

impl fmt::Debug for JoinHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JoinHook").finish_non_exhaustive()
    }
}

/// Generates a name for a node that has none.
#[doc(alias = "uuid")]
#[derive(Clone)]
pub struct IdGenerator(Arc<dyn Fn() -> String + Send + Sync>);

impl IdGenerator {
    /// Calls `make` for each name.
    pub fn new(make: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self(Arc::new(make))
    }

    pub(crate) fn make(&self) -> String {
        (self.0)()
    }
}

impl Default for IdGenerator {
    /// Generates random names in the form of a cuid2: a letter, then 23 letters or digits.
    fn default() -> Self {
        Self::new(crate::random::random_name)
    }
}

impl fmt::Debug for IdGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdGenerator")
    }
}

/// A node's options, from [`Node::options`](crate::Node::options).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The node's name, if one was given.
    pub id: Option<String>,
    /// The cluster's name. Default: `skiff`.
    pub cluster: String,
    /// Generates a name if none was given.
    pub id_generator: IdGenerator,
    /// Interval between a leader's heartbeats. Default: 50 ms.
    #[doc(alias = "heartbeatInterval")]
    pub heartbeat_interval: Duration,
    /// The shortest time without a leader before a node starts an election. Default: 150 ms.
    #[doc(alias = "minElectionTimeout")]
    pub min_election_timeout: Duration,
    /// The longest time without a leader before a node starts an election. Default: 300 ms.
    #[doc(alias = "maxElectionTimeout")]
    pub max_election_timeout: Duration,
    /// The timeout for commands and reads. Default: 3 s.
    pub command_timeout: Duration,
    /// The idle time after which a session expires, and the lifetime of a key, in log time. Default: 1 hour.
    pub session_timeout: Duration,
    /// The maximum number of open sessions and keys. The leader's value applies. Default: 1,048,576.
    pub max_sessions: u64,
    /// The maximum size of cached session responses. The leader's value applies. Default: 64 MiB.
    pub max_session_bytes: u64,
    /// The timeout for membership changes. Default: 30 s.
    pub change_timeout: Duration,
    /// The timeout for a backup. Default: 1 hour.
    pub backup_timeout: Duration,
    /// Whether the node joins an existing cluster as a learner.
    pub learner: bool,
    /// Whether a removed node rejoins as a new node.
    pub rejoin: bool,
    /// Whether a follower forwards commands instead of returning `ENOTLEADER`. Default: `false`.
    pub forward_commands: bool,
    /// The TCP address to listen on.
    pub listen: Option<String>,
    /// The address at which other nodes reach this one, if it differs from `listen`.
    pub advertise: Option<String>,
    /// Whether the node may listen on a non-loopback address without TLS. Default: `false`.
    pub insecure: bool,
    /// The data directory.
    pub data_dir: Option<PathBuf>,
    /// See [`Builder::in_memory`](crate::Builder::in_memory).
    pub in_memory: bool,
    /// The complete list of nodes to bootstrap with; `None` uses the peers passed to `join`.
    pub peers: Option<Vec<String>>,
    /// Whether to bootstrap a single-node cluster, unless other peers are listed.
    pub bootstrap: bool,
    /// Whether a non-empty state machine may bootstrap a cluster.
    pub adopt_state: bool,
    /// What the node does when it has lost data.
    pub on_lost_data: OnLostData,
    /// The largest command, in bytes. Default: 8 MiB.
    pub max_command_bytes: usize,
    /// The bytes of commands that may be queued before new ones fail with `Busy`. Default: 64 MiB.
    pub max_queue_bytes: usize,
    /// The free space, in addition to two log segments, below which commands are rejected. Default:
    /// 64 MiB; never more than 5% of the disk.
    pub disk_reserve_bytes: u64,
    /// Entries between snapshots; `None` for no limit. Default: 1,000,000.
    pub snapshot_after_entries: Option<u64>,
    /// Bytes of entries between snapshots; `None` for no limit. Default: 64 MiB.
    pub snapshot_after_bytes: Option<u64>,
    /// Whether a full snapshot is stored only while one is needed. Default: `false`.
    pub snapshots_on_demand: bool,
    /// The snapshot transfer limit, in bytes per second and member. Default: no limit.
    pub snapshot_rate: Option<u64>,
    /// The most entries to keep before the newest snapshot. Default: 100,000.
    pub log_keep_entries: u64,
    /// The most bytes of log to keep before the newest snapshot. Default: 16 MiB.
    pub log_keep_bytes: usize,
    /// Entries between state comparisons; `None` compares only on request. Default: 1,048,576.
    pub compare_after_entries: Option<u64>,
    /// Entries between checkpoints of a durable state machine. Default: 65,536.
    pub checkpoint_after_entries: u64,
    /// Bytes of entries between checkpoints. Default: 16 MiB.
    pub checkpoint_after_bytes: u64,
    /// The idle time that triggers a checkpoint. Default: 1 s.
    pub checkpoint_when_idle: Duration,
    /// See [`Builder::forbid_bootstrap`](crate::Builder::forbid_bootstrap).
    pub forbid_bootstrap: bool,
    /// See [`Builder::admission`](crate::Builder::admission).
    pub admission: Option<Admission>,
    /// See [`Builder::max_retained_log_bytes`](crate::Builder::max_retained_log_bytes).
    pub max_retained_log_bytes: Option<u64>,
    /// See [`Builder::max_feed_hold_bytes`](crate::Builder::max_feed_hold_bytes).
    pub max_feed_hold_bytes: u64,
    /// See [`Builder::quota_bytes`](crate::Builder::quota_bytes).
    pub quota_bytes: Option<u64>,
    /// See [`Builder::max_client_queue_bytes`](crate::Builder::max_client_queue_bytes).
    pub max_client_queue_bytes: usize,
    /// See [`Builder::isolated`](crate::Builder::isolated); `None` lets the transport decide.
    pub isolated: Option<bool>,
    /// See [`Builder::stall_timeout`](crate::Builder::stall_timeout).
    pub stall_timeout: Option<Duration>,
    /// The bound on clock drift, if [lease reads](crate::Builder::lease_reads) are enabled.
    pub lease_reads: Option<f64>,
    /// See [`Builder::priority`](crate::Builder::priority).
    pub priority: u32,
    /// See [`Builder::last_resort`](crate::Builder::last_resort).
    pub last_resort: bool,
    /// See [`Builder::timers`](crate::Builder::timers).
    pub timers: bool,
    /// See [`Builder::max_deferred_queries`](crate::Builder::max_deferred_queries).
    pub max_deferred_queries: usize,
    /// See [`Builder::max_connections`](crate::Builder::max_connections).
    pub max_connections: Option<usize>,
    /// See `Builder::startup_delay`.
    pub(crate) startup_delay: Option<Duration>,
    /// See `Builder::imported_state`.
    pub(crate) imported_state: Option<std::num::NonZeroU64>,
    /// See `Builder::before_joining`.
    pub(crate) before_joining: Option<JoinHook>,
    /// See `Builder::members_before_import`.
    pub(crate) members_before_import: Vec<String>,
    /// See [`Builder::tls`](crate::Builder::tls).
    #[cfg(feature = "tls")]
    pub tls: Option<crate::Tls>,
}

impl Default for Options {
    // The docs of the fields above, or of the `Builder` methods that they link to, explain these
    // values and must state the same ones. `Host::group` overrides some for the nodes of a host.
    fn default() -> Self {
        Self {
            id: None,
            cluster: "skiff".to_owned(),
            id_generator: IdGenerator::default(),
            heartbeat_interval: Duration::from_millis(50),
            min_election_timeout: Duration::from_millis(150),
            max_election_timeout: Duration::from_millis(300),
            command_timeout: Duration::from_secs(3),
            session_timeout: Duration::from_secs(3600),
            max_sessions: 1 << 20,
            max_session_bytes: 64 << 20,
            change_timeout: Duration::from_secs(30),
            backup_timeout: Duration::from_secs(3600),
            learner: false,
            rejoin: false,
            forward_commands: false,
            listen: None,
            advertise: None,
            insecure: false,
            data_dir: None,
            in_memory: false,
            peers: None,
            bootstrap: false,
            adopt_state: false,
            snapshots_on_demand: false,
            on_lost_data: OnLostData::default(),
            max_command_bytes: 8 << 20,
            max_queue_bytes: 64 << 20,
            disk_reserve_bytes: 64 << 20,
            snapshot_after_entries: Some(1_000_000),
            snapshot_after_bytes: Some(64 << 20),
            snapshot_rate: None,
            log_keep_entries: 100_000,
            log_keep_bytes: 16 << 20,
            compare_after_entries: Some(1 << 20),
            checkpoint_after_entries: 65_536,
            checkpoint_after_bytes: 16 << 20,
            checkpoint_when_idle: Duration::from_secs(1),
            forbid_bootstrap: false,
            // The policy for new nodes that the cluster was created with.
            admission: None,
            // The log that is kept for a slow member is then limited to 128 MiB or twice the newest
            // snapshot, whichever is more, and to half of the disk space available to the log.
            max_retained_log_bytes: None,
            max_feed_hold_bytes: u64::MAX,
            quota_bytes: None,
            max_client_queue_bytes: 96 << 20,
            // A standalone node then gets threads of its own, unless its transport is in-process or
            // tokio's clock is paused.
            isolated: None,
            stall_timeout: Some(Duration::from_secs(5)),
            lease_reads: None,
            priority: 0,
            last_resort: false,
            timers: true,
            max_deferred_queries: 4,
            // The TCP transport's own limit applies.
            max_connections: None,
            startup_delay: None,
            imported_state: None,
            before_joining: None,
            members_before_import: Vec::new(),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }
}

/// An invalid option.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The node's name is empty.
    #[error("the id must not be empty; omit it to generate one")]
    EmptyId,
    /// The cluster's name is empty.
    #[error("the cluster's name must not be empty")]
    EmptyCluster,
    /// A peer is listed twice.
    #[error("peer {0} is listed twice")]
    DuplicatePeer(String),
    /// A peer's address is empty.
    #[error("a peer's address must not be empty")]
    EmptyPeer,
    /// The maximum election timeout is below the minimum.
    #[error("max election timeout ({max:?}) must not be below min election timeout ({min:?})")]
    TimeoutRange {
        /// The shortest timeout.
        min: Duration,
        /// The longest timeout.
        max: Duration,
    },
    /// Followers would start elections between the heartbeats of a healthy leader.
    #[error("min election timeout ({min:?}) must be above the heartbeat interval ({heartbeat:?})")]
    HeartbeatTooSlow {
        /// The shortest timeout.
        min: Duration,
        /// The heartbeat interval.
        heartbeat: Duration,
    },
    /// A duration or a size is zero.
    #[error("{0} must not be zero")]
    Zero(&'static str),
    /// The command size limit exceeds the transport's message size limit.
    #[error(
        "max_command_bytes ({wanted}) exceeds the transport's limit; set it to at most \
         {limit} bytes"
    )]
    CommandTooLarge {
        /// The configured limit, in bytes.
        wanted: usize,
        /// The highest possible limit, in bytes.
        limit: usize,
    },
    /// An [environment variable](crate::Builder::env) is invalid or missing.
    #[error("the environment variable {name}: {problem}")]
    #[non_exhaustive]
    Variable {
        /// The variable's name.
        name: String,
        /// The problem and its remedy.
        problem: String,
    },
    /// Two options are mutually exclusive.
    #[error("{0} and {1} cannot both be set")]
    Both(&'static str, &'static str),
    /// A node that listens on the network has no storage, and has not asked for memory.
    #[error(
        "a node with `listen` would lose its acknowledged commands at a restart without a data \
         directory: add `.data_dir(path)`, or `.in_memory()` if the data is disposable"
    )]
    ListenWithoutStorage,
    /// [`init`](crate::Builder::init) was called on a node that keeps its data in memory.
    #[error("`init` stores the new cluster, so it needs `data_dir` or `persistence`")]
    InitWithoutStorage,
    /// [`init`](crate::Builder::init) was called on a node that lists this other peer.
    #[error(
        "`init` creates a cluster of this node alone, but `peers` lists {0}, which could create \
         another: omit `peers` for `init`, or omit `init` so that the peers create one cluster"
    )]
    InitWithPeers(String),
    /// [`snapshots_on_demand`](crate::Builder::snapshots_on_demand) was set for a state machine
    /// that makes no checkpoints.
    #[error(
        "`snapshots_on_demand` needs a durable state machine, but this one makes no checkpoints: implement `Snapshots::checkpoint`, or turn the option off"
    )]
    OnDemandWithoutCheckpoints,
    /// An address of a node that uses TCP is invalid.
    #[error("{option}: {error}")]
    #[non_exhaustive]
    Address {
        /// The option: `listen`, `advertise` or `peers`.
        option: &'static str,
        /// The mistake.
        error: AddressError,
    },
    /// The name of a new node or cluster contains a control character.
    #[error(
        "the name {0:?} contains a control character; remove it, and check the source of the name \
         for Windows line ends"
    )]
    ControlCharacter(String),
    /// The TLS credentials contradict another option.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] crate::tls::TlsError),
    /// TLS is set, but the node does not use TCP.
    #[error("`tls` secures TCP connections, so it needs `listen`")]
    TlsWithoutListen,
    /// The bound on clock drift for lease reads is out of range.
    #[error(
        "the clock drift bound for lease reads is {0}; give a fraction from 0 to 1, such as 0.1 for 10%"
    )]
    ClockDrift(String),
    /// A group was given an option that its host decides.
    #[error(
        "`{0}` cannot be set for a group, which shares the names, port and threads of its host; configure those with `Host::builder`"
    )]
    HostOption(&'static str),
    /// A host has no address.
    #[error("a host needs `listen`; use `127.0.0.1:0` for any free port")]
    HostWithoutListen,
    /// A count is zero or too large.
    #[error("{option} is {value}, but must be from 1 to {limit}")]
    #[non_exhaustive]
    OutOfRange {
        /// The option's name.
        option: &'static str,
        /// Its value.
        value: usize,
        /// The largest valid value.
        limit: usize,
    },
}

impl Options {
    /// Checks each option, and that the options are consistent.
    ///
    /// # Errors
    ///
    /// The first problem found.
    pub fn validate(&self) -> Result<(), OptionsError> {
        // This checks only what the options alone decide. `Builder::build` adds the checks that
        // need the state machine's type, or that reject an option which conflicts with a custom
        // transport or store. The start adds those that need the opened store or transport, such as
        // `check_new_names` and a nonzero `max_connections`. It also raises `TlsWithoutListen`,
        // because `Builder::init`, which opens no socket, is exempt from that rule.
        if self.id.as_deref() == Some("") {
            return Err(OptionsError::EmptyId);
        }
        if self.cluster.is_empty() {
            return Err(OptionsError::EmptyCluster);
        }
        self.validate_peers()?;
        // Only the errors are wanted here; `Builder::build` normalises the real options. Peers that
        // differ only in whitespace have passed the check above. With `listen`, `Address::list`
        // then merges them.
        self.clone().normalize_addresses()?;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            // The certificate must be a node's, and name this cluster and this node. `insecure`
            // conflicts only with a mode that requires TLS. A node without a name takes the
            // certificate's.
            let name = self.id.as_ref().unwrap_or_else(|| &tls.identity().name);
            tls.check_node(&self.cluster, name, self.insecure)?;
        }
        if self.in_memory && self.data_dir.is_some() {
            return Err(OptionsError::Both("in_memory", "data_dir"));
        }
        if self.bootstrap && self.forbid_bootstrap {
            return Err(OptionsError::Both("bootstrap", "forbid_bootstrap"));
        }
        // The negated range test also rejects NaN.
        if let Some(drift) = self.lease_reads.filter(|drift| !(0.0..=1.0).contains(drift)) {
            return Err(OptionsError::ClockDrift(drift.to_string()));
        }
        // Zero never means "unlimited"; an option that can be off uses `None`. Some sizes are not
        // listed, because zero is valid for them: `log_keep_*` and `max_feed_hold_bytes` then keep
        // no extra log, and `disk_reserve_bytes` reserves only the two log segments. The checks
        // below imply nonzero election timeouts.
        let zero = [
            ("the heartbeat interval", self.heartbeat_interval.is_zero()),
            ("the command timeout", self.command_timeout.is_zero()),
            ("the stall timeout", self.stall_timeout == Some(Duration::ZERO)),
            ("the session timeout", self.session_timeout.is_zero()),
            ("the session limit", self.max_sessions == 0),
            ("the session response cache size", self.max_session_bytes == 0),
            ("the change timeout", self.change_timeout.is_zero()),
            ("the backup timeout", self.backup_timeout.is_zero()),
            ("the command size limit", self.max_command_bytes == 0),
            ("the retained log limit", self.max_retained_log_bytes == Some(0)),
            ("the quota", self.quota_bytes == Some(0)),
            ("the budget for client queues", self.max_client_queue_bytes == 0),
            ("the command queue size", self.max_queue_bytes == 0),
            ("the number of entries before a snapshot", self.snapshot_after_entries == Some(0)),
            ("the bytes of entries before a snapshot", self.snapshot_after_bytes == Some(0)),
            ("the snapshot transfer rate", self.snapshot_rate == Some(0)),
            ("the number of entries between comparisons", self.compare_after_entries == Some(0)),
            ("the number of entries before a checkpoint", self.checkpoint_after_entries == 0),
            ("the bytes of entries before a checkpoint", self.checkpoint_after_bytes == 0),
            ("the idle time before a checkpoint", self.checkpoint_when_idle.is_zero()),
            ("max_deferred_queries", self.max_deferred_queries == 0),
        ];
        if let Some((what, _)) = zero.iter().find(|(_, zero)| *zero) {
            return Err(OptionsError::Zero(what));
        }
        // A command that fits no message would block the replication of all later entries. The
        // start repeats this check with the real transport's limit, which may be lower. A command
        // may exceed `max_queue_bytes`, because an empty queue takes a command of any size.
        self.check_envelope_size(ENVELOPE_MAX)?;
        let min = self.min_election_timeout;
        let max = self.max_election_timeout;
        // Equal timeouts still give random elections: the Raft core widens the range to at least
        // one heartbeat interval.
        if max < min {
            return Err(OptionsError::TimeoutRange { min, max });
        }
        // Followers would otherwise time out between two heartbeats of a healthy leader.
        if min <= self.heartbeat_interval {
            let heartbeat = self.heartbeat_interval;
            return Err(OptionsError::HeartbeatTooSlow { min, heartbeat });
        }
        Ok(())
    }

    /// Checks that the largest command fits an envelope of this size. Returns the largest payload.
    pub(crate) fn check_envelope_size(&self, envelope_max: usize) -> Result<usize, OptionsError> {
        let wanted = self.max_command_bytes;
        let limit = envelope_max.saturating_sub(ENVELOPE_OVERHEAD);
        if wanted > limit {
            return Err(OptionsError::CommandTooLarge { wanted, limit });
        }
        Ok(limit)
    }

    /// Parses the addresses of a node that uses TCP, and drops the whitespace around them. Other
    /// transports have their own address formats.
    pub(crate) fn normalize_addresses(&mut self) -> Result<(), OptionsError> {
        let Some(listen) = &mut self.listen else { return Ok(()) };
        let invalid = |option| move |error| OptionsError::Address { option, error };
        *listen = Address::listen(listen).map_err(invalid("listen"))?.into();
        if let Some(address) = &mut self.advertise {
            *address = address.parse::<Address>().map_err(invalid("advertise"))?.into();
        }
        if let Some(peers) = &mut self.peers {
            // The node's own address may be listed even if it cannot be dialled.
            let is_own = |one: &String| one == listen && Address::dial(one).is_err();
            let (own, others): (Vec<_>, Vec<_>) = peers.iter().cloned().partition(is_own);
            // `list` drops blank items and repetitions.
            let parsed = Address::list(&others.join(",")).map_err(invalid("peers"))?;
            let parsed: Vec<String> = parsed.into_iter().map(Into::into).chain(own).collect();
            if parsed.is_empty() && !peers.is_empty() {
                return Err(OptionsError::EmptyPeer);
            }
            *peers = parsed;
        }
        Ok(())
    }

    /// The first peer that is not this node. Without `listen`, a node's address is its name.
    pub(crate) fn other_peer(&self) -> Option<&str> {
        let own = [&self.listen, &self.advertise, &self.id].map(Option::as_deref);
        let mut peers = self.peers.iter().flatten().map(String::as_str);
        peers.find(|peer| !own.contains(&Some(peer)))
    }

    /// Whether a removed or diverged node starts over. It must not if it would then create a
    /// second, empty cluster. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn rejoins(&self) -> bool {
        let lists_a_node = self.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        let bootstraps = (self.bootstrap || lists_a_node) && !self.forbid_bootstrap;
        self.rejoin && !(bootstraps && self.other_peer().is_none())
    }

    /// Checks the names that a node without data would store.
    pub(crate) fn check_new_names(&self) -> Result<(), OptionsError> {
        let mut names = self.id.iter().chain([&self.cluster]);
        let invalid = names.find(|name| name.contains(char::is_control));
        invalid.map_or(Ok(()), |name| Err(OptionsError::ControlCharacter(name.clone())))
    }

    #[expect(clippy::cast_possible_truncation, reason = "a valid bound is at most a million")]
    pub(crate) fn lease_drift_ppm(&self) -> Option<u32> {
        self.lease_reads.map(|drift| (drift * 1e6).ceil() as u32)
    }

    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    fn validate_peers(&self) -> Result<(), OptionsError> {
        let peers = self.peers.as_deref().unwrap_or_default();
        for (at, peer) in peers.iter().enumerate() {
            if peer.is_empty() {
                return Err(OptionsError::EmptyPeer);
            }
            if peers[..at].contains(peer) {
                return Err(OptionsError::DuplicatePeer(peer.clone()));
            }
        }
        Ok(())
    }
}

skiff_replica::core::debug_as_display!(OptionsError);
