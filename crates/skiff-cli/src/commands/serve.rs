//! `skiff serve`: runs one node until shutdown is requested.

mod args;
mod changes;
pub(crate) mod engine;
mod http;

use std::{
    cell::Cell,
    convert::Infallible,
    fs, io,
    path::Path,
    pin::{Pin, pin},
    time::Duration,
};

use skiff::{Builder, Node, NodeError, ReplicaError, StartError, storage::StoreError};
use skiff_wal::backup::is_in_empty_directory;
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

pub(crate) use self::args::{Admission, Serve};
use self::{
    changes::ChangeTracker,
    engine::{Engine, Store},
    http::HttpServer,
};
use crate::{error::Failure, filesystem, output, platform, signals};

/// Interval between free-space checks.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between attempts to lock the data directory.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(args: Serve) -> Result<(), Failure> {
    match (args.engine, &args.data_dir) {
        (Engine::Memory, _) => serve(&args, engine::memory).await,
        (Engine::Redb, Some(dir)) => {
            let cache = usize::try_from(args.engine_cache).unwrap_or(usize::MAX);
            serve(&args, || engine::redb(dir, cache)).await
        }
        (Engine::Redb, None) => Err(Failure::usage("--engine redb requires --data-dir")),
    }
}

async fn serve<M: Store>(args: &Serve, machine: impl Fn() -> Builder<M>) -> Result<(), Failure> {
    let (signal, orphaned) = (signals::shutdown_requested()?, stdin_closed(args.stop_with_stdin));
    let is_shutting_down = Cell::new(false);
    let shutdown = async {
        tokio::select! {
            () = signal => {}
            () = orphaned => {}
        }
        is_shutting_down.set(true);
    };
    let mut shutdown = pin!(shutdown);
    platform::raise_open_file_limit();
    let _printer = output::BackgroundPrinter::start()?;
    let http_server = match &args.metrics {
        Some(address) => Some(HttpServer::bind(address, args.insecure).await?),
        None => None,
    };
    let (current, node) = watch::channel(None);
    let supervisor = async {
        let (mut has_run, mut has_reported) = (false, false);
        loop {
            let restart = run_node(args, machine(), &current, shutdown.as_mut()).await;
            current.send_replace(None);
            match restart {
                Ok(false) => return Ok(()),
                Ok(true) => has_run = true,
                Err(failure) if is_shutting_down.get() => return Err(failure),
                // The previous node is still reading a snapshot into its state machine.
                Err(failure) if has_run && is_locked_by_this_process(&failure) => {
                    if !std::mem::replace(&mut has_reported, true) {
                        output::line("waiting for the previous node to release the data directory");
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
        never = serve_http(http_server, node) => match never {},
    }
}

/// Runs the node until it stops. Returns `true` if it should be restarted.
async fn run_node<M: Store>(
    args: &Serve,
    machine: Builder<M>,
    current: &watch::Sender<Option<Node<M>>>,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool, Failure> {
    let location = describe_storage(args)?;
    let started = tokio::select! {
        started = builder(args, machine).build()?.start() => started,
        () = shutdown.as_mut() => {
            output::line("stopped during startup");
            return Ok(false);
        }
    };
    let node = started.map_err(|error| start_error(args, error))?;
    current.send_replace(Some(node.clone()));
    output::line(format_args!(
        "node `{}` of cluster `{}` listens on {}; {location}",
        node.id(),
        node.cluster(),
        node.address().unwrap_or_default(),
    ));
    tokio::select! {
        () = shutdown => {}
        result = report_changes(&node) => return match result {
            Err(error) if error.may_begin_anew() => {
                output::line(error);
                Ok(true)
            }
            result => result.map(|()| false).map_err(Failure::node),
        },
    }
    let is_leader = node.state() == "leader";
    output::line(if is_leader { "stopping and transferring leadership" } else { "stopping" });
    // A second signal may skip the graceful shutdown: that loses no data, only the handover.
    signals::unless_interrupted(async { node.stop().await.map_err(Failure::node) }).await?;
    output::line("stopped");
    Ok(false)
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
    output::line(failure);
    output::line(format_args!(
        "no space left in {}; free some space and the node will restart automatically",
        dir.display()
    ));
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
/// must be reported. Engines report errors as strings, so the reason is compared as text.
fn is_engine_full(failure: &Failure) -> bool {
    use ReplicaError::{Machine, MachineState};
    match (failure.error.downcast_ref(), failure.error.downcast_ref()) {
        (Some(StartError::Machine { reason }), _)
        | (_, Some(NodeError::Fatal(Machine { reason, .. } | MachineState { reason, .. }))) => {
            reason.contains(&platform::disk_full().to_string())
        }
        _ => false,
    }
}

fn is_locked_by_this_process(failure: &Failure) -> bool {
    let Some(StartError::Store(error)) = failure.error.downcast_ref() else { return false };
    matches!(error, StoreError::Locked { holder, .. } if holder.contains("this process"))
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
    let (file, dir) = (engine::file(dir), dir.display());
    let file = file.display();
    Failure::new(
        failure.exit,
        format_args!(
            "{failure}. To move the engine's file aside so that the node rebuilds it:\n  \
             mv {file} {file}.old\n  \
             skiff serve --engine redb --data-dir {dir} ... (other options as before)"
        ),
    )
}

fn builder<M: Store>(args: &Serve, machine: Builder<M>) -> Builder<M> {
    let millis = Duration::from_millis;
    let checkpoint = args.checkpoint_after;
    let mut builder = machine
        .answer_queries()
        .listen(&args.listen)
        // The runtime has no other work, and the in-memory engine does not block.
        .isolated(false)
        .stall_timeout(Some(millis(args.stall_timeout_ms)).filter(|timeout| !timeout.is_zero()))
        .cluster(&args.cluster)
        .insecure(args.insecure)
        .on_lost_data(args.on_lost_data.into())
        .snapshot_after(args.snapshot_after.entries, args.snapshot_after.bytes)
        .log_keep(
            args.log_keep.entries.unwrap_or(u64::MAX),
            args.log_keep.bytes.map_or(usize::MAX, |b| usize::try_from(b).unwrap_or(usize::MAX)),
        )
        .checkpoint_after(
            checkpoint.entries.unwrap_or(u64::MAX),
            checkpoint.bytes.unwrap_or(u64::MAX),
            millis(args.checkpoint_idle_ms),
        )
        .max_client_queue_bytes(args.max_client_queue.try_into().unwrap_or(usize::MAX))
        .compare_after(args.compare_after.entries)
        .heartbeat_interval(millis(args.heartbeat_ms))
        .min_election_timeout(millis(args.min_election_timeout_ms))
        .max_election_timeout(millis(args.max_election_timeout_ms));
    if let Some(rate) = args.snapshot_rate {
        builder = builder.snapshot_rate(rate);
    }
    if let Some(id) = &args.id {
        builder = builder.id(id);
    }
    if let Some(address) = &args.advertise {
        builder = builder.advertise(address);
    }
    if let Some(dir) = &args.data_dir {
        builder = builder.data_dir(dir);
    }
    if let Some(peers) = &args.peers {
        builder = builder.peers(peers);
    }
    if let Some(admission) = args.admission {
        builder = builder.admission(admission.into());
    }
    if let Some(bytes) = args.max_retained_log {
        builder = builder.max_retained_log_bytes(bytes);
    }
    if args.no_bootstrap {
        builder = builder.forbid_bootstrap();
    }
    if args.learner {
        builder = builder.learner();
    }
    if args.rejoin {
        builder = builder.rejoin();
    }
    if args.bootstrap || args.dev { builder.bootstrap() } else { builder }
}

/// Describes where the data is stored. Fails if an empty node has no way to get into a cluster.
fn describe_storage(args: &Serve) -> Result<String, Failure> {
    let Some(dir) = &args.data_dir else {
        return Ok("standalone, with data in memory only".to_owned());
    };
    let alone = args.peers.as_ref().is_none_or(Vec::is_empty);
    if alone && !args.bootstrap && !args.wait && !args.no_bootstrap && is_empty(dir) {
        return Err(Failure::usage(format!(
            "{} is empty and no peers are given, so this node cannot form a cluster. If it had \
             data, check that its volume is mounted. Otherwise:\n  \
             list the cluster's nodes:     --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003\n  \
             create a single-node cluster: `skiff init` once, or --bootstrap\n  \
             wait to be added to one:      --wait\n  \
             or keep all data in memory:   --dev, without --data-dir",
            dir.display()
        )));
    }
    Ok(format!("data in {} ({})", dir.display(), filesystem::kind(dir)?))
}

/// Whether `dir` is missing or holds no data. An unreadable one is left for the node to report.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| is_in_empty_directory(&entry.file_name().to_string_lossy()))
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Runs the HTTP server, if one is configured.
async fn serve_http<M: Store>(
    http_server: Option<HttpServer>,
    node: watch::Receiver<Option<Node<M>>>,
) -> Infallible {
    let Some(http_server) = http_server else { return std::future::pending().await };
    output::line(format_args!(
        "serving /metrics, /livez and /readyz at http://{}",
        http_server.address()
    ));
    http_server.serve(node).await
}

/// Prints status changes until the node stops by itself.
async fn report_changes<M: Store>(node: &Node<M>) -> Result<(), NodeError> {
    let (mut watch, mut tracker) = (node.watch(), ChangeTracker::default());
    loop {
        tokio::select! {
            biased;
            Some(status) = watch.next() => tracker.update(&status).iter().for_each(output::line),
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
        let full = || format!("I/O error: {}", platform::disk_full());
        let stopped = |error| is_engine_full(&Failure::node(NodeError::Fatal(error)));
        assert!(is_engine_full(&Failure::start(StartError::Machine { reason: full() })));
        assert!(stopped(ReplicaError::Machine { index: skiff::Index(1), reason: full() }));
        assert!(stopped(ReplicaError::MachineState { action: "keep", reason: full() }));
        assert!(!stopped(ReplicaError::MachineState { action: "keep", reason: "other".into() }));
        assert!(!stopped(ReplicaError::Store { reason: full(), damaged: false }));
    }
}
