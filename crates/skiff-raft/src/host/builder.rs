//! Configures and starts a host.
//!
//! A *host* supplies one port, a few threads and one log, the *journal*, to many Raft nodes in one
//! process. Each of those is a member of a different cluster, called a *group*.

use std::{
    num::NonZero,
    path::PathBuf,
    sync::{Arc, Mutex},
    thread,
};

use skiff_replica::{
    core::NodeId,
    storage::{Opening, StoreError},
    transport::Local,
};
use skiff_wal::journal::Journal;
use tokio::{runtime::Handle, sync::watch, task::spawn_blocking};

use super::{
    Host, handler,
    hosting::{HostOptions, Hosting, Register},
    monitor,
    mux::Mux,
    pool::Pool,
    share::Budgets,
    space, sweep,
    turns::Turns,
    watchdog,
};
use crate::{
    error::{HostError, StartError},
    node::{Builder, IntoAddress},
    options::{Options, OptionsError},
    startup::default_transport,
    threads::NodeThread,
};

const GROUPS_MAX: usize = 65_536;
const THREADS_MAX: usize = 64;

/// Configures a [`Host`]. Options with the same name as a [node's](Builder) have the same meaning.
#[derive(Debug)]
#[must_use]
pub struct HostBuilder {
    node: Builder,
    own: HostOptions,
    threads: Option<usize>,
}

impl HostBuilder {
    pub(super) fn new() -> Self {
        let own = HostOptions {
            max_groups: GROUPS_MAX,
            max_log_bytes: 512 << 20,
            group_metrics: false,
            accepts_replicas: false,
        };
        Self { node: Builder::new().max_queue_bytes(256 << 20), own, threads: None }
    }

    /// The host's name. Default: the stored name, the certificate's, or a generated one.
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { node: self.node.id(id), ..self }
    }

    /// The cluster name of all groups. Default: the certificate's, or `skiff`.
    pub fn cluster(self, cluster: impl Into<String>) -> Self {
        Self { node: self.node.cluster(cluster), ..self }
    }

    /// The TCP address for all groups. Required.
    pub fn listen<Kind>(self, address: impl IntoAddress<Kind>) -> Self {
        Self { node: self.node.listen(address), ..self }
    }

    /// The address at which other hosts reach this one. Default: the listen address.
    pub fn advertise<Kind>(self, address: impl IntoAddress<Kind>) -> Self {
        Self { node: self.node.advertise(address), ..self }
    }

    /// Secures all connections with mutual TLS. A client's role holds for every group.
    #[cfg(feature = "tls")]
    pub fn tls(self, tls: crate::Tls) -> Self {
        Self { node: self.node.tls(tls), ..self }
    }

    /// Allows plaintext on an address other than loopback.
    pub fn insecure(self, insecure: bool) -> Self {
        Self { node: self.node.insecure(insecure), ..self }
    }

    /// The most incoming connections.
    pub fn max_connections(self, count: usize) -> Self {
        Self { node: self.node.max_connections(count), ..self }
    }

    /// The directory for the data of all groups. Without it or [`in_memory`](Self::in_memory), only
    /// a group with a store of its own starts.
    pub fn data_dir(self, path: impl Into<PathBuf>) -> Self {
        Self { node: self.node.data_dir(path), ..self }
    }

    /// Keeps the data of all groups in memory, so that it is lost when the host stops.
    pub fn in_memory(self) -> Self {
        Self { node: self.node.in_memory(), ..self }
    }

    /// Quarantines a journal that is too corrupt to open. Every replica then rejoins its group as a
    /// new node. An intact journal is opened normally.
    pub fn rejoin(self) -> Self {
        Self { node: self.node.rejoin(), ..self }
    }

    /// The size of the queues of all groups. The groups that write share it equally, but each has
    /// at least 64 KiB and room for one command. Default: 256 MiB.
    pub fn max_queue_bytes(self, bytes: usize) -> Self {
        Self { node: self.node.max_queue_bytes(bytes), ..self }
    }

    /// When the logs of all groups exceed this size, those above the mean take snapshots. A log may
    /// still grow to the size of its snapshot. The host lowers the limit to a quarter of the space
    /// that its volume has for the logs. Default: 512 MiB.
    pub const fn max_log_bytes(mut self, bytes: u64) -> Self {
        self.own.max_log_bytes = bytes;
        self
    }

    /// The most groups that run at once. Default and maximum: 65,536.
    pub const fn max_groups(mut self, count: usize) -> Self {
        self.own.max_groups = count;
        self
    }

    /// Gives each group all metrics of a node, with the label `group`. Default: `false`, so that
    /// the number of series does not grow with the groups.
    ///
    /// By default, the counters and histograms are sums over the groups. The only gauges are then
    /// those for the disk, the log's size and TLS, `skiff_host_groups` and
    /// `skiff_host_groups_underreplicated`.
    pub const fn group_metrics(mut self, enabled: bool) -> Self {
        self.own.group_metrics = enabled;
        self
    }

    /// Lets administrators [start replicas](crate::Client::start_replica) of any group here, so that
    /// this host can take over from another. The program must also call [`Host::supervise`]. Without
    /// TLS, every client counts as an administrator. Default: `false`.
    pub const fn accept_replicas(mut self, enabled: bool) -> Self {
        self.own.accepts_replicas = enabled;
        self
    }

    /// The threads that run Raft, up to 64. Default: half the cores, up to 4.
    pub const fn threads(mut self, count: usize) -> Self {
        self.threads = Some(count);
        self
    }

    /// Opens the data directory and starts listening. Starts no group.
    ///
    /// # Errors
    ///
    /// If an option is invalid, the directory cannot be opened, or the address cannot be bound.
    pub async fn start(self) -> Result<Host, StartError> {
        // The caller's runtime is the current one on the threads of the groups' state machines.
        let application = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let count = self.threads.unwrap_or_else(|| (cores / 2).clamp(1, 4));
        let options = self.node.into_options()?;
        let own = self.own;
        check_range("threads", count, THREADS_MAX)?;
        check_range("max_groups", own.max_groups, GROUPS_MAX)?;
        options.listen.as_ref().ok_or(OptionsError::HostWithoutListen)?;
        options.check_new_names()?;
        let name = options.id.clone().unwrap_or_else(|| options.id_generator.make());
        // Without a data directory there is no journal.
        let journal = open_journal(&options, &name).await?;
        let is_drained = was_drained(journal.clone()).await?;
        // A stored name takes precedence over a generated one.
        let name = journal.as_ref().map_or(name, |journal| journal.name().to_owned());

        // The threads also end when this sender is dropped, so a failure below leaves none running.
        let has_stopped = watch::Sender::new(false);
        let runtimes = spawn_runtimes(count, &has_stopped)?;
        let first = runtimes[0].clone();
        // The sockets and the timers of the periodic tasks run on the host's first thread, so that
        // a busy application cannot delay them.
        let _entered = first.enter();
        let local = Local {
            cluster: options.cluster.clone(),
            name: name.clone(),
            // A host has no node ID. Each of its groups has its own.
            node: NodeId::default(),
            listen: options.listen.clone(),
        };
        // `Turns` runs the Raft tasks of one thread's groups in batches. State machines may block,
        // so they run on the separate threads of the `Pool`.
        let threads: Vec<_> =
            runtimes.iter().map(|it| Turns::spawn(it, journal.as_ref())).collect();
        let pool = Pool::new(application, first.clone(), cores);
        let host = Arc::new(Hosting {
            // The mux carries all groups' traffic on one transport. That transport lets clients
            // send commands (`true`), because each group decides this for itself.
            mux: Mux::new(default_transport(&options, true)?),
            // The limits that all groups share, such as the memory for their queues.
            budgets: Budgets::new(pool, threads[0].clone(), options.max_queue_bytes),
            // The groups that run here; none yet.
            register: Mutex::new(Register { journal, is_drained, ..Register::default() }),
            name,
            options,
            own,
            threads,
            working: watch::Sender::default(),
            has_stopped,
        });
        // This precedes listening, so that no client takes a stored group for an unknown one.
        for stored in host.journal().map(|journal| journal.groups()).unwrap_or_default() {
            host.publish_stored(stored.group);
        }
        // The handler answers the messages that name no group.
        host.mux.listen(local, handler::of(&host))?;
        // The periodic tasks, which end with the host. `monitor` publishes its metrics, `space`
        // checks the journal and measures its free space, `sweep` has the groups check their files
        // even while they sleep, and `watchdog` notices a hung disk.
        monitor::spawn(&host);
        space::spawn(&host);
        sweep::spawn(&host);
        watchdog::spawn(&host);
        Ok(Host(host))
    }
}

fn check_range(option: &'static str, value: usize, limit: usize) -> Result<(), OptionsError> {
    if !(1..=limit).contains(&value) {
        return Err(OptionsError::OutOfRange { option, value, limit });
    }
    Ok(())
}

/// Starts threads that run until `has_stopped` is set or dropped.
fn spawn_runtimes(
    count: usize,
    has_stopped: &watch::Sender<bool>,
) -> Result<Vec<Handle>, StartError> {
    let mut runtimes = Vec::new();
    for _ in 0..count {
        let thread = NodeThread::spawn_shared()
            .map_err(|error| StartError::Thread { reason: error.to_string() })?;
        runtimes.push(thread.runtime().clone());
        let mut stopped = has_stopped.subscribe();
        thread.run_until(async move { _ = stopped.changed().await });
    }
    Ok(runtimes)
}

async fn open_journal(options: &Options, name: &str) -> Result<Option<Journal>, StartError> {
    let Some(dir) = options.data_dir.clone() else { return Ok(None) };
    let opening = Opening {
        cluster: options.cluster.clone(),
        name: options.id.clone(),
        fresh_name: name.to_owned(),
        rejoin: options.rejoin,
        ..Opening::default()
    };
    match spawn_blocking(move || Journal::open(&dir, &opening)).await {
        Ok(Err(error)) if error.is_damage() => Err(HostError::Journal(error).into()),
        Ok(opened) => Ok(Some(opened?)),
        Err(error) => Err(StoreError::Other(format!("the journal panicked: {error}")).into()),
    }
}

async fn was_drained(journal: Option<Journal>) -> Result<bool, StartError> {
    let Some(journal) = journal else { return Ok(false) };
    let read = spawn_blocking(move || journal.is_drained()).await;
    Ok(read.map_err(|_| HostError::Stopped)??)
}
