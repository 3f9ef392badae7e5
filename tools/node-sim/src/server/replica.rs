//! Starts one replica, observes it, and starts it again when it stops.

use std::{fs, future::pending, path::PathBuf, sync::Arc};

use skiff::{
    Builder, HostError, Node, NodeError, ReplicaStartError, Role, Snapshots, StartError,
    disk::DiskPersistence,
};
use skiff_redb::RedbKv;
use tokio::time::sleep;

use super::{RESTART_DELAY, ServerProgram, Supervised};
use crate::{
    engine::{AnyNode, Ledger, REDB_FILE, with_node},
    plan::{Engine, GroupId, Restart},
    world::{CLUSTER, DATA_DIR, Group, Instance, PORT, Placement, Server, Start, lock},
};

/// A running node, and the instance that it was started for.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) node: AnyNode,
    pub(crate) instance: Arc<Instance>,
}

/// Runs a group's replica for as long as it is placed on this server.
pub(super) async fn supervise(program: &ServerProgram, group: &Group, supervised: &Supervised) {
    let mut interrupt = supervised.interrupt.subscribe();
    let mut failures = 0;
    while !program.is_exiting()
        && let Some(placement) = group.placement(program.server.index)
    {
        interrupt.mark_unchanged();
        let node = match start(program, group.id, &placement).await {
            Ok(node) => node,
            Err(error) => {
                if handle_start_error(program, group.id, &error) {
                    failures += 1;
                    exit_if_failing(program, group.id, failures);
                }
                sleep(RESTART_DELAY).await;
                continue;
            }
        };
        let replica = Replica { node, instance: placement.instance };
        *lock(&supervised.replica) = Some(replica.clone());
        let how = tokio::select! {
            () = observe(program, group, &replica) => None,
            _ = interrupt.changed() => *interrupt.borrow(),
        };
        let published = lock(&supervised.replica).take();
        drop(published);
        if how == Some(Restart::DropHandles) {
            // The node stops in the background, once the workload has dropped its handles too.
            continue;
        }
        if let Err(error) = with_node!(&replica.node, node => stop(node).await) {
            note!("group {} has stopped: {error}", group.id);
            check_stop_error(program.server, &error);
            failures += 1;
            exit_if_failing(program, group.id, failures);
            drop(replica);
            sleep(RESTART_DELAY).await;
        }
    }
}

/// Some failures, such as a failed sync of a host's journal, end only with the process.
fn exit_if_failing(program: &ServerProgram, group: GroupId, failures: u32) {
    if program.world.plan.settings.exits_on_error || failures >= 4 {
        program.restart(group, Restart::StopProcess);
    }
}

async fn stop<M: Snapshots>(node: &Node<M>) -> Result<(), NodeError> {
    loop {
        match node.stop().await {
            Err(NodeError::StopTimeout(_)) => {}
            result => return result,
        }
    }
}

impl ServerProgram {
    /// The directory of a group's snapshots and redb file.
    pub(crate) fn directory(&self, group: GroupId) -> PathBuf {
        self.host.as_ref().and_then(|host| host.group_dir(group)).unwrap_or_else(|| DATA_DIR.into())
    }
}

fn builder(program: &ServerProgram, group: GroupId, start: &Start) -> Builder {
    let ServerProgram { world, server, host, .. } = program;
    let builder = match host {
        Some(host) => host.group(group),
        None => {
            let builder = Node::builder()
                .id(&server.name)
                .cluster(CLUSTER)
                .listen(format!("0.0.0.0:{PORT}"))
                .advertise(server.address.as_str())
                .insecure(true)
                .max_connections(256);
            match world.plan.settings.segment_bytes {
                Some(bytes) => {
                    builder.persistence(DiskPersistence::new(DATA_DIR).segment_size(bytes))
                }
                None => builder.data_dir(DATA_DIR),
            }
        }
    };
    match start {
        Start::WithPeers(peers) => builder.peers(peers.clone()),
        Start::Bootstrap => builder.bootstrap(),
        Start::Existing => builder.forbid_bootstrap().peers(world.addresses()),
    }
}

async fn start(
    program: &ServerProgram,
    group: GroupId,
    placement: &Placement,
) -> Result<AnyNode, StartError> {
    let builder = builder(program, group, &placement.start);
    let settings = &program.world.plan.settings;
    let server = program.server.index;
    match program.world.plan.engine {
        Engine::Memory => {
            let builder =
                builder.state_machine(Ledger::observed_by(Arc::clone(&placement.instance)));
            settings.configure(builder.answer_queries(), server).start().await.map(AnyNode::Memory)
        }
        Engine::Redb => {
            let file = program.directory(group).join(REDB_FILE);
            let builder = builder.state_machine_with(|| RedbKv::open_with_cache(file, 256 << 10));
            settings.configure(builder.answer_queries(), server).start().await.map(AnyNode::Redb)
        }
        Engine::Etcd => {
            let builder = builder.state_machine(skiff_etcd::Store::new());
            settings.configure(builder, server).start().await.map(AnyNode::Etcd)
        }
    }
}

/// Applies the manual's remedy. Returns `false` if the error is no failure of the replica.
fn handle_start_error(program: &ServerProgram, group: GroupId, error: &StartError) -> bool {
    let is_expected = matches!(
        error,
        // The operator deletes a removed replica, and the program is stopping its host.
        StartError::Replica(ReplicaStartError::Removed { .. })
            | StartError::Host(HostError::Stopped)
    );
    // A node whose handles were dropped keeps its directory and its port until it has stopped.
    let is_still_running = matches!(
        error,
        StartError::Host(HostError::Running { .. })
            | StartError::Store(skiff::storage::StoreError::Locked { .. })
            | StartError::Transport(_)
    );
    if is_expected || is_still_running {
        note!("group {group} does not start: {error}");
        return false;
    }
    check_start_error(program.server, error);
    if matches!(error, StartError::Machine { .. }) && error.is_damage() {
        let _tried_again = fs::remove_file(program.directory(group).join(REDB_FILE));
    }
    true
}

pub(super) fn check_start_error(server: &Server, error: &StartError) {
    note!("the start has failed: {error}");
    let is_excused = is_excused(server, error.is_damage());
    require!(is_excused, NoStop, "{} does not start on a sound disk: {error}", server.name);
}

fn check_stop_error(server: &Server, error: &NodeError) {
    let is_excused = is_excused(server, error.is_damage());
    require!(is_excused, NoStop, "{} has stopped on a sound disk: {error}", server.name);
}

/// An I/O error may stop a node, but only a lost file may make it report corruption.
fn is_excused(server: &Server, reports_corruption: bool) -> bool {
    let state = lock(&server.state);
    state.has_lost_files || (state.has_had_errors && !reports_corruption)
}

/// Runs the application's tasks until the node stops.
async fn observe(program: &ServerProgram, group: &Group, replica: &Replica) {
    let server = program.server.index;
    let instance = &replica.instance;
    let runs_leader_tasks = program.world.plan.settings.runs_leader_tasks;
    with_node!(&replica.node, node => tokio::select! {
        () = follow_status(node, group, instance, server) => {}
        () = run_leader_task(node, instance, server), if runs_leader_tasks => {}
        _ = node.stopped() => {}
    });
}

async fn follow_status<M: Snapshots>(
    node: &Node<M>,
    group: &Group,
    instance: &Instance,
    server: usize,
) {
    let mut watch = node.watch();
    while let Some(status) = watch.next().await {
        if status.is_ready() {
            lock(&instance.has_joined).insert(server);
        }
        if status.role() == Role::Leader {
            group.set_leader(server);
        }
    }
}

async fn run_leader_task<M: Snapshots>(node: &Node<M>, instance: &Instance, server: usize) {
    struct Running<'a> {
        instance: &'a Instance,
        server: usize,
    }
    impl Drop for Running<'_> {
        fn drop(&mut self) {
            lock(&self.instance.leader_tasks).remove(&self.server);
        }
    }

    // A killed process has left its entry behind.
    lock(&instance.leader_tasks).remove(&server);
    let _stopped = node
        .while_leader(|leadership| async move {
            let applied = node.applied().0;
            lock(&instance.log).record_leader_task(server, leadership.token, applied);
            lock(&instance.leader_tasks).insert(server);
            let _running = Running { instance, server };
            pending::<()>().await;
        })
        .await;
}
