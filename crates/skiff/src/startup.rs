//! Opens a node's storage, state machine and transport, and spawns its tasks.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use skiff_replica::{
    Admission, Event, Input, Lineage, Opened, Policy, Replica, Standing, Start,
    core::{Config, NodeId},
    storage::{MemoryPersistence, OnLostData, Opening, Persistence, Store, StoreError},
    transport::{Accepted, Local, MemoryNetwork, MemoryTransport, Transport},
};
use skiff_tcp::TcpTransport;
use skiff_wal::{DiskPersistence, backup::is_recovery_interrupted, disk::files::FileDisk};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::{
    backup_streams::BackupStreams,
    callers::Callers,
    client_queues::ClientQueues,
    clock::{Clock, nanos},
    driver::Driver,
    error::StartError,
    inbox::{Mailbox, Note},
    machine::{MachineType, QueryFn},
    machine_source::{Later, MachinePlace, MachineSource},
    machine_task::MachineTask,
    meters::Meters,
    node::Shared,
    options::Options,
    recover::RecoverError,
    sending::Unsent,
    snapshot_task::SnapshotTask,
    status::Status,
};

/// Longer intervals are as good as this, a year. Others are many times as long.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The contents of a builder, without the state machine's type.
pub(crate) struct Startup {
    pub(crate) options: Options,
    pub(crate) machine: MachineSource,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) persistence: Option<Arc<dyn Persistence>>,
    pub(crate) query: Option<QueryFn>,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) joined: Vec<String>,
    pub(crate) policy: Policy,
    pub(crate) is_init: bool,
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
    pub(crate) fn start(self) -> Pin<Box<dyn Future<Output = Result<Shared, StartError>> + Send>> {
        Box::pin(self.run())
    }

    async fn run(self) -> Result<Shared, StartError> {
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(StartError::NoRuntime);
        }
        let Self {
            options,
            machine,
            transport,
            persistence,
            query,
            events,
            joined,
            mut policy,
            is_init,
        } = self;
        let MachineType { own_thread, keeps_marks, settings } = machine.machine_type;
        let lone = transport.is_none()
            && options.listen.is_none()
            && persistence.is_none()
            && options.data_dir.is_none();
        let (store, mut start) = open(&options, persistence).await?;
        if is_init
            && (start.identity.standing != Standing::Fresh || start.identity.instance.is_some())
        {
            return Err(StartError::AlreadyInitialised { name: start.identity.name });
        }
        // Only now: until here its files may be another node's, or have been set aside. Where they may have to
        // be, it is opened later.
        let is_lost = start.identity.standing == Standing::Lost;
        let machine = if is_lost {
            Err(machine)
        } else {
            let (machine, opened) = machine.open().await?;
            start.machine = opened;
            Ok(machine)
        };
        let identity = store.identity.clone();
        let transport = match transport {
            Some(transport) => transport,
            None => own_transport(&options)?,
        };
        let room = options.judge_envelopes(transport.envelope_max())?;
        let (mailbox, inbox) = Mailbox::new(options.max_queue_bytes);
        let address = listen(&options, &identity, &*transport, &mailbox)?;

        let mut settings = settings(core_config(&options)?, random()?, random_u128()?);
        settings.address = address.unwrap_or_default();
        if is_init {
            settings.address =
                options.advertise.clone().or_else(|| options.listen.clone()).unwrap_or_default();
        }
        if let Some(admission) =
            options.admission.or_else(|| is_init.then_some(Admission::Invitation))
        {
            settings.instance_seed = Lineage::initial(admission, settings.instance_seed).0;
        }
        policy.stream_backups = true;
        policy.admission = options.admission;
        policy.forbid_bootstrap = options.forbid_bootstrap;
        policy.forbid_replacement = options.on_lost_data == OnLostData::Refuse && !options.rejoin;
        policy.retained_log_bytes = options.max_retained_log_bytes;
        settings.lone = lone;
        settings.learner = options.learner;
        settings.named = options.id.is_some();
        settings.has_peers = options.peers.iter().flatten().chain(&joined).next().is_some();
        settings.forward = options.forward_commands;
        settings.adopt_state = options.adopt_state;
        settings.genesis_bytes = settings.genesis_bytes.min(room);
        settings.core.append_bytes = settings.core.append_bytes.min(room);
        settings.snapshots.piece_bytes = settings.snapshots.piece_bytes.min(room);
        settings.waiting_bytes = options.max_queue_bytes;
        settings.reserve_bytes = options.disk_reserve_bytes;
        settings.sessions_max = options.max_sessions;
        settings.sessions_bytes = options.max_session_bytes;
        settings.snapshots.entries = options.snapshot_after_entries;
        settings.snapshots.bytes = options.snapshot_after_bytes;
        settings.snapshots.rate = options.snapshot_rate;
        settings.compare_every = options.compare_after_entries;
        settings.marks.entries = options.checkpoint_after_entries;
        settings.marks.bytes = options.checkpoint_after_bytes;
        settings.marks.idle = nanos(options.checkpoint_when_idle);
        let clock = Clock::start();
        let mut replica = match Replica::with_policy(clock.now(), settings, policy, start) {
            Ok(replica) => replica,
            Err(error) => {
                transport.shutdown();
                return Err(error.into());
            }
        };
        for input in first_inputs(&options, joined) {
            replica.step(clock.now(), input);
        }

        let meters = Meters::new(&identity.name);
        let (work, works) = mpsc::unbounded_channel();
        let snapshot_task = SnapshotTask::spawn(Arc::clone(&store.snapshots), mailbox.clone());
        let machine_task = {
            let (mailbox, events) = (mailbox.clone(), events.clone());
            let (done, took) = (meters.local.done.clone(), meters.apply.clone());
            let (sessions, store) = (meters.of_sessions(), Arc::clone(&store.snapshots));
            let snapshots = snapshot_task.work.clone();
            move |machine| {
                let task = MachineTask {
                    own_thread,
                    machine,
                    mailbox,
                    events,
                    query,
                    done,
                    took,
                    sessions,
                    store,
                    snapshots,
                };
                task.spawn(works)
            }
        };
        let place = MachinePlace::new();
        let (machine_end, opens_machine) = match machine {
            Ok(machine) => (machine_task(place.put(machine)), None),
            Err(source) => {
                let (opens, told) = oneshot::channel();
                let later = Later { told, source, place: place.clone(), mailbox: mailbox.clone() };
                (tokio::spawn(later.open(machine_task)), Some(opens))
            }
        };
        let (status, watched) = watch::channel(Status::of(&replica));
        let calls = meters.local.clone();
        let driver = Driver {
            replica,
            clock,
            mailbox: mailbox.clone(),
            log: store.log,
            snapshots: store.snapshots,
            snapshot_task,
            streams: BackupStreams::default(),
            transport,
            machine: work,
            machine_end,
            opens_machine,
            events: events.clone(),
            status,
            place: place.clone(),
            keeps_marks,
            callers: Callers::new(),
            in_machine: VecDeque::new(),
            links: BTreeMap::new(),
            accepted: 0,
            now: clock.now(),
            ticked_at: clock.now(),
            looked_at: None,
            machine_since: None,
            patience: options.max_election_timeout,
            unsent: Unsent::default(),
            clients: ClientQueues::new(options.max_client_queue_bytes),
            is_looking: false,
            told_at: clock.now(),
            meters,
            ended: None,
        };
        let (end, ended) = watch::channel(None);
        tokio::spawn(async move {
            // Whoever waits learns of the end also if the task is dropped or panics.
            let result = driver.run(inbox).await;
            end.send_replace(Some(result));
        });
        Ok(Shared {
            name: identity.name,
            options,
            clock,
            mailbox,
            calls,
            machine: place,
            events: events.downgrade(),
            status: watched,
            ended,
        })
    }
}

/// Opens the store and reads what it holds. May block, so elsewhere.
async fn open(
    options: &Options,
    persistence: Option<Arc<dyn Persistence>>,
) -> Result<(Store, Start), StartError> {
    let persistence = persistence.unwrap_or_else(|| match &options.data_dir {
        Some(dir) => Arc::new(DiskPersistence::new(dir)),
        None => Arc::new(MemoryPersistence::new()),
    });
    let opening = Opening {
        cluster: options.cluster.clone(),
        name: options.id.clone(),
        fresh_name: options.id_generator.make(),
        fresh_node: NodeId(random_u128()?),
        on_lost_data: options.on_lost_data,
        // A removed founder would otherwise create a second, empty cluster.
        rejoin: options.rejoin && !options.bootstrap,
    };
    let dir = options.data_dir.clone();
    let opened = tokio::task::spawn_blocking(move || {
        if let Some(dir) = dir.filter(|dir| is_recovery_interrupted(&FileDisk::new(dir))) {
            return Err(StoreError::Other(RecoverError::Interrupted(dir).to_string()));
        }
        let mut store = persistence.open(&opening)?;
        let recovered = store.log.load()?;
        let start = Start::of(store.identity.clone(), recovered, &*store.snapshots, Opened::Empty)?;
        Ok::<_, StoreError>((store, start.or_lost(opening.on_lost_data)))
    });
    Ok(opened.await.map_err(|error| StoreError::Other(format!("opening panicked: {error}")))??)
}

fn own_transport(options: &Options) -> Result<Arc<dyn Transport>, StartError> {
    if options.listen.is_some() {
        let mut tcp = TcpTransport::builder().insecure(options.insecure);
        if let Some(address) = &options.advertise {
            tcp = tcp.advertise(address);
        }
        Ok(Arc::new(tcp.build()?))
    } else {
        Ok(Arc::new(MemoryTransport::default()))
    }
}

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
    let accepted = Accepted::new(move |connection| mailbox.put(Note::Accepted(connection)));
    Ok(transport.open(local, accepted)?)
}

/// What the user has said already.
fn first_inputs(options: &Options, joined: Vec<String>) -> Vec<Input> {
    let named = options.peers.clone().unwrap_or_default();
    let mut inputs: Vec<Input> =
        named.into_iter().chain(joined).map(|address| Input::Join { address }).collect();
    if options.peers.is_some() {
        inputs.push(Input::CloseList);
    }
    if options.bootstrap {
        inputs.push(Input::Bootstrap);
    }
    inputs
}

fn core_config(options: &Options) -> Result<Config, StartError> {
    // The replica puts in the id that belongs to the store.
    let mut config = Config::new(NodeId(0));
    let interval = |span: Duration| nanos(span.min(INTERVAL_MAX));
    config.heartbeat_interval = interval(options.heartbeat_interval);
    config.min_election_timeout = interval(options.min_election_timeout);
    config.max_election_timeout = interval(options.max_election_timeout);
    config.command_bytes = options.max_command_bytes;
    config.uncommitted_bytes = options.max_queue_bytes;
    config.keep_entries = options.log_keep_entries;
    config.keep_bytes = options.log_keep_bytes;
    // Two runs must never draw the same names for their reads.
    config.seed = random()?;
    Ok(config)
}

pub(crate) fn random() -> Result<u64, StartError> {
    getrandom::u64().map_err(no_randomness)
}

fn random_u128() -> Result<u128, StartError> {
    Ok(u128::from(random()?) << 64 | u128::from(random()?))
}

fn no_randomness(error: getrandom::Error) -> StartError {
    StoreError::Other(format!("the system gives no random numbers: {error}")).into()
}
