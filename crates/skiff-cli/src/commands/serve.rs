//! `skiff serve`: runs one node until shutdown is requested.
//!
//! The process outlives its node. In three cases the node stops but no operator is needed, and
//! the process then starts another node with the same options:
//!
//! - The data directory is stale, so the node must rejoin as a new node.
//! - With `--rejoin`, the node learns that it was removed while it was down.
//! - The state machine failed on a full disk, and space is free again.
//!
//! The work therefore has three levels. `run` checks the configuration before anything is written,
//! and chooses the state machine. `serve` owns what lasts as long as the process: the signal
//! handlers, the HTTP server and the restart loop. `run_node` runs one node together with its
//! *front end*, which is the etcd API or nothing. The HTTP server, the monitors and the reloader
//! find the current node in a watch channel, which holds `None` between two nodes.
//!
//! For example, when the disk of a redb engine fills up, the node stops and `run_node` fails.
//! `/livez` still succeeds, so the process is not killed, while `/readyz` fails.
//! `wait_for_free_space` polls the disk, and the loop then starts a new node.

mod builder;
mod changes;
pub(crate) mod check;
pub(crate) mod engine;
mod http;
mod node_metrics;
mod notifier;
mod process;
mod recorder;
mod reload;

use std::{
    cell::Cell,
    convert::Infallible,
    io,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use skiff::{
    Builder, MachineErrorKind, Node, NodeError, NodeStanding, ReplicaError, Role, Snapshots,
    StartError, Status, Tls,
    internal::ReplicaStartError,
    storage::{LockHolder, StoreError},
};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};
use tracing::warn;

use self::{
    builder::builder, changes::ChangeTracker, http::HttpServer, notifier::Notifier,
    reload::Reloader,
};
use crate::{
    config::{self, Config, Engine, Flags, Serve},
    error::Failure,
    etcd_layout::Layout,
    etcd_mode::EtcdMode,
    filesystem,
    logging::{self, Profile},
    machine::database_file,
    output,
    platform::{self, ServiceState},
    signals::{self, ReloadRequests},
};

/// Interval between free-space checks.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between attempts to lock the data directory.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// For this long after the start, `--rejoin` applies to a removal that the node learns of.
const REJOIN_WINDOW: Duration = Duration::from_secs(10);
const REMOVED: &str = "this member was removed from its cluster; to add it again, run `etcdctl member \
                       add`, and start it with the printed settings and an empty data directory";

/// `etcd_mode` is present if the `flags` were translated from etcd's command line.
pub(crate) async fn run(
    flags: Flags,
    etcd_mode: Option<EtcdMode>,
    reloads: ReloadRequests,
) -> Result<(), Failure> {
    // A log collector that expects JSON must also get an invalid configuration's error as JSON.
    let mut config =
        Config::load(&flags).inspect_err(|_| logging::set_format(flags.log_format()))?;
    logging::set_format(config.args.log_format);
    let filter = logging::init(&config.log, Profile::Server)?;
    for warning in config::misspelt_variables() {
        warn!(target: logging::TARGET, "{warning}");
    }
    let tls = check::load_tls(&config)?;
    check::check_options(&config, tls.as_ref())?;
    if let Some(dir) = config.args.data_dir.as_ref().filter(|_| etcd_mode.is_none()) {
        Layout(dir.clone()).check_no_etcd_files()?;
    }
    check::describe_storage(&config.args)?;
    check::check_exposure(&config.args).await?;
    check::check_machine(&config.args)?;
    let etcd = config.args.etcd.config(check::etcd_tls(tls.as_ref()), config.args.insecure)?;
    if let Some(etcd) = &etcd {
        etcd.check().await?;
    }
    if config.args.check_config {
        check::resolve_implied(&mut config, tls.as_ref())?;
        config.describe().iter().for_each(logging::result);
        logging::result(format_args!(
            "# the configuration is valid; {}",
            describe_tls(tls.as_ref())
        ));
        return Ok(());
    }
    let _owner = config.args.data_dir.as_deref().map(filesystem::KeepOwner::of);
    let config = Arc::new(config);
    let (latest, reloaded) = watch::channel(Arc::clone(&config));
    let reloader =
        Reloader { flags, latest, started: Arc::clone(&config), filter, tls: tls.clone() };
    reloads.handle(move || reloader.reload())?;
    match (etcd, config.args.engine, &config.args.data_dir) {
        (Some(mut etcd), ..) => {
            if etcd_mode.is_some() {
                etcd.option_names = skiff_etcd::OptionNames::ETCD;
                etcd.serves_unidentified_clients = true;
            }
            process::check_etcd_quota(&etcd);
            etcd.metrics = Some(recorder::render);
            etcd.trusts_whole_peer_ca =
                config.args.peer_files.is_set() && !config.args.peer_rules.names_holders();
            // This fails if etcd still has the port, so it precedes any change of etcd's files.
            let server = Arc::new(skiff_etcd::Server::bind(etcd).await?);
            let machine = || match &etcd_mode {
                Some(mode) => mode.configure(engine::etcd),
                None => engine::etcd(skiff_etcd::Store::new()),
            };
            let serve_clients = async |node, drain: Drain| {
                for url in server.urls() {
                    logging::status(format_args!("serving etcd clients at {url}"));
                }
                Ok(server.serve_until(node, async { drain.await.unwrap_or(()) }).await?)
            };
            let front_end = async |node: Node<_>, drain, notifier: &Notifier| {
                let serving = serve_clients(node.clone(), drain);
                let Some(mode) = &etcd_mode else {
                    notifier.send(ServiceState::Ready);
                    return serving.await;
                };
                mode.accompany(&node, serving, || notifier.send(ServiceState::Ready)).await
            };
            if let Some(mode) = &etcd_mode {
                mode.prepare_directory(&config.args)?;
            }
            let etcd = Some(Arc::clone(&server));
            serve(&config, reloaded, tls.as_ref(), machine, front_end, etcd).await
        }
        (None, Engine::Redb, Some(dir)) => {
            let cache = usize::try_from(config.args.engine_cache).unwrap_or(usize::MAX);
            let machine =
                || engine::redb(dir, cache).snapshots_on_demand(config.args.snapshots_on_demand);
            serve(&config, reloaded, tls.as_ref(), machine, no_front_end, None).await
        }
        _ => serve(&config, reloaded, tls.as_ref(), engine::memory, no_front_end, None).await,
    }
}

/// Completes when a front end should finish its requests and return.
type Drain = oneshot::Receiver<()>;

async fn no_front_end<M: Snapshots>(
    _: Node<M>,
    _: Drain,
    notifier: &Notifier,
) -> Result<(), Failure> {
    notifier.send(ServiceState::Ready);
    Ok(())
}

/// `front_end` serves further clients of each node that is started, until that node stops.
///
/// It also reports that the process is ready, normally at once: all ports and the directory are open
/// by then. Waiting for a quorum would block the start of the first node, and that of a node that
/// waits to be added.
async fn serve<M: Snapshots>(
    config: &Config,
    reloaded: watch::Receiver<Arc<Config>>,
    tls: Option<&Tls>,
    machine: impl Fn() -> Builder<M>,
    front_end: impl AsyncFn(Node<M>, Drain, &Notifier) -> Result<(), Failure>,
    etcd: Option<Arc<skiff_etcd::Server>>,
) -> Result<(), Failure> {
    let args = &config.args;
    let signal = signals::shutdown_requested()?;
    let orphaned = stdin_closed(args.stop_with_stdin);
    let notifier = Notifier::start()?;
    // Records that `shutdown` has completed, because polling that future again would panic.
    let is_shutting_down = Cell::new(false);
    let shutdown = async {
        tokio::select! {
            () = signal => {}
            () = orphaned => {}
        }
        is_shutting_down.set(true);
        notifier.send(ServiceState::Stopping);
    };
    let mut shutdown = pin!(shutdown);
    platform::raise_open_file_limit();
    // The node shares this thread, so a write to a stalled stdout would stop its heartbeats.
    let _printer = output::BackgroundPrinter::start()?;
    // The etcd port serves the metrics too.
    let has_metrics = !args.metrics.is_empty() || etcd.is_some();
    let metrics = has_metrics.then(|| recorder::install(etcd.is_some())).transpose()?;
    let measures_usage = etcd.is_none() && args.engine == Engine::Memory;
    // Bind before the node starts, so that the probes are answered while it loads its data.
    let http_server = match metrics.filter(|_| !args.metrics.is_empty()) {
        Some(metrics) => {
            Some(HttpServer::bind(&args.metrics, args.allows_public_metrics(), metrics, etcd)?)
        }
        None => None,
    };
    let (current, node) = watch::channel(None);
    let supervisor = async {
        let mut has_run = false;
        let mut has_reported = false;
        loop {
            let builder = builder(config, tls, machine());
            let restart =
                run_node(args, tls, builder, &front_end, &current, &notifier, shutdown.as_mut())
                    .await;
            current.send_replace(None);
            match restart {
                Ok(false) => return Ok(()),
                Ok(true) => has_run = true,
                // After a request to shut down, no failure may lead to a restart.
                Err(failure) if is_shutting_down.get() => return Err(failure),
                // The previous node is still reading a snapshot into its state machine.
                Err(failure) if has_run && is_locked_by_this_process(&failure) => {
                    if !std::mem::replace(&mut has_reported, true) {
                        logging::status(
                            "waiting for the previous node to release the data directory",
                        );
                    }
                    sleep(LOCK_RETRY_INTERVAL).await;
                }
                Err(failure) if wait_for_free_space(args, &failure, shutdown.as_mut()).await => {
                    has_run = true
                }
                Err(failure) => return Err(failure),
            }
        }
    };
    tokio::select! {
        done = supervisor => done,
        never = reload::apply(reloaded, node.clone()) => match never {},
        never = process::monitor(node.clone()) => match never {},
        never = process::monitor_backups(args.backup_dir.as_deref(), node.clone()) => match never {},
        never = node_metrics::monitor(node.clone(), measures_usage), if has_metrics => match never {},
        never = serve_http(http_server, node) => match never {},
    }
}

/// Runs the node until it stops. Returns `true` if it should be restarted.
async fn run_node<M: Snapshots>(
    args: &Serve,
    tls: Option<&Tls>,
    builder: Builder<M>,
    front_end: impl AsyncFn(Node<M>, Drain, &Notifier) -> Result<(), Failure>,
    current: &watch::Sender<Option<Node<M>>>,
    notifier: &Notifier,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool, Failure> {
    let location = check::describe_storage(args)?;
    // Loading a large state takes long, and a signal must not wait for that.
    let started = tokio::select! {
        started = builder.build()?.start() => started,
        () = shutdown.as_mut() => {
            logging::status("stopped during startup");
            return Ok(false);
        }
    };
    let is_removed = matches!(started, Err(StartError::Replica(ReplicaStartError::Removed { .. })));
    if is_removed && args.stop_when_removed {
        logging::status(REMOVED);
        return Ok(false);
    }
    let node = started.map_err(|error| start_error(args, error))?;
    node.report_server();
    current.send_replace(Some(node.clone()));
    logging::status(format_args!(
        "node `{}` of cluster `{}` listens on {}; {location}; {}",
        node.id(),
        node.cluster(),
        describe_address(&node),
        describe_tls(tls),
    ));
    // Each of these channels signals by being closed. At shutdown the front end finishes its
    // requests first, because they need the node.
    let (request_drain, drain) = oneshot::channel();
    let (report_drained, drained) = oneshot::channel::<()>();
    let served =
        async { front_end(node.clone(), drain, notifier).await.map(|()| drop(report_drained)) };
    let drain = async {
        drop(request_drain);
        let _closed = drained.await;
    };
    // If the library ignores `--rejoin`, a restart would only fail.
    let may_rejoin = node.options().rejoins();
    let supervised = supervise(&node, may_rejoin, args.stop_when_removed, shutdown, drain);
    let (restart, ()) = tokio::try_join!(supervised, served)?;
    Ok(restart)
}

/// Waits until the node stops by itself, or stops it after `shutdown` and `drain`. Returns `true`
/// if it should be restarted.
async fn supervise<M: Snapshots>(
    node: &Node<M>,
    may_rejoin: bool,
    stops_when_removed: bool,
    shutdown: Pin<&mut impl Future<Output = ()>>,
    drain: impl Future<Output = ()>,
) -> Result<bool, Failure> {
    let mut is_removed = false;
    tokio::select! {
        // A pending shutdown takes precedence over a restart.
        biased;
        () = shutdown => {}
        true = was_removed_before(node), if may_rejoin => {
            logging::status("this node was removed while it was down; rejoining as a new node");
            return node.stop().await.map(|()| true).map_err(Failure::node);
        }
        () = removal(node), if stops_when_removed && !may_rejoin => {
            logging::status(REMOVED);
            is_removed = true;
        }
        result = report_changes(node) => return match result {
            Err(error) if error.may_rejoin() => {
                logging::status(error);
                Ok(true)
            }
            result => result.map(|()| false).map_err(Failure::node),
        },
    }
    let is_leader = node.role() == Role::Leader;
    logging::status(if is_leader { "stopping and transferring leadership" } else { "stopping" });
    // A second signal may skip the graceful shutdown: that loses no data, only the handover.
    signals::unless_interrupted(async {
        drain.await;
        match node.stop().await {
            // `kubeadm reset` deletes the directory right after the removal. The data is obsolete.
            Err(NodeError::Fatal(ReplicaError::Store { .. })) if is_removed => Ok(()),
            stopped => stopped.map_err(Failure::node),
        }
    })
    .await?;
    logging::status("stopped");
    Ok(false)
}

/// Whether the node learns of its removal at its start, before it finds a leader. A node that is
/// removed later stays out, even with `--rejoin`.
async fn was_removed_before<M: Snapshots>(node: &Node<M>) -> bool {
    let mut watch = node.watch();
    let is_removed = |status: &Status| status.standing() == NodeStanding::Removed;
    let decided = watch.wait_for(|status| is_removed(status) || status.leader.is_some());
    timeout(REJOIN_WINDOW, decided).await.ok().flatten().as_ref().is_some_and(is_removed)
}

/// Completes once the node knows that it was removed.
async fn removal<M: Snapshots>(node: &Node<M>) {
    let mut watch = node.watch();
    if watch.wait_for(|status| status.standing() == NodeStanding::Removed).await.is_none() {
        // The node has stopped for another reason, which `report_changes` returns.
        std::future::pending::<()>().await;
    }
}

/// The advertised address, and the socket's if that differs. A host name may resolve to an address
/// that peers cannot reach, such as 127.0.1.1.
fn describe_address<M: Snapshots>(node: &Node<M>) -> String {
    let advertised = node.address().unwrap_or_default();
    match node.bound_address().map(|bound| bound.to_string()) {
        Some(bound) if bound != advertised => format!("{advertised} (bound to {bound})"),
        _ => advertised,
    }
}

/// The etcd port has its own TLS settings, which the scheme of each logged URL shows.
fn describe_tls(tls: Option<&Tls>) -> String {
    tls.map_or_else(|| "peer TLS off".to_owned(), |tls| format!("peer TLS on, mode {}", tls.mode()))
}

/// If the engine stopped the node because the disk is full, waits for free space. Returns `true` if
/// the node should restart, and `false` for any other failure or on shutdown.
async fn wait_for_free_space(
    args: &Serve,
    failure: &Failure,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) -> bool {
    let Some(dir) = args.data_dir.as_ref().filter(|_| is_engine_full(failure)) else {
        return false;
    };
    logging::status(failure);
    logging::status(format_args!(
        "no space left in {}; free some space and the node will restart automatically",
        dir.display()
    ));
    // Always wait once, or a node that fails despite enough free space would restart in a tight
    // loop.
    let space_available = async {
        sleep(FREE_SPACE_INTERVAL).await;
        while !filesystem::has_free_space(dir) {
            sleep(FREE_SPACE_INTERVAL).await;
        }
    };
    tokio::select! {
        () = space_available => true,
        () = shutdown => false,
    }
}

/// Whether the state machine failed on a full disk. Log failures are excluded: they are final and
/// must be reported.
fn is_engine_full(failure: &Failure) -> bool {
    use ReplicaError::{Machine, MachineState};
    match (failure.error.downcast_ref(), failure.error.downcast_ref()) {
        (Some(StartError::Machine { kind, .. }), _)
        | (_, Some(NodeError::Fatal(Machine { kind, .. } | MachineState { kind, .. }))) => {
            *kind == MachineErrorKind::DiskFull
        }
        _ => false,
    }
}

/// Whether a start failed only because an earlier node of this process still holds the data
/// directory's lock.
fn is_locked_by_this_process(failure: &Failure) -> bool {
    let Some(StartError::Store(error)) = failure.error.downcast_ref() else { return false };
    matches!(error, StoreError::Locked { holder: LockHolder::ThisProcess, .. })
}

/// Converts a startup error, adding a remedy where the library's message has none.
fn start_error(args: &Serve, error: StartError) -> Failure {
    if let StartError::Store(StoreError::Full { path }) = &error {
        return Failure::failed(format!(
            "no space left for {}: free some space, then start the node again",
            path.display()
        ));
    }
    let is_foreign = error.is_of_another_machine();
    let failure = Failure::start(error);
    let Some(dir) = args.data_dir.as_ref().filter(|_| is_foreign) else { return failure };
    let file = database_file(dir);
    let mut aside = file.clone().into_os_string();
    aside.push(".old");
    let aside = output::quoted(aside);
    let dir = output::quoted(dir);
    let file = output::quoted(file);
    // `cmd.exe` has no `mv`, and PowerShell accepts both names.
    let rename = if cfg!(windows) { "move" } else { "mv" };
    Failure::new(
        failure.exit,
        format_args!(
            "{failure}. To move the engine's file aside so that the node rebuilds it:\n  \
             {rename} {file} {aside}\n  \
             skiff serve --engine redb --data-dir {dir} ... (other options as before)"
        ),
    )
}

/// Runs the HTTP server, if one is configured.
async fn serve_http<M: Snapshots>(
    http_server: Option<HttpServer>,
    node: watch::Receiver<Option<Node<M>>>,
) -> Infallible {
    let Some(http_server) = http_server else { return std::future::pending().await };
    for address in http_server.addresses() {
        logging::status(format_args!("serving /metrics, /livez and /readyz at http://{address}"));
        logging::status(format_args!("the status page is at http://{address}/"));
    }
    http_server.serve(node).await
}

/// Prints status changes until the node stops by itself.
async fn report_changes<M: Snapshots>(node: &Node<M>) -> Result<(), NodeError> {
    let mut watch = node.watch();
    let mut tracker = ChangeTracker::default();
    loop {
        tokio::select! {
            // Print the pending changes before reporting that the node has stopped.
            biased;
            Some(status) = watch.next() => tracker.update(&status).iter().for_each(logging::status),
            ended = node.stopped() => return ended,
        }
    }
}

/// Completes when the parent process closes stdin. Never completes unless `watched`.
async fn stdin_closed(watched: bool) {
    if !watched {
        return std::future::pending().await;
    }
    let (gone, parent) = oneshot::channel();
    // Use a thread, because the runtime would wait for a blocking read at shutdown.
    std::thread::spawn(move || {
        let _closed = io::copy(&mut io::stdin().lock(), &mut io::sink());
        let _ended = gone.send(());
    });
    let _ignored = parent.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_engine_on_a_full_disk_is_retried() {
        let reason = || "No space left on device".to_owned();
        let stopped = |error| is_engine_full(&Failure::node(NodeError::Fatal(error)));
        for kind in [MachineErrorKind::DiskFull, MachineErrorKind::Other] {
            let is_full = kind == MachineErrorKind::DiskFull;
            let start = Failure::start(StartError::Machine { reason: reason(), kind });
            assert_eq!(is_engine_full(&start), is_full);
            let apply = ReplicaError::Machine { index: skiff::Index(1), reason: reason(), kind };
            assert_eq!(stopped(apply), is_full);
            let checkpoint = ReplicaError::MachineState { action: "keep", reason: reason(), kind };
            assert_eq!(stopped(checkpoint), is_full);
        }
        assert!(!stopped(ReplicaError::Store { reason: reason(), damaged: false }));
    }
}
