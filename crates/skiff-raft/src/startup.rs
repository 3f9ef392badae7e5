//! Opens a node's storage, state machine and transport, and spawns its tasks.
//!
//! `Startup::run` does all that can fail, in this order:
//!
//! 1. A group reserves its number on its host, so that it cannot start twice.
//! 2. The store is opened, which locks the data directory and yields the node's identity.
//! 3. The state machine is opened, unless the node has lost data. It may use that directory.
//! 4. The node's `placement` is chosen: the application's runtime, a thread of its own, or a host.
//! 5. The transport listens there, under the node's identity, and the replica is created.
//!
//! `Parts::spawn` then builds the driver's components and starts its task.
//!
//! The *replica* is the node's protocol logic, without I/O, and the *driver* is the task that does
//! its I/O. A *group* is a node that shares the port, the threads and the log (the *journal*) of a
//! *host* with many others. The *identity* is the stored record of the node's name, node ID,
//! cluster and *standing*, such as member or lost.

mod configuration;
mod parts;

use std::{
    any::TypeId,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
};

use skiff_replica::{
    Admission, Input, InstanceId, Lineage, Notice, Opened, Outcome, Refused, Replica, Settings,
    Standing, Start, Term,
    core::{Membership, Node, NodeId, Secret},
    storage::{MemoryPersistence, OnLostData, Opening, Persistence, Store, StoreError, Successor},
    transport::{Accepted, Local, MemoryNetwork, MemoryTransport, Transport},
};
use skiff_tcp::TcpTransport;
use skiff_wal::{DiskPersistence, backup::is_recovery_interrupted, disk::files::FileDisk};
use tokio::{runtime::Handle, sync::watch, time::timeout_at};

use self::{
    configuration::{configure, core_config, initial_inputs},
    parts::Parts,
};
use crate::{
    clock::PauseProbe,
    driver::{
        applied::AppliedLog,
        machine::{Hooks, Initial, MachineSlot, MachineSource},
        mailbox::{Mailbox, Message},
        publisher::ReadPermits,
        shutdown::Stopper,
        storage::Blocking,
    },
    error::StartError,
    host::hosting::{Group, Reservation},
    options::{Options, OptionsError},
    placement::Placement,
    random::{random_u64, random_u128},
    recover::RecoverError,
    session_pool::Pool,
    status::Status,
    telemetry::{EventBus, RequestCounters},
    threads::lock,
};

/// The state that all handles of a node share. Dropping it stops the node.
pub(crate) struct RunningNode {
    pub(crate) name: String,
    pub(crate) options: Options,
    pub(crate) mailbox: Mailbox,
    /// Counts the outcomes of local requests.
    pub(crate) calls: RequestCounters,
    pub(crate) machine: MachineSlot,
    pub(crate) applied: Arc<AppliedLog>,
    pub(crate) permits: Arc<ReadPermits>,
    /// The term, while this node leads and its state machine has caught up.
    pub(crate) leadership: watch::Receiver<Option<Term>>,
    pub(crate) events: Weak<EventBus>,
    pub(crate) status: watch::Receiver<Status>,
    /// Counts the watches of the status.
    pub(crate) watches: Weak<()>,
    pub(crate) stopper: Stopper,
    /// The idle sessions of `command_once`.
    pub(crate) sessions: Arc<Pool>,
    /// The address of the listening socket, if the node has created its own TCP transport.
    pub(crate) bound: Option<SocketAddr>,
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        self.mailbox.control(Input::Stop);
    }
}

impl RunningNode {
    /// Waits until the state machine has replayed the log that the node started with.
    pub(crate) async fn replayed(&self, deadline: tokio::time::Instant) -> Result<(), Refused> {
        if !self.status.borrow().replaying {
            return Ok(());
        }
        let mut status = self.status.clone();
        match timeout_at(deadline, status.wait_for(|status| !status.replaying)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Refused::Stopped { outcome: Outcome::NotApplied, position: None }),
            Err(_) => Err(Refused::NotReplayed),
        }
    }
}

/// A persistence provider, and whether its stores may block.
pub(crate) struct Provider {
    persistence: Arc<dyn Persistence>,
    blocking: Blocking,
}

impl Provider {
    /// Assumes that every provider except [`MemoryPersistence`] may block.
    pub(crate) fn new<P: Persistence + 'static>(persistence: P) -> Self {
        let in_memory = [TypeId::of::<MemoryPersistence>(), TypeId::of::<Arc<MemoryPersistence>>()];
        let blocking =
            if in_memory.contains(&TypeId::of::<P>()) { Blocking::None } else { Blocking::All };
        Self { persistence: Arc::new(persistence), blocking }
    }
}

/// The contents of a builder, without the state machine's type.
pub(crate) struct Startup {
    pub(crate) options: Options,
    pub(crate) machine: MachineSource,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) persistence: Option<Provider>,
    pub(crate) hooks: Hooks,
    pub(crate) events: Arc<EventBus>,
    /// Addresses to join, in addition to the configured peers.
    pub(crate) joined: Vec<String>,
    /// Whether the node only initialises its storage; see `for_init`.
    pub(crate) is_init: bool,
    pub(crate) group: Option<Group>,
}

impl Startup {
    /// Makes the node bootstrap on a private network, and refuse storage that holds a cluster.
    pub(crate) fn for_init(self) -> Self {
        let options = Options {
            bootstrap: true,
            forbid_bootstrap: false,
            peers: None,
            rejoin: false,
            on_lost_data: OnLostData::Refuse,
            ..self.options
        };
        let transport = Some(Arc::new(MemoryNetwork::new().transport()) as _);
        Self { options, transport, is_init: true, ..self }
    }

    /// Boxed because an unboxed future is compiled again in every crate that awaits it.
    #[inline(never)]
    pub(crate) fn start(
        self,
    ) -> Pin<Box<dyn Future<Output = Result<RunningNode, StartError>> + Send>> {
        Box::pin(self.run())
    }

    /// Starts the node. It returns once the driver is spawned, without waiting for a leader.
    async fn run(mut self) -> Result<RunningNode, StartError> {
        let application = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let supervision = self.group.as_ref().and_then(|group| group.supervision);
        let group = self.group.as_ref().map(|group| group.number);
        // Each blocking job of the start gets a share of the reservation, because the job continues
        // if this future is dropped. The group must not be started or deleted until it has ended.
        let reservation = self.reserve_group().await?.map(Arc::new);
        // Declared before the store and the state machine, so that a start that fails closes those
        // before it frees the group's number.
        let placement;
        // The settings record whether the node was given a transport and a store. So they are built
        // after a group's host has supplied those, and before the defaults are filled in below.
        let mut settings = self.settings()?;
        settings.has_peers |= supervision.is_some_and(|it| it.has_peers);
        settings.group = group;
        settings.sleep = group.is_some();
        // A test may have paused tokio's clock. Real time passes while the store opens, so the
        // probe can tell afterwards whether that clock has stood still.
        let probe = PauseProbe::start();
        let provider = self.persistence.take().unwrap_or_else(|| match &self.options.data_dir {
            Some(dir) => Provider::new(DiskPersistence::new(dir)),
            None => Provider::new(MemoryPersistence::new()),
        });
        let Loaded { mut store, mut start, former_members, successor, stopped_at, .. } =
            self.open_store(provider.persistence, reservation.clone()).await?;
        settings.successor = successor;
        settings.stopped_at = stopped_at;
        let options = self.options;
        let machine_type = self.machine.machine_type;
        // Open the state machine after the store. Until the directory is locked, its files may
        // belong to another node. If the node has lost data, it must rejoin under a new node ID,
        // which first quarantines (renames) its files. The state machine is then opened only after
        // that.
        let machine = if start.identity.standing == Standing::Lost {
            // The replica refuses to start a lost node that has no configured peer and finds no
            // other member in its snapshot. A group is restarted with `forbid_bootstrap`, but
            // `peers` is optional, and its snapshot may be older than all other members. Those
            // connect by themselves, so the group counts as having peers, and waits for them.
            settings.has_peers |= reservation.is_some() && options.forbid_bootstrap;
            Initial::Deferred(self.machine)
        } else {
            let (machine, opened, (locked, _share)) =
                self.machine.open_holding((store, reservation.clone())).await?;
            store = locked;
            start.machine = opened;
            Initial::Open(machine, machine_type)
        };
        let mut tcp = None;
        let transport: Arc<dyn Transport> = match self.transport {
            Some(transport) => transport,
            None if options.listen.is_some() => {
                tcp.insert(tcp_transport(&options, machine_type.client_commands)?).clone()
            }
            None => default_transport(&options, machine_type.client_commands)?,
        };
        let payload_max = options.check_envelope_size(transport.envelope_max())?;
        configure(&mut settings, &options, payload_max);

        // An *isolated* node has threads of its own, so that a busy application cannot delay its
        // heartbeats. That is the default only in real time: a paused clock would skip to the
        // callers' timeouts while the node works on other threads. An in-process transport never
        // counts as real time, so that a test can also pause the clock after the start. A group
        // runs on its host's threads, whatever `is_isolated` says.
        let is_real_time = !transport.is_in_process() && !probe.is_paused();
        let is_isolated = options.isolated.unwrap_or(is_real_time);
        placement = Placement::new(application, reservation, is_isolated)?;
        // The sockets and tasks created from here on belong to the node's runtime.
        let runtime = placement.runtime().clone();
        let _entered = runtime.enter();
        let (mailbox, inbox) = Mailbox::new(options.max_queue_bytes);
        let address = listen(&options, &store.identity, &*transport, &mailbox)?;
        let bound = tcp.and_then(|tcp| tcp.bound_address());
        // The private network of an initialisation has no address that later peers could use.
        if !self.is_init {
            settings.address = address.unwrap_or_default();
        }
        // A node on the application's runtime follows tokio's clock, unless it runs in real time.
        // All others use a system clock that also counts a suspension of the computer, which a
        // lease must not outlast.
        let clock = placement.start_clock(is_real_time);
        let former_members =
            former_members.or_else(|| members_before_import(&options, &start, &settings));
        // The replica can still refuse the stored data. The transport must then stop listening.
        let mut replica = Replica::new(clock.now(), settings, start)
            .inspect_err(|_| transport.shutdown())
            .map_err(|error| machine.explain(error))?;
        if let Some(members) = former_members {
            replica.notify(clock.now(), Notice::FormerMembers(members));
        }
        for input in initial_inputs(&options, self.joined) {
            replica.step(clock.now(), input);
        }

        let parts = Parts {
            replica,
            store,
            blocking: provider.blocking,
            machine,
            hooks: self.hooks,
            transport,
            clock,
            mailbox,
            inbox,
            bound,
        };
        Ok(parts.spawn(options, &self.events, placement))
    }

    /// Reserves a group's number, and supplies its host's transport and journal. Returns `None` for a
    /// standalone node.
    async fn reserve_group(&mut self) -> Result<Option<Reservation>, StartError> {
        let Some(Group { host, number: group, supervision }) = self.group.take() else {
            return Ok(None);
        };
        let reservation = host.reserve(group, host.own.max_groups)?;
        if supervision.is_some() {
            lock(&host.register).supervised.insert(group);
        }
        self.options.check_envelope_size(host.mux.transport.envelope_max())?;
        // A host that starts all its groups at once would make them miss their election timeouts.
        host.budgets.pace().await;
        let client_commands = self.machine.machine_type.client_commands || !host.options.has_tls();
        self.transport.get_or_insert_with(|| Arc::new(host.mux.group(group, client_commands)));
        let has_own_store =
            self.persistence.is_some() || self.options.data_dir.is_some() || self.options.in_memory;
        if let Some(journal) = host.journal().filter(|_| !has_own_store) {
            self.persistence = Some(Provider {
                persistence: Arc::new(journal.group(group)),
                blocking: Blocking::Jobs,
            });
        }
        Ok(Some(reservation))
    }

    /// The settings that decide how the node bootstraps.
    fn settings(&self) -> Result<Settings, StartError> {
        let options = &self.options;
        let new = self.machine.machine_type.settings;
        let secret = Secret(random_u128()?.to_le_bytes());
        let mut settings = new(core_config(options)?, random_u64()?, random_u128()?, secret);
        settings.machine.version = self.machine.machine_type.version;
        settings.version_flags = self.machine.machine_type.version_flags;
        settings.is_urgent = self.machine.machine_type.is_urgent;
        settings.local_commands_checked = self.machine.machine_type.encode_checks;
        if self.is_init {
            settings.address =
                options.advertise.clone().or_else(|| options.listen.clone()).unwrap_or_default();
        }
        // The admission policy is encoded in the ID of the instance that this node may bootstrap.
        if let Some(admission) =
            options.admission.or_else(|| self.is_init.then_some(Admission::Invitation))
        {
            settings.instance_seed = Lineage::initial(admission, settings.instance_seed).0;
        }
        if options.imported_state.is_some() {
            let mut source = Lineage::of(Lineage::IMPORT_SOURCE);
            source.admission = options.admission.unwrap_or_default();
            settings.instance_seed = source.restored(settings.instance_seed).0;
        }
        settings.lone = self.transport.is_none()
            && options.listen.is_none()
            && self.persistence.is_none()
            && options.data_dir.is_none();
        settings.has_peers = options.peers.iter().flatten().chain(&self.joined).next().is_some();
        Ok(settings)
    }

    /// Opens the store, unless the options rule out a start with it.
    async fn open_store(
        &mut self,
        persistence: Arc<dyn Persistence>,
        reservation: Option<Arc<Reservation>>,
    ) -> Result<Loaded, StartError> {
        let options = &self.options;
        if options.has_tls() && options.listen.is_none() && !self.is_init {
            return Err(OptionsError::TlsWithoutListen.into());
        }
        // Stored names stay usable whatever they contain. Check a directory before writing to it.
        if options.data_dir.as_ref().is_some_and(|dir| !dir.join("IDENTITY").exists()) {
            options.check_new_names()?;
        }
        let loaded = open(options, persistence, reservation).await?;
        let identity = &loaded.start.identity;
        // With another provider, only the opened store shows whether the node is new.
        if identity.standing == Standing::Fresh && identity.instance.is_none() {
            options.check_new_names()?;
        } else if self.is_init {
            return Err(StartError::AlreadyInitialised { name: identity.name.clone() });
        }
        Ok(loaded)
    }
}

/// The former members of a cluster that began, or is about to begin, with an import. Only their
/// addresses are known.
fn members_before_import(
    options: &Options,
    start: &Start,
    settings: &Settings,
) -> Option<Box<Membership>> {
    let instance = start.identity.instance.unwrap_or(InstanceId(settings.instance_seed));
    if options.members_before_import.is_empty() || !Lineage::of(instance).is_import() {
        return None;
    }
    let mut members = Membership::default();
    let own =
        Node { name: start.identity.name.clone(), address: settings.address.clone(), level: 0 };
    members.nodes.insert(start.identity.node, own);
    for (number, address) in (1..).zip(&options.members_before_import) {
        let other = Node { name: String::new(), address: address.clone(), level: 0 };
        members.nodes.insert(NodeId(number), other);
    }
    Some(Box::new(members))
}

/// An open store, with the contents that a start needs.
struct Loaded {
    store: Store,
    start: Start,
    /// The instance that has superseded this one.
    successor: Option<Successor>,
    stopped_at: Option<skiff_replica::Position>,
    /// The members of the cluster that the store was restored or recovered from.
    former_members: Option<Box<Membership>>,
}

/// Opens and loads the store on a blocking thread.
async fn open(
    options: &Options,
    persistence: Arc<dyn Persistence>,
    reservation: Option<Arc<Reservation>>,
) -> Result<Loaded, StartError> {
    let opening = Opening {
        cluster: options.cluster.clone(),
        name: options.id.clone(),
        fresh_name: options.id_generator.make(),
        fresh_node: NodeId(random_u128()?),
        on_lost_data: options.on_lost_data,
        rejoin: options.rejoins(),
    };
    let dir = options.data_dir.clone();
    let open = move || {
        // A half-recovered directory must not be opened: only the recovery can complete it.
        if let Some(dir) = dir.filter(|dir| is_recovery_interrupted(&FileDisk::new(dir))) {
            return Err(StoreError::Other(RecoverError::Interrupted(dir).to_string()));
        }
        let mut store = persistence.open(&opening)?;
        let recovered = store.log.load()?;
        let start = Start::of(store.identity.clone(), recovered, &*store.snapshots, Opened::Empty)?;
        let successor = store.log.successor()?;
        let stopped_at = store.log.stopped_at();
        // A host starts thousands of groups, most of which cannot have this record.
        let mut former_members = None;
        if store.identity.instance.is_some_and(|instance| !Lineage::of(instance).is_initial()) {
            match store.log.former_members() {
                Ok(members) => former_members = members.map(Box::new),
                // No data depends on the record, and this may be the cluster's only member.
                Err(error) => tracing::warn!(%error, "a second restore will not be detected"),
            }
        }
        let start = start.or_lost(opening.on_lost_data);
        Ok::<_, StoreError>(Loaded { store, start, successor, stopped_at, former_members })
    };
    // A result that no caller awaits is dropped in order, so the store closes first.
    let job = tokio::task::spawn_blocking(move || (open(), reservation));
    let (opened, _share) = job
        .await
        .map_err(|error| StoreError::Other(format!("the store panicked while opening: {error}")))?;
    Ok(opened?)
}

/// TCP if the options have a listen address, and otherwise an in-process transport.
pub(crate) fn default_transport(
    options: &Options,
    client_commands: bool,
) -> Result<Arc<dyn Transport>, StartError> {
    if options.listen.is_some() {
        Ok(tcp_transport(options, client_commands)?)
    } else {
        Ok(Arc::new(MemoryTransport::default()))
    }
}

fn tcp_transport(
    options: &Options,
    client_commands: bool,
) -> Result<Arc<TcpTransport>, StartError> {
    let mut tcp =
        TcpTransport::builder().insecure(options.insecure).client_commands(client_commands);
    if let Some(count) = options.max_connections {
        tcp = tcp.connections(count);
    }
    if let Some(address) = &options.advertise {
        tcp = tcp.advertise(address);
    }
    #[cfg(feature = "tls")]
    if let Some(tls) = &options.tls {
        tcp = tcp.tls(tls.clone());
    }
    Ok(Arc::new(tcp.build()?))
}

/// Opens the transport, and routes accepted connections to the mailbox. Returns the address that
/// the node advertises, if it has one.
fn listen(
    options: &Options,
    identity: &skiff_replica::storage::Identity,
    transport: &dyn Transport,
    mailbox: &Mailbox,
) -> Result<Option<String>, StartError> {
    let local = Local {
        cluster: options.cluster.clone(),
        name: identity.name.clone(),
        node: identity.node,
        listen: options.listen.clone(),
    };
    let mailbox = mailbox.clone();
    let accepted = Accepted::new(move |connection| mailbox.put(Message::Accepted(connection)));
    Ok(transport.open(local, accepted)?)
}
