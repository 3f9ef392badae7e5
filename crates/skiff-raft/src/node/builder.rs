//! Configures and starts a node.

mod options;

use std::{
    fmt,
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use skiff_replica::{
    Encoded, InstanceId, MachineError, Queries, Snapshots, State, Stateless, transport::Transport,
};

use super::{Node, events::Events};
use crate::{
    driver::{
        machine::{Hooks, MachineSource},
        network::HeldRequest,
    },
    error::StartError,
    host::hosting::Group,
    options::{Options, OptionsError},
    startup::{Provider, Startup},
    telemetry::EventBus,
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
    /// `None` for a standalone node.
    group: Option<Group>,
    typed: PhantomData<fn() -> M>,
}

impl<M: Snapshots> fmt::Debug for Builder<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Builder {
    pub(crate) fn hosted(group: Group) -> Self {
        Self { group: Some(group), ..Self::new() }
    }

    pub(crate) fn new() -> Self {
        Self {
            options: Options::default(),
            has_cluster: false,
            machine: MachineSource::ready(Stateless),
            transport: None,
            persistence: None,
            group: None,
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

    /// Gives the version of the state machine, once that is set, for a language binding that learns
    /// it at run time. The type's `VERSION` is then only an upper bound. `flags` are the bits of a
    /// version that a higher version does not imply. Internal.
    ///
    /// The state machine must put `version` into its checkpoints, return it from `snapshot_version`,
    /// and submit no command that requires more.
    #[doc(hidden)]
    pub const fn machine_version(mut self, version: u32, flags: u32) -> Self {
        self.machine.machine_type.version = version;
        self.machine.machine_type.version_flags = flags;
        self
    }

    /// Marks the encoded commands that must be committed in time under any load. Internal.
    #[doc(hidden)]
    pub const fn urgent_commands(mut self, is_urgent: fn(&[u8]) -> bool) -> Self {
        self.machine.machine_type.is_urgent = Some(is_urgent);
        self
    }

    /// Hands each request of a client to `screen`, which must not block, and which admits or answers
    /// the request now or later. Call it after the state machine is set. Internal.
    #[doc(hidden)]
    pub fn screen_requests(mut self, screen: impl Fn(HeldRequest) + Send + Sync + 'static) -> Self {
        self.hooks.screen = Some(Arc::new(screen));
        self
    }

    pub(crate) const fn options_mut(&mut self) -> &mut Options {
        &mut self.options
    }

    pub(crate) const fn group_mut(&mut self) -> Option<&mut Group> {
        self.group.as_mut()
    }

    fn with_machine<N: Snapshots>(self, machine: MachineSource) -> Builder<N> {
        let Self { options, has_cluster, transport, persistence, group, hooks, .. } = self;
        // These hooks were made for the type of the previous state machine.
        if hooks.query.is_some() || hooks.offload.is_some() {
            tracing::warn!(
                "`answer_queries` or `offload` was called before the state machine was set, and has \
                 no effect; call it afterwards"
            );
        }
        Builder {
            options,
            has_cluster,
            machine,
            transport,
            persistence,
            group,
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
    ///
    /// Turn isolation off only if the runtime has no other work, as in `skiff serve`.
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

    /// Validates the options and returns a node that is not started yet, so that the caller can
    /// subscribe to events and add peers first.
    ///
    /// # Errors
    ///
    /// If an option is invalid, or two options conflict.
    pub fn build(self) -> Result<Idle<M>, OptionsError> {
        let builder = self.validated()?;
        let host = builder.group.as_ref().map(|group| &group.host);
        let allows_memory =
            builder.options.in_memory || host.is_some_and(|host| host.options.in_memory);
        if builder.options.listen.is_some() && !builder.has_storage() && !allows_memory {
            return Err(OptionsError::ListenWithoutStorage);
        }
        Ok(Idle::new(builder))
    }

    /// Whether the node was given a directory or a persistence provider, or has its host's journal.
    fn has_storage(&self) -> bool {
        let has_journal = self.group.as_ref().is_some_and(|it| it.host.options.data_dir.is_some());
        self.persistence.is_some() || self.options.data_dir.is_some() || has_journal
    }

    /// The validated options, with the names that a certificate supplies.
    pub(crate) fn into_options(self) -> Result<Options, OptionsError> {
        Ok(self.validated()?.options)
    }

    fn validated(mut self) -> Result<Self, OptionsError> {
        if let Some(Group { host, number, .. }) = &self.group {
            host.check(&self.options, self.transport.is_some())?;
            if *number == 0 {
                return Err(OptionsError::Zero("a group's number"));
            }
            // A group listens at its host's address.
            self.options.listen = Some(host.mux.address().to_owned());
        }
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
        // The certificate supplies the node's name and its cluster, unless the options give them.
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.options.tls {
            let identity = tls.identity().clone();
            if !tls.names_hosts() {
                self.options.id.get_or_insert(identity.name);
            }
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
        if self.persistence.is_some() && self.options.in_memory {
            return Err(OptionsError::Both("persistence", "in_memory"));
        }
        Ok(self)
    }

    /// Stores a new cluster whose only member is this node, and returns its instance. Opens no
    /// socket and leaves no node running. Call it once, from a setup command; start the node with
    /// [`forbid_bootstrap`](Self::forbid_bootstrap), and invite the others.
    ///
    /// The state machine's current state becomes the cluster's first state.
    ///
    /// # Errors
    ///
    /// [`StartError::AlreadyInitialised`] if the storage holds a cluster's data, and
    /// [`OptionsError::InitWithPeers`] if the node lists other [peers](Self::peers). Otherwise as
    /// [`start`](Self::start).
    pub async fn init(self) -> Result<InstanceId, StartError> {
        if !self.has_storage() {
            return Err(OptionsError::InitWithoutStorage.into());
        }
        let idle = self.build()?;
        if let Some(peer) = idle.options().other_peer() {
            return Err(OptionsError::InitWithPeers(peer.to_owned()).into());
        }
        let node = Node::<M>::new(idle.into_startup().for_init().start().await?);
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
    events: Arc<EventBus>,
    joined: Vec<String>,
}

impl<M: Snapshots> fmt::Debug for Idle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Idle").field("builder", &self.builder).finish_non_exhaustive()
    }
}

impl<M: Snapshots> Idle<M> {
    fn new(builder: Builder<M>) -> Self {
        Self { builder, events: Arc::default(), joined: Vec::new() }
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
    /// runs. Use [`Node::replayed`] to wait until the node is a member with a current state.
    ///
    /// If the future is dropped, the data directory or the group stays in use until the storage and
    /// the state machine have finished opening.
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
        let Builder { options, machine, transport, persistence, hooks, group, .. } = builder;
        Startup {
            options,
            machine,
            transport,
            persistence,
            group,
            hooks,
            events,
            joined,
            is_init: false,
        }
    }
}
