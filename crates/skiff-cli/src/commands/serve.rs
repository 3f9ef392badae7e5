//! `skiff serve`: one node, until it is asked to end.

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

use skiff::{Builder, Node, NodeError, StartError, storage::StoreError};
use skiff_replica::ReplicaError;
use skiff_wal::backup::is_in_empty_directory;
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

pub(crate) use self::args::{Admission, Serve};
use self::{
    changes::Story,
    engine::{Engine, Store},
    http::Door,
};
use crate::{error::Failure, filesystem, output, platform, signals};

/// So often it is looked whether there is room again.
const ROOM_EVERY: Duration = Duration::from_secs(2);
/// Interval between attempts to lock the data directory.
const LET_GO: Duration = Duration::from_millis(200);

pub(crate) async fn run(args: Serve) -> Result<(), Failure> {
    match (args.engine, &args.data_dir) {
        (Engine::Memory, _) => serve(&args, engine::memory).await,
        (Engine::Redb, Some(dir)) => {
            let cache = usize::try_from(args.engine_cache).unwrap_or(usize::MAX);
            serve(&args, || engine::redb(dir, cache)).await
        }
        (Engine::Redb, None) => {
            Err(Failure::usage("--engine redb keeps a file: give it a --data-dir, or leave it out"))
        }
    }
}

async fn serve<M: Store>(args: &Serve, machine: impl Fn() -> Builder<M>) -> Result<(), Failure> {
    let (asked_to_end, orphaned) = (signals::asked_to_end()?, parent_gone(args.stop_with_stdin));
    let is_over = Cell::new(false);
    let ends = async {
        tokio::select! {
            () = asked_to_end => {}
            () = orphaned => {}
        }
        is_over.set(true);
    };
    let mut ends = pin!(ends);
    platform::allow_many_files();
    let _unhurried = output::Unhurried::begin()?;
    let door = match &args.metrics {
        Some(address) => Some(Door::open(address, args.insecure).await?),
        None => None,
    };
    let (present, node) = watch::channel(None);
    let lives = async {
        let (mut has_run, mut has_said) = (false, false);
        loop {
            let again = live(args, machine(), &present, ends.as_mut()).await;
            present.send_replace(None);
            match again {
                Ok(false) => return Ok(()),
                Ok(true) => has_run = true,
                Err(failure) if is_over.get() => return Err(failure),
                // The node before this one still reads the snapshot that its machine was being given.
                Err(failure) if has_run && is_locked_by_this_process(&failure) => {
                    if !std::mem::replace(&mut has_said, true) {
                        output::line("waits until the node before it has let go of its files");
                    }
                    sleep(LET_GO).await;
                }
                Err(failure) if room_comes(args, &failure, ends.as_mut()).await => has_run = true,
                Err(failure) => return Err(failure),
            }
        }
    };
    tokio::select! {
        done = lives => done,
        never = show(door, node) => match never {},
    }
}

/// Runs the node until it ends. Whether it is to be started once more.
async fn live<M: Store>(
    args: &Serve,
    machine: Builder<M>,
    present: &watch::Sender<Option<Node<M>>>,
    mut ends: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool, Failure> {
    let place = place(args)?;
    let started = tokio::select! {
        started = builder(args, machine).build()?.start() => started,
        () = ends.as_mut() => {
            output::line("stopped before it had started");
            return Ok(false);
        }
    };
    let node = started.map_err(|error| not_started(args, error))?;
    present.send_replace(Some(node.clone()));
    output::line(format_args!(
        "node `{}` of cluster `{}` listens on {}; {place}",
        node.id(),
        node.cluster(),
        node.address().unwrap_or_default(),
    ));
    tokio::select! {
        () = ends => {}
        result = tell(&node) => return match result {
            Err(error) if error.may_begin_anew() => {
                output::line(error);
                Ok(true)
            }
            result => result.map(|()| false).map_err(Failure::node),
        },
    }
    let leads = node.state() == "leader";
    output::line(if leads { "stops, and hands leadership over" } else { "stops" });
    // Nothing is lost by a node that ends at once: it only leaves the others less well prepared.
    signals::unless_interrupted(async { node.stop().await.map_err(Failure::node) }).await?;
    output::line("stopped");
    Ok(false)
}

/// An engine without room ends its node, which can be started again when there is some. Whether that is so, and comes
/// before the program is to end.
async fn room_comes(
    args: &Serve,
    failure: &Failure,
    ends: Pin<&mut impl Future<Output = ()>>,
) -> bool {
    let Some(dir) = args.data_dir.as_ref().filter(|_| is_engine_full(failure)) else {
        return false;
    };
    output::line(failure);
    output::line(format_args!(
        "no space left in {}: make room, the node then starts again by itself",
        dir.display()
    ));
    let room = async {
        sleep(ROOM_EVERY).await;
        while !filesystem::has_room(dir) {
            sleep(ROOM_EVERY).await;
        }
    };
    tokio::select! {
        () = room => true,
        () = ends => false,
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
    matches!(
        failure.error.downcast_ref(),
        Some(StartError::Store(StoreError::Locked { holder, .. })) if holder.contains("this process")
    )
}

/// Why it did not start, and the commands that help where that is not said yet.
fn not_started(args: &Serve, error: StartError) -> Failure {
    if let StartError::Store(StoreError::Full { path }) = &error {
        return Failure::failed(format!(
            "no space left for {}: free some space, then start the node again",
            path.display()
        ));
    }
    let is_anothers = error.is_of_another_machine();
    let failure = Failure::start(error);
    let Some(dir) = args.data_dir.as_ref().filter(|_| is_anothers) else { return failure };
    let (file, dir) = (engine::file(dir), dir.display());
    let file = file.display();
    Failure::new(
        failure.exit,
        format_args!(
            "{failure}. To set the engine's file aside, so that the node fills a new one:\n  \
             mv {file} {file}.old\n  \
             skiff serve --engine redb --data-dir {dir} ... (all else as before)"
        ),
    )
}

fn builder<M: Store>(args: &Serve, machine: Builder<M>) -> Builder<M> {
    let millis = Duration::from_millis;
    let checkpoint = args.checkpoint_after;
    let mut builder = machine
        .answer_queries()
        .listen(&args.listen)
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

/// Where the data is, in words; an error if the node would not know what to do there.
fn place(args: &Serve) -> Result<String, Failure> {
    let Some(dir) = &args.data_dir else {
        return Ok("it keeps its data in memory, and alone".to_owned());
    };
    let alone = args.peers.as_ref().is_none_or(Vec::is_empty);
    if alone && !args.bootstrap && !args.wait && !args.no_bootstrap && is_empty(dir) {
        return Err(Failure::usage(format!(
            "{} is empty, and no peers are named: there is nobody to form a cluster with. If this \
             node had data, check that its volume is mounted. Otherwise\n  \
             name the nodes of the cluster:    --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003\n  \
             or create one of this node alone: `skiff init` once, or --bootstrap\n  \
             or wait until a cluster invites it:  --wait\n  \
             or keep everything in memory:     --dev, without --data-dir",
            dir.display()
        )));
    }
    Ok(format!("its data is in {} ({})", dir.display(), filesystem::kind(dir)?))
}

/// Whether nothing was ever kept there. What cannot be looked into is left to the node, which says
/// why it cannot be used.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| is_in_empty_directory(&entry.file_name().to_string_lossy()))
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Answers at the door, if there is one.
async fn show<M: Store>(door: Option<Door>, node: watch::Receiver<Option<Node<M>>>) -> Infallible {
    let Some(door) = door else { return std::future::pending().await };
    output::line(format_args!("shows /metrics, /livez and /readyz at http://{}", door.address()));
    door.serve(node).await
}

/// Tells what happens to the node until it ends by itself.
async fn tell<M: Store>(node: &Node<M>) -> Result<(), NodeError> {
    let (mut watch, mut story) = (node.watch(), Story::default());
    loop {
        tokio::select! {
            biased;
            Some(status) = watch.next() => story.news(&status).iter().for_each(output::line),
            ended = node.stopped() => return ended,
        }
    }
}

/// Ends with the parent that holds the other end of stdin; never if that is not wanted.
async fn parent_gone(watched: bool) {
    if !watched {
        return std::future::pending().await;
    }
    let (gone, parent) = oneshot::channel();
    // A thread, since the runtime would wait for a blocking read at the end.
    std::thread::spawn(move || {
        let _closed = io::copy(&mut io::stdin().lock(), &mut io::sink());
        let _ended = gone.send(());
    });
    let _thread_gone = parent.await;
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
