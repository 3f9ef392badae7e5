//! Configures and starts a node.

use std::{
    fmt,
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    Admission, Encoded, Event, InstanceId, MachineError, Policy, Queries, Snapshots, State,
    Stateless,
    storage::{OnLostData, Persistence},
    transport::Transport,
};
use tokio::sync::broadcast;

use super::{
    IntoAddress, Node,
    events::{BACKLOG, Events},
};
use crate::{
    driver::machine::{Hooks, MachineSource},
    error::StartError,
    options::{IdGenerator, Options, OptionsError},
    startup::{Provider, Startup},
};

/// Configures a node. Created by [`Node::builder`].
///
/// The defaults give a single-node cluster with a generated name, in-memory storage and an
/// in-process transport.
#[must_use]
pub struct Builder<M: Snapshots = Stateless> {
    options: Options,
    /// Whether the cluster's name was set, so that a certificate does not supply it.
    has_cluster: bool,
    machine: MachineSource,
    transport: Option<Arc<dyn Transport>>,
    persistence: Option<Provider>,
    hooks: Hooks,
    typed: PhantomData<fn() -> M>,
}

impl<M: Snapshots> fmt::Debug for Builder<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            options: Options::default(),
            has_cluster: false,
            machine: MachineSource::ready(Stateless),
            transport: None,
            persistence: None,
            hooks: Hooks::default(),
            typed: PhantomData,
        }
    }
}

impl<M: Snapshots> Builder<M> {
    /// The state machine to replicate. Default: [`Stateless`], which answers each command with
    /// its index.
    pub fn state_machine<N: Snapshots>(self, machine: N) -> Builder<N> {
        self.with_machine(MachineSource::ready(machine))
    }

    /// A state machine that `open` creates once the node has locked its data directory. Use this if
    /// it stores its files in that directory, under names that begin with `machine-`. When the node
    /// [rejoins](Self::rejoin), those files are quarantined with all others, so the state machine
    /// opens empty. `open` may block; its error becomes [`StartError::Machine`].
    pub fn state_machine_with<N: Snapshots>(
        self,
        open: impl FnOnce() -> Result<N, MachineError> + Send + 'static,
    ) -> Builder<N> {
        self.with_machine(MachineSource::opened_by(open))
    }

    fn with_machine<N: Snapshots>(self, machine: MachineSource) -> Builder<N> {
        let Self { options, has_cluster, transport, persistence, .. } = self;
        Builder {
            options,
            has_cluster,
            machine,
            transport,
            persistence,
            hooks: Hooks::default(),
            typed: PhantomData,
        }
    }

    /// Lets clients and other nodes send [`Queries`] to the state machine.
    pub fn answer_queries(mut self) -> Self
    where
        M: Queries,
    {
        self.hooks.query = Some(|machine, query| machine.typed::<M>().start_query(query));
        self
    }

    /// How many [deferred queries](Queries::defer_query) run at once, each with a view of the state
    /// and a blocking thread. Further ones wait. Default: 4.
    pub const fn max_deferred_queries(mut self, count: usize) -> Self {
        self.options.max_deferred_queries = count;
        self
    }

    /// Whether the state machine's [timer](crate::StateMachine::timer) fires while this node leads.
    /// Turn it off to clear a timer whose command stops every node. Timer commands that are in the
    /// log are still applied. Default: `true`.
    pub const fn timers(mut self, enabled: bool) -> Self {
        self.options.timers = enabled;
        self
    }

    /// Applies each batch that has a command for which `is_slow` holds on a blocking thread. A node
    /// that is not [isolated](Self::isolated) then saves its thread switches for quick commands,
    /// and a rare slow one still delays no heartbeat. Call it after the state machine is set.
    pub fn offload(self, is_slow: fn(&M::Command) -> bool) -> Self {
        self.offload_encoded(move |bytes| M::Command::decode(bytes).is_ok_and(|one| is_slow(&one)))
    }

    /// Like [`offload`](Self::offload), but `is_slow` receives the encoded command, so that it can
    /// inspect a tag instead of decoding. The later of the two calls applies.
    pub fn offload_encoded(
        mut self,
        is_slow: impl Fn(&Bytes) -> bool + Send + Sync + 'static,
    ) -> Self {
        // Applying the command reports a panic of its decoder.
        self.hooks.offload = Some(Box::new(move |bytes| {
            catch_unwind(AssertUnwindSafe(|| is_slow(bytes))).unwrap_or(false)
        }));
        self
    }

    /// The node's name. It must be unique in the cluster, and is stored with the node's data.
    /// Default: a generated name.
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

    /// Generates the node's name if none is set. Default: a cuid2.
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
    /// A non-loopback address requires [`tls`](Self::tls) or [`insecure`](Self::insecure).
    pub fn listen<Kind>(mut self, address: impl IntoAddress<Kind>) -> Self {
        self.options.listen = Some(address.into_address());
        self
    }

    /// The address at which the other members reach this node, for example behind a proxy or in a
    /// container. Default: the [listen](Self::listen) address.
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
    /// let node = skiff::Node::builder().tls(tls).listen("a.example.com:7001").start().await?;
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

    /// The storage for the log, term, vote and name. Default: in memory.
    pub fn persistence(mut self, persistence: impl Persistence + 'static) -> Self {
        self.persistence = Some(Provider::new(persistence));
        self
    }

    /// Stores the data in this directory, so that acknowledged commands survive a crash. Each node
    /// needs its own directory, which is created if it does not exist.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.options.data_dir = Some(path.into());
        self
    }

    /// The complete list of nodes to bootstrap the cluster with. It may include this node's
    /// address. All of them must be running at the same time once; after that a majority is enough.
    /// A list of only this node creates a cluster of one.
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

    /// Whether new nodes need an invitation ([`Node::add_voter`] and its siblings). Set it on every
    /// member. Default: as the cluster was created, which is [`Admission::Invitation`] for
    /// [`init`](Self::init) and [`Admission::Open`] otherwise.
    pub const fn admission(mut self, admission: Admission) -> Self {
        self.options.admission = Some(admission);
        self
    }

    /// The most disk space that this node's log takes for a [feed hold](Node::hold_feed). Beyond it,
    /// the node compacts as if the hold did not exist. Default: 1 GiB. It never exceeds half of the
    /// disk space available to the log, and is zero while the disk is full.
    pub const fn max_feed_hold_bytes(mut self, bytes: u64) -> Self {
        self.options.max_feed_hold_bytes = bytes;
        self
    }

    /// The most log that is retained for a slow member. Beyond it, the member starts over with a
    /// newer snapshot. Default: 128 MiB or twice the snapshot, whichever is more. It never exceeds
    /// half of the disk space available to the log.
    pub const fn max_retained_log_bytes(mut self, bytes: u64) -> Self {
        self.options.max_retained_log_bytes = Some(bytes);
        self
    }

    /// Limits the state machine's [usage](crate::StateMachine::quota_usage). Once that and the
    /// unapplied commands reach the quota, the leader refuses commands with
    /// [`Full`](crate::CommandError::Full), unless they [free space](crate::StateMachine::frees_space).
    /// The leader's value applies, so give all nodes the same. Default: no quota.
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

    /// Creates a cluster of one, unless the node is a member already. On an emptied directory this
    /// creates a second cluster, so a deployment should use [`init`](Self::init) instead.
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
    /// [`Node::snapshot`] needs one. Default: `false`.
    ///
    /// The state machine's files are then this node's only copy of the state. If they are lost, the
    /// node fetches a snapshot from another member; without one, it does not start. The option can
    /// differ between members and between runs.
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
    #[doc(alias = "heartbeatInterval")]
    pub const fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.options.heartbeat_interval = interval;
        self
    }

    /// The shortest time without a leader before a node starts an election. Default: 150 ms.
    #[doc(alias = "minElectionTimeout")]
    pub const fn min_election_timeout(mut self, timeout: Duration) -> Self {
        self.options.min_election_timeout = timeout;
        self
    }

    /// The longest time without a leader before a node starts an election. Default: 300 ms.
    #[doc(alias = "maxElectionTimeout")]
    pub const fn max_election_timeout(mut self, timeout: Duration) -> Self {
        self.options.max_election_timeout = timeout;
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
    /// reports it as [stalled](Event::MachineStalled). A stalled leader transfers leadership to a
    /// voter that has applied those commands. So does a leader whose committed entries have waited
    /// this long to be applied. `None` disables all of this. Default: 5 s.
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
    /// Before restarting a node without this option or with a lower `min_election_timeout`, leave it
    /// stopped for the old timeout.
    pub const fn lease_reads(mut self, max_clock_drift: f64) -> Self {
        self.options.lease_reads = Some(max_clock_drift);
        self
    }

    /// This node's priority as a leader. A leader transfers leadership to a healthy, up-to-date voter
    /// whose priority is higher than its own. Any voter can still win an election. Default: 0.
    pub const fn priority(mut self, priority: u32) -> Self {
        self.options.priority = priority;
        self
    }

    /// Makes this voter lead only while no other can, as suits a tie-breaker at a distant site. It
    /// is the last choice as a successor, whatever its priority. If it is elected, it transfers
    /// leadership as soon as another voter has applied its log. Default: `false`.
    pub const fn last_resort(mut self, last_resort: bool) -> Self {
        self.options.last_resort = last_resort;
        self
    }

    /// The timeout for commands and reads. Default: 3 s.
    pub const fn command_timeout(mut self, timeout: Duration) -> Self {
        self.options.command_timeout = timeout;
        self
    }

    /// The idle time after which a [session](Node::session) expires, at most one day. It is
    /// measured in log time, which does not advance while there is no leader. Default: 1 hour.
    pub const fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout;
        self
    }

    /// The maximum number of open sessions; further ones are rejected. The leader's value applies
    /// to the whole cluster. Default: 65,536.
    pub const fn max_sessions(mut self, count: u64) -> Self {
        self.options.max_sessions = count;
        self
    }

    /// The maximum size of the responses cached for sessions. Beyond it, commands still execute
    /// once, but a retry fails with [`ResponseLost`](crate::CommandError::ResponseLost). The
    /// leader's value applies to the whole cluster. Default: 64 MiB.
    pub const fn max_session_bytes(mut self, bytes: u64) -> Self {
        self.options.max_session_bytes = bytes;
        self
    }

    /// The timeout for membership changes. Default: 30 s.
    pub const fn change_timeout(mut self, timeout: Duration) -> Self {
        self.options.change_timeout = timeout;
        self
    }

    /// The timeout for a [backup](Node::backup). Default: 1 hour.
    pub const fn backup_timeout(mut self, timeout: Duration) -> Self {
        self.options.backup_timeout = timeout;
        self
    }

    /// Joins an existing cluster as a learner, which receives the log but does not vote unless it
    /// is [promoted](Node::promote).
    pub const fn learner(mut self) -> Self {
        self.options.learner = true;
        self
    }

    /// If the node was removed from its cluster, quarantines its data, without deleting it, and
    /// rejoins as a new node. Has no effect otherwise, or with [`bootstrap`](Self::bootstrap).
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
    /// more than the log. Default: 1,000,000 entries, 64 MiB.
    pub const fn snapshot_after(mut self, entries: Option<u64>, bytes: Option<u64>) -> Self {
        self.options.snapshot_after_entries = entries;
        self.options.snapshot_after_bytes = bytes;
        self
    }

    /// Limits snapshot transfers to this many bytes per second and member. Default: no limit.
    pub const fn snapshot_rate(mut self, bytes: u64) -> Self {
        self.options.snapshot_rate = Some(bytes);
        self
    }

    /// The most entries and bytes of log to keep before the newest snapshot, so that a follower
    /// that lags slightly needs no snapshot. Default: 100,000 entries, 16 MiB.
    pub const fn log_keep(mut self, entries: u64, bytes: usize) -> Self {
        self.options.log_keep_entries = entries;
        self.options.log_keep_bytes = bytes;
        self
    }

    /// Compares the members' [digests](crate::StateMachine::digest) after this many entries. A node
    /// that has diverged from the majority stops. `None` compares only [on request](Node::compare).
    /// The leader's value applies. Default: 1,048,576.
    pub const fn compare_after(mut self, entries: Option<u64>) -> Self {
        self.options.compare_after_entries = entries;
        self
    }

    /// When a durable state machine [checkpoints](Snapshots::checkpoint): after this many entries,
    /// this many bytes of entries, or this idle time. After a crash, later entries are reapplied
    /// from the log. In-memory state machines ignore this. Default: 65,536 entries, 16 MiB, 1 s.
    pub const fn checkpoint_after(mut self, entries: u64, bytes: u64, idle: Duration) -> Self {
        self.options.checkpoint_after_entries = entries;
        self.options.checkpoint_after_bytes = bytes;
        self.options.checkpoint_when_idle = idle;
        self
    }

    /// Validates the options and returns a node that is not started yet, so that the caller can
    /// subscribe to events and add peers first.
    ///
    /// # Errors
    ///
    /// If an option is invalid, or two options conflict.
    pub fn build(mut self) -> Result<Idle<M>, OptionsError> {
        if let (Some(transport), Some(_)) = (&self.transport, &self.options.listen) {
            if transport.is_in_process() {
                return Err(OptionsError::Both("transport", "listen"));
            } else if self.options.advertise.is_some() {
                return Err(OptionsError::Both("transport", "advertise"));
            }
        }
        if self.transport.is_some() && self.options.has_tls() {
            return Err(OptionsError::Both("transport", "tls"));
        }
        #[cfg(feature = "tls")]
        if let Some(identity) = self.options.tls.as_ref().map(|tls| tls.identity().clone()) {
            self.options.id.get_or_insert(identity.name);
            if !self.has_cluster {
                self.options.cluster = identity.cluster;
            }
        }
        self.options.validate()?;
        if self.options.snapshots_on_demand && !M::KEEPS_MARKS {
            return Err(OptionsError::OnDemandWithoutCheckpoints);
        }
        self.options.normalize_addresses()?;
        if self.persistence.is_some() && self.options.data_dir.is_some() {
            return Err(OptionsError::Both("persistence", "data_dir"));
        }
        Ok(Idle::new(self))
    }

    /// Stores a new cluster whose only member is this node, and returns its instance. Opens no
    /// socket and leaves no node running. Call it once, from a setup command; start the node with
    /// [`forbid_bootstrap`](Self::forbid_bootstrap), and invite the others.
    ///
    /// The state machine's current state becomes the cluster's first state.
    ///
    /// # Errors
    ///
    /// [`StartError::AlreadyInitialised`] if the storage holds a cluster's data; otherwise as
    /// [`start`](Self::start).
    pub async fn init(self) -> Result<InstanceId, StartError> {
        if self.persistence.is_none() && self.options.data_dir.is_none() {
            return Err(OptionsError::InitWithoutStorage.into());
        }
        let node = Node::<M>::new(self.build()?.into_startup().for_init().start().await?);
        let failed = |error| StartError::Init(Box::new(error));
        node.ready().await.map_err(failed)?;
        let instance = node.status().await.instance_id();
        node.stop().await.map_err(failed)?;
        Ok(instance)
    }

    /// [Builds](Self::build) the node and [starts](Idle::start) it.
    ///
    /// # Errors
    ///
    /// See those two methods.
    pub async fn start(self) -> Result<Node<M>, StartError> {
        self.build()?.start().await
    }
}

/// A node that is configured but not started. A subscriber to its [events](Self::events) misses
/// none of them.
pub struct Idle<M: Snapshots> {
    builder: Builder<M>,
    events: broadcast::Sender<Event>,
    joined: Vec<String>,
}

impl<M: Snapshots> fmt::Debug for Idle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Idle").field("builder", &self.builder).finish_non_exhaustive()
    }
}

impl<M: Snapshots> Idle<M> {
    fn new(builder: Builder<M>) -> Self {
        Self { builder, events: broadcast::channel(BACKLOG).0, joined: Vec::new() }
    }

    /// The node's options.
    pub const fn options(&self) -> &Options {
        &self.builder.options
    }

    /// Always [`State::Idle`].
    #[must_use]
    pub const fn state(&self) -> State {
        State::Idle
    }

    /// Subscribes to all events that the node will emit.
    #[must_use]
    pub fn events(&self) -> Events {
        Events::new(self.events.subscribe())
    }

    /// Adds a peer to bootstrap the cluster with, like [`Node::join`].
    pub fn join(&mut self, peer: impl Into<String>) -> &mut Self {
        self.joined.push(peer.into());
        self
    }

    /// Opens the storage, starts listening, and starts the node. Returns as soon as it
    /// runs. Use [`Node::ready`] to wait until the node is a member of a cluster.
    ///
    /// # Errors
    ///
    /// If the storage cannot be opened or belongs to another node, the address cannot be bound, or
    /// there is no tokio runtime.
    pub async fn start(self) -> Result<Node<M>, StartError> {
        self.into_startup().start().await.map(Node::new)
    }

    fn into_startup(self) -> Startup {
        let Self { builder, events, joined } = self;
        let Builder { options, machine, transport, persistence, hooks, .. } = builder;
        let mut policy = Policy::new::<M>();
        policy.local_commands_checked = M::Command::ENCODE_CHECKS;
        Startup {
            options,
            machine,
            transport,
            persistence,
            hooks,
            events,
            joined,
            policy,
            is_init: false,
        }
    }
}
