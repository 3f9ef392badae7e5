//! The builder's methods that set one option each.

use std::{path::PathBuf, sync::Arc, time::Duration};

use skiff_replica::{
    Admission, Snapshots,
    storage::{OnLostData, Persistence},
    transport::Transport,
};

use super::Builder;
use crate::{node::IntoAddress, options::IdGenerator, startup::Provider};

impl<M: Snapshots> Builder<M> {
    /// The node's name. It must be unique in the cluster, and is stored with the node's data. A
    /// node with a duplicate name is rejected. Name nodes after their hosts, because the status and
    /// the logs show the names. Default: a name that is [generated](Self::id_generator) once.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.options.id = Some(id.into());
        self
    }

    /// The cluster's name. Nodes of other clusters are rejected. Default: `skiff`.
    pub fn cluster(mut self, cluster: impl Into<String>) -> Self {
        self.options.cluster = cluster.into();
        self.has_cluster = true;
        self
    }

    /// Generates the node's name if none is set. Default: 24 random letters and digits.
    #[doc(alias = "uuid")]
    pub fn id_generator(mut self, make: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.options.id_generator = IdGenerator::new(make);
        self
    }

    /// The transport to other nodes. Default: an in-process network, on which a node's address is
    /// its name. Give a configured [`TcpTransport`](crate::tcp::TcpTransport) its address with
    /// [`listen`](Self::listen); set TLS, `insecure` and `advertise` on the transport.
    pub fn transport(mut self, transport: impl Transport + 'static) -> Self {
        self.transport = Some(Arc::new(transport));
        self
    }

    /// Uses TCP and listens on this address, such as `127.0.0.1:7001`. Port 0 picks a free port.
    /// A non-loopback address requires [`tls`](Self::tls) or [`insecure`](Self::insecure). The node
    /// needs a [`data_dir`](Self::data_dir), a [`persistence`](Self::persistence) or
    /// [`in_memory`](Self::in_memory).
    pub fn listen<Kind>(mut self, address: impl IntoAddress<Kind>) -> Self {
        self.options.listen = Some(address.into_address());
        self
    }

    /// The address at which the other members reach this node, for example behind a proxy or in a
    /// container. A host name is stored as a name, and resolved at each connection attempt.
    /// Default: the [listen](Self::listen) address.
    pub fn advertise<Kind>(mut self, address: impl IntoAddress<Kind>) -> Self {
        self.options.advertise = Some(address.into_address());
        self
    }

    /// Secures all connections with mutual TLS. The certificate must have the peer role, and
    /// supplies the defaults of [`id`](Self::id) and [`cluster`](Self::cluster).
    ///
    /// ```no_run
    /// # async fn start() -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = skiff::Tls::from_dir("certs/a")?;
    /// let builder = skiff::Node::builder().tls(tls).listen("a.example.com:7001");
    /// let node = builder.data_dir("data").start().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: crate::Tls) -> Self {
        self.options.tls = Some(tls);
        self
    }

    /// Allows listening on a non-loopback address, without encryption or authentication.
    pub const fn insecure(mut self, insecure: bool) -> Self {
        self.options.insecure = insecure;
        self
    }

    /// The storage for the log, term, vote and name, in place of a [directory](Self::data_dir).
    pub fn persistence(mut self, persistence: impl Persistence + 'static) -> Self {
        self.persistence = Some(Provider::new(persistence));
        self
    }

    /// Stores the data in this directory, so that acknowledged commands survive a crash. Each node
    /// needs its own directory on a local disk. The directory is created if it does not exist.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.options.data_dir = Some(path.into());
        self
    }

    /// Keeps all data in memory, for data that is disposable. The cluster stalls once a majority
    /// has restarted, and starts empty once all have. A node that [listens](Self::listen) needs
    /// either this or a place for its data, such as [`data_dir`](Self::data_dir). Any other node
    /// keeps its data in memory by default.
    pub const fn in_memory(mut self) -> Self {
        self.options.in_memory = true;
        self
    }

    /// The complete list of nodes to bootstrap the cluster with. It may include this node's
    /// address. All of them must be running at the same time once; after that a majority is enough.
    /// A list of only this node creates a cluster of one. On a member, the list
    /// [admits](Admission::Listed) the empty nodes that it names.
    pub fn peers<P: Into<String>>(mut self, peers: impl IntoIterator<Item = P>) -> Self {
        self.options.peers = Some(peers.into_iter().map(Into::into).collect());
        self
    }

    /// Never creates a cluster, alone or with the peers. A node whose data is gone then waits for
    /// the existing cluster instead of starting a second one. Set it once the cluster exists.
    pub const fn forbid_bootstrap(mut self) -> Self {
        self.options.forbid_bootstrap = true;
        self
    }

    /// Which new nodes need an invitation, such as [`Node::add_voter`](crate::Node::add_voter). Set
    /// it on every member. Default: as the cluster was created, which is [`Admission::Invitation`]
    /// for [`init`](Self::init) and [`Admission::Listed`] otherwise.
    pub const fn admission(mut self, admission: Admission) -> Self {
        self.options.admission = Some(admission);
        self
    }

    /// The most disk space that this node's log takes for a [feed hold](crate::Node::hold_feed).
    /// Beyond it, the node compacts as if the hold did not exist, and **the consumer loses items**.
    /// Default: no limit, so commands fail with `ENOSPC` once a hold has filled the disk.
    pub const fn max_feed_hold_bytes(mut self, bytes: u64) -> Self {
        self.options.max_feed_hold_bytes = bytes;
        self
    }

    /// The most log that is retained for a slow member. Beyond it, the member starts over with a
    /// newer snapshot. Default: 128 MiB or twice the snapshot, whichever is more. It never exceeds
    /// half of the disk space available to the log.
    ///
    /// The sender logs a warning when a member starts over. If that repeats, raise this limit or
    /// the [snapshot rate](Self::snapshot_rate).
    pub const fn max_retained_log_bytes(mut self, bytes: u64) -> Self {
        self.options.max_retained_log_bytes = Some(bytes);
        self
    }

    /// Limits the state machine's [usage](crate::StateMachine::quota_usage). Once that and the
    /// unapplied commands reach the quota, the leader refuses commands with
    /// [`Full`](crate::CommandError::Full), unless they [free
    /// space](crate::StateMachine::frees_space). The leader's value applies, so give all nodes the
    /// same. Default: no quota.
    ///
    /// The quota also rejects a retry in a [session](crate::Node::session), and the outcome of that
    /// command is then unknown. The in-memory store of `skiff-kv` counts its keys and values, plus
    /// 160 bytes per key.
    pub const fn quota_bytes(mut self, bytes: u64) -> Self {
        self.options.quota_bytes = Some(bytes);
        self
    }

    /// The memory that unsent answers and waiting requests of all remote clients share. From half
    /// of it, requests with large answers wait; at the limit, the slowest client is disconnected.
    /// Default: 96 MiB.
    pub const fn max_client_queue_bytes(mut self, bytes: usize) -> Self {
        self.options.max_client_queue_bytes = bytes;
        self
    }

    /// Creates a cluster of one, unless the node is a member already or lists other
    /// [peers](Self::peers). On an emptied directory this creates a second cluster, so a deployment
    /// should use [`init`](Self::init) instead.
    pub const fn bootstrap(mut self) -> Self {
        self.options.bootstrap = true;
        self
    }

    /// Lets a non-empty state machine bootstrap a cluster, with its contents as the initial state.
    pub const fn adopt_state(mut self) -> Self {
        self.options.adopt_state = true;
        self
    }

    /// Compacts the log at a checkpoint of the durable state machine, instead of copying its state
    /// into a snapshot. A full snapshot exists only while a peer, a backup or
    /// [`Node::snapshot`](crate::Node::snapshot) needs one. Default: `false`.
    ///
    /// The state machine's files are then this node's only copy of the state. If they are lost, the
    /// node fetches a snapshot from another member; without one, it does not start. The option can
    /// differ between members and between runs.
    ///
    /// [`build`](Self::build) fails for a state machine that makes no checkpoints. After the option
    /// is turned off, the last stub stays until the next snapshot displaces it. A custom store
    /// needs no change.
    pub const fn snapshots_on_demand(mut self, enabled: bool) -> Self {
        self.options.snapshots_on_demand = enabled;
        self
    }

    /// What the node does when it has lost data.
    ///
    /// By default it stops voting and repairs corrupt log entries from the other members. If more
    /// is lost, or the data directory is stale, it waits until a majority that holds all committed
    /// entries has agreed to replace it. It then quarantines its files in the same directory,
    /// without deleting them, and rejoins as a new node under the same name.
    ///
    /// With [`OnLostData::Refuse`] it fails to start and leaves its data unchanged. On an empty
    /// directory it then does not replace the member of the same name either.
    pub const fn on_lost_data(mut self, what: OnLostData) -> Self {
        self.options.on_lost_data = what;
        self
    }

    /// Interval between a leader's heartbeats. Default: 50 ms.
    ///
    /// The interval must be below the [minimum election timeout](Self::min_election_timeout). With
    /// a third of that timeout, a leader survives a lost packet.
    #[doc(alias = "heartbeatInterval")]
    pub const fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.options.heartbeat_interval = interval;
        self
    }

    /// The shortest time without a leader before a node starts an election. Default: 150 ms.
    ///
    /// Give all nodes the same timeouts. This timeout must be several times the round trip between
    /// the nodes, and longer than any pause of the process. It should be about ten times a typical
    /// disk sync; a slower disk is safe, but causes elections.
    ///
    /// If the timeouts are too short for the measured round trips, or cause repeated elections, the
    /// [condition](crate::Condition) `timeouts-too-short` gives the values to set. To change the
    /// timeouts, restart one node after another. Different values are safe meanwhile.
    #[doc(alias = "minElectionTimeout")]
    pub const fn min_election_timeout(mut self, timeout: Duration) -> Self {
        self.options.min_election_timeout = timeout;
        self
    }

    /// The longest time without a leader before a node starts an election. Default: 300 ms.
    ///
    /// A killed leader is replaced sooner, within about one heartbeat interval, because its
    /// connections close. A peer whose TCP connection is silent for over 2 s counts as crashed,
    /// whatever the election timeouts.
    ///
    /// Other waits grow with this timeout. For example, a graceful shutdown waits at most five
    /// times as long for peers that do not respond.
    #[doc(alias = "maxElectionTimeout")]
    pub const fn max_election_timeout(mut self, timeout: Duration) -> Self {
        self.options.max_election_timeout = timeout;
        self
    }

    /// Declares that the state machine starts with another program's data, which has this hash. The
    /// node creates a cluster only with peers that have the same. Internal; not a stable API.
    #[doc(hidden)]
    pub const fn imported_state(mut self, hash: std::num::NonZeroU64) -> Self {
        self.options.imported_state = Some(hash);
        self
    }

    /// Calls `hook` on a blocking thread, each time before the store records the node as a member. If
    /// it fails, the node stops and is no member. Internal; not a stable API.
    #[doc(hidden)]
    pub fn before_joining(
        mut self,
        hook: impl Fn() -> Result<(), crate::storage::StoreError> + Send + Sync + 'static,
    ) -> Self {
        self.options.before_joining = Some(crate::options::JoinHook(Arc::new(hook)));
        self
    }

    /// Gives the addresses of the other members that the imported data had. If this node's cluster
    /// began with an import, the node is unready while a separate import runs at one of them.
    /// Internal; not a stable API.
    #[doc(hidden)]
    pub fn members_before_import(mut self, addresses: Vec<String>) -> Self {
        self.options.members_before_import = addresses;
        self
    }

    /// Limits the time for which new nodes must agree before they create a cluster, and the wait for
    /// a node's first election. Both are otherwise an election timeout. Internal; not a stable API.
    #[doc(hidden)]
    pub const fn startup_delay(mut self, delay: Duration) -> Self {
        self.options.startup_delay = Some(delay);
        self
    }

    /// Whether the node runs on its own threads: one for Raft and the sockets, and one for the
    /// state machine. Heartbeats and elections then depend neither on the application's runtime nor
    /// on a slow `apply`, read closure or snapshot. Default: `true`, except on an in-process
    /// transport or if tokio's clock is paused.
    ///
    /// With `false`, the node runs as tasks on the runtime that starts it. This saves thread switches
    /// if nothing else on the runtime is slow.
    pub const fn isolated(mut self, isolated: bool) -> Self {
        self.options.isolated = Some(isolated);
        self
    }

    /// How long the state machine may take to finish its next batch of commands before the node
    /// reports it as [stalled](crate::Event::MachineStalled). A stalled leader transfers leadership
    /// to a voter that has applied those commands. So does a leader whose committed entries have
    /// waited this long to be applied. `None` disables all of this. Default: 5 s.
    ///
    /// This timeout also limits the wait for a graceful leader task at a shutdown or a transfer.
    /// With `None`, that limit is 5 s.
    pub const fn stall_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.options.stall_timeout = timeout;
        self
    }

    /// Enables [lease reads](crate::Consistency::Lease). Set it on every voter.
    ///
    /// `max_clock_drift` is a fraction from 0 to 1: with 0.1, no member's clock may run more than
    /// 10% faster than another's. If that bound is broken, a lease read can be stale; nothing else
    /// depends on it. After a leader's crash, the election waits for `min_election_timeout`.
    ///
    /// A lease lasts `min_election_timeout` divided by one plus the drift: 136 ms with the default
    /// timeout and a drift of 0.1. Heartbeats renew the lease, so keep their interval well below
    /// that length. A node that starts with this option does not vote for `min_election_timeout`.
    ///
    /// Before restarting a node without this option or with a lower `min_election_timeout`, leave it
    /// stopped for the old timeout.
    pub const fn lease_reads(mut self, max_clock_drift: f64) -> Self {
        self.options.lease_reads = Some(max_clock_drift);
        self
    }

    /// This node's priority as a leader. A leader transfers leadership to a healthy, up-to-date voter
    /// whose priority is higher than its own. Any voter can still win an election. Default: 0.
    ///
    /// The leader waits until that voter has been *fit* for three times `max_election_timeout`: up
    /// to date, applying its entries, with disk space and a quorum in reach. A voter whose log
    /// writes take over a third of `max_election_timeout` is unfit. If the voter soon loses the
    /// leadership again, the wait doubles, up to 64 times its first length.
    ///
    /// Priorities undo a manual transfer. A leader whose disk stays far slower than those of a
    /// quorum transfers leadership, whatever its priority.
    pub const fn priority(mut self, priority: u32) -> Self {
        self.options.priority = priority;
        self
    }

    /// Makes this voter lead only while no other can, as suits a tie-breaker at a distant site. It
    /// is the last choice as a successor, whatever its priority. If it is elected, it transfers
    /// leadership as soon as another voter has applied its log. Default: `false`.
    ///
    /// Such a voter must win an election if no other voter has the newest entries. The transfer
    /// does not depend on its own election timeouts, and leader tasks may start on it meanwhile.
    pub const fn last_resort(mut self, last_resort: bool) -> Self {
        self.options.last_resort = last_resort;
        self
    }

    /// The timeout for commands and reads. [`command_within`](crate::Node::command_within) and
    /// [`read_within`](crate::Node::read_within) override it for one call. Default: 3 s.
    pub const fn command_timeout(mut self, timeout: Duration) -> Self {
        self.options.command_timeout = timeout;
        self
    }

    /// The idle time after which a [session](crate::Node::session) expires, at most one day. It is
    /// measured in log time, which does not advance while there is no leader. The leader's value
    /// applies to the whole cluster. Default: 1 hour.
    ///
    /// An expired session is forgotten, with its record of executed commands. So is a
    /// [key](crate::Node::command_with_key), this long after its first use. Set the timeout above
    /// the longest time for which any client retries.
    pub const fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout;
        self
    }

    /// The maximum number of open sessions; further ones are rejected. Each remembered
    /// [key](crate::Node::command_with_key) counts as one session. The leader's value applies to
    /// the whole cluster. Default: 1,048,576.
    pub const fn max_sessions(mut self, count: u64) -> Self {
        self.options.max_sessions = count;
        self
    }

    /// The maximum size of the responses cached for sessions, in memory and in snapshots. Beyond
    /// it, commands still execute once, but a retry fails with
    /// [`ResponseLost`](crate::CommandError::ResponseLost). The leader's value applies to the whole
    /// cluster. Default: 64 MiB.
    pub const fn max_session_bytes(mut self, bytes: u64) -> Self {
        self.options.max_session_bytes = bytes;
        self
    }

    /// The timeout for membership changes. Default: 30 s.
    pub const fn change_timeout(mut self, timeout: Duration) -> Self {
        self.options.change_timeout = timeout;
        self
    }

    /// The timeout for a [backup](crate::Node::backup). Default: 1 hour.
    pub const fn backup_timeout(mut self, timeout: Duration) -> Self {
        self.options.backup_timeout = timeout;
        self
    }

    /// Joins an existing cluster as a learner, which receives the log but does not vote unless it
    /// is [promoted](crate::Node::promote).
    pub const fn learner(mut self) -> Self {
        self.options.learner = true;
        self
    }

    /// If the node was removed from its cluster or has diverged, quarantines its data, without
    /// deleting it, and rejoins as a new node. Has no effect otherwise, or if the node would then
    /// [create a cluster of one](Self::bootstrap).
    pub const fn rejoin(mut self) -> Self {
        self.options.rejoin = true;
        self
    }

    /// Limits the incoming [connections](crate::tcp::TcpBuilder::connections) of peers and clients,
    /// which leaves open files for the application. Default: 4,096.
    pub const fn max_connections(mut self, count: usize) -> Self {
        self.options.max_connections = Some(count);
        self
    }

    /// Whether a follower forwards commands to the leader. Default: `false`; the follower fails
    /// them with `ENOTLEADER` and names the leader.
    ///
    /// Linearizable reads work on every node regardless. A [`Client`](crate::Client) does not need
    /// this option either: it finds the leader from any member's address. If the client cannot
    /// reach the leader, its writes have the same guarantees, but take further round trips.
    pub const fn forward_commands(mut self, forward: bool) -> Self {
        self.options.forward_commands = forward;
        self
    }

    /// The largest command, in bytes. Default: 8 MiB.
    pub const fn max_command_bytes(mut self, bytes: usize) -> Self {
        self.options.max_command_bytes = bytes;
        self
    }

    /// The bytes of commands that may be queued before new ones fail with `Busy`. Default: 64 MiB.
    pub const fn max_queue_bytes(mut self, bytes: usize) -> Self {
        self.options.max_queue_bytes = bytes;
        self
    }

    /// The disk space reserved for work that is already accepted, in addition to two log segments.
    /// With less free space, a leader rejects commands until space is freed. Default: 64 MiB; never
    /// more than 5% of the disk.
    pub const fn disk_reserve_bytes(mut self, bytes: u64) -> Self {
        self.options.disk_reserve_bytes = bytes;
        self
    }

    /// Takes a snapshot after this many entries or bytes of entries, whichever comes first. `None`
    /// disables a limit. With both disabled, the log grows until a snapshot is requested. If the
    /// last snapshot is larger, the node waits for that many bytes, so that snapshots never cost
    /// more than the log. On a large disk, a log of large entries that has reached 64 MiB may grow
    /// to 256 MiB. Default: 1,000,000 entries, 64 MiB.
    pub const fn snapshot_after(mut self, entries: Option<u64>, bytes: Option<u64>) -> Self {
        self.options.snapshot_after_entries = entries;
        self.options.snapshot_after_bytes = bytes;
        self
    }

    /// Limits snapshot transfers to this many bytes per second, for each receiving member and each
    /// backup. Set it if snapshots share a slow link with replication. Default: no limit.
    pub const fn snapshot_rate(mut self, bytes: u64) -> Self {
        self.options.snapshot_rate = Some(bytes);
        self
    }

    /// The most entries and bytes of log to keep before the newest snapshot, so that a follower
    /// that lags slightly needs no snapshot. Default: 100,000 entries, 16 MiB.
    ///
    /// Keep more log than the cluster writes while a node restarts.
    pub const fn log_keep(mut self, entries: u64, bytes: usize) -> Self {
        self.options.log_keep_entries = entries;
        self.options.log_keep_bytes = bytes;
        self
    }

    /// Compares the members' [digests](crate::StateMachine::digest) after at most this many
    /// entries. They are also compared about 5 s after a command, a restart or a snapshot's
    /// installation, as far as 1% of a core allows. A node that has diverged from the majority
    /// stops. With `None` on any member, digests are compared only [on
    /// request](crate::Node::compare). Otherwise the leader's value applies. Default: 1,048,576.
    ///
    /// The members also compare which commands their state machines have rejected, once per
    /// [maximum election timeout](Self::max_election_timeout).
    ///
    /// Commands wait while the state machine hashes itself, or while Skiff captures its state. That
    /// pause may take 1 s, or a third of the [command timeout](Self::command_timeout) if that is
    /// less. After two longer pauses in a row, or one of twice the limit, the node logs a warning.
    /// The node then takes part only in requested comparisons, until it restarts or one of those
    /// comparisons is quick. A node whose snapshot takes longer than the limit to restore measures
    /// the pause at that time, before commands depend on it.
    pub const fn compare_after(mut self, entries: Option<u64>) -> Self {
        self.options.compare_after_entries = entries;
        self
    }

    /// Makes a durable state machine [checkpoint](Snapshots::checkpoint) after this many entries.
    /// After a crash, later entries are reapplied from the log. In-memory state machines ignore
    /// this. Default: 65,536.
    ///
    /// Frequent checkpoints cost syncs. Infrequent checkpoints leave more log to retain, and to
    /// replay after a crash. The node also reserves disk space of twice the size of the commands
    /// since the last checkpoint.
    pub const fn checkpoint_after_entries(mut self, entries: u64) -> Self {
        self.options.checkpoint_after_entries = entries;
        self
    }

    /// Makes a durable state machine checkpoint after this many bytes of entries. Default: 16 MiB.
    pub const fn checkpoint_after_bytes(mut self, bytes: u64) -> Self {
        self.options.checkpoint_after_bytes = bytes;
        self
    }

    /// Makes a durable state machine checkpoint once it has had no entry for this long. Default: 1 s.
    pub const fn checkpoint_when_idle(mut self, idle: Duration) -> Self {
        self.options.checkpoint_when_idle = idle;
        self
    }
}
