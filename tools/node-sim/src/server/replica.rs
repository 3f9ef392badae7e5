//! Starts one replica, observes it, and starts it again when it stops.

use std::{
    fs,
    future::pending,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use skiff::{
    Builder, EndSignal, HostError, Leadership, Node, NodeError, Role, Snapshots, StartError,
    Status, disk::DiskPersistence, internal::ReplicaStartError, storage::StoreError,
};
use skiff_redb::RedbKv;
use tokio::time::sleep;

use super::{RESTART_DELAY, ServerProgram, Supervised};
use crate::{
    engine::{AnyNode, Ledger, REDB_FILE, with_node},
    operator::make_room_for_copy,
    plan::{Engine, GroupId, Restart},
    world::{
        CLUSTER, DATA_DIR, Group, Instance, PORT, Placement, Server, Start, TermLeader, World, lock,
    },
};

/// How long a graceful leader task continues after it was asked to end.
const LAST_JOB: Duration = Duration::from_millis(100);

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
    let mut rejoins = false;
    while !program.is_exiting()
        && let Some(placement) = group.placement(program.server.index)
    {
        interrupt.mark_unchanged();
        let starting = Box::pin(start(program, group.id, &placement, rejoins));
        let Some(started) = program.sometimes_cancelled(starting).await else { continue };
        let node = match started {
            Ok(node) => node,
            Err(error) => {
                if matches!(error, StartError::Replica(ReplicaStartError::Differs { .. })) {
                    *lock(&placement.instance.diverging) = None;
                    rejoins = true;
                } else if handle_start_error(program, group.id, &error) {
                    failures += 1;
                    exit_if_failing(program, group.id, failures);
                }
                sleep(RESTART_DELAY).await;
                continue;
            }
        };
        rejoins = false;
        let replica = Replica { node, instance: placement.instance };
        *lock(&supervised.replica) = Some(replica.clone());
        let running = async {
            tokio::select! {
                () = observe(program, group, &replica) => None,
                _ = interrupt.changed() => *interrupt.borrow(),
            }
        };
        let how = crate::etcd::serve_during(program, &replica.node, running).await;
        let published = lock(&supervised.replica).take();
        drop(published);
        if how == Some(Restart::DropHandles) {
            // The node stops in the background, once the workload has dropped its handles too.
            continue;
        }
        if let Err(error) = with_node!(&replica.node, node => stop(program, node).await) {
            note!("group {} has stopped: {error}", group.id);
            check_stop(program, &replica, &error, how.is_some());
            failures += 1;
            exit_if_failing(program, group.id, failures);
            drop(replica);
            sleep(RESTART_DELAY).await;
        }
    }
}

/// Some failures, such as a failed sync of a host's journal, end only with the process.
pub(super) fn exit_if_failing(program: &ServerProgram, group: GroupId, failures: u32) {
    if program.world.plan.settings.exits_on_error || failures >= 4 {
        program.restart(group, Restart::StopProcess);
    }
}

pub(super) async fn stop<M: Snapshots>(
    program: &ServerProgram,
    node: &Node<M>,
) -> Result<(), NodeError> {
    program.sometimes_cancelled(node.stop()).await;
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
        Start::Init => builder,
        Start::Learner => builder.forbid_bootstrap().peers(world.addresses()).learner(),
        Start::Existing => builder.forbid_bootstrap().peers(world.addresses()),
    }
}

async fn start(
    program: &ServerProgram,
    group: GroupId,
    placement: &Placement,
    rejoins: bool,
) -> Result<AnyNode, StartError> {
    let launch = Launch { program, group, start: &placement.start, rejoins };
    match program.world.plan.engine {
        Engine::Memory => {
            let ledger = Ledger::observed_by(Arc::clone(&placement.instance), program.server.index);
            let add = |builder: Builder| builder.state_machine(ledger.clone()).answer_queries();
            launch.run(add).await.map(AnyNode::Memory)
        }
        Engine::Redb => {
            let add = |builder: Builder| {
                let file = program.directory(group).join(REDB_FILE);
                let open = || RedbKv::open_with_cache(file, 256 << 10);
                builder.state_machine_with(open).answer_queries()
            };
            launch.run(add).await.map(AnyNode::Redb)
        }
        Engine::Etcd => launch.run(crate::etcd::with_store).await.map(AnyNode::Etcd),
    }
}

/// One attempt to start a replica.
struct Launch<'a> {
    program: &'a ServerProgram,
    group: GroupId,
    start: &'a Start,
    rejoins: bool,
}

impl Launch<'_> {
    async fn run<M: Snapshots>(
        &self,
        add_state_machine: impl Fn(Builder) -> Builder<M>,
    ) -> Result<Node<M>, StartError> {
        let ServerProgram { world, server, .. } = self.program;
        let configured = |start| {
            let builder = add_state_machine(builder(self.program, self.group, start));
            world.plan.settings.configure(builder, server.index)
        };
        let mut start = self.start;
        if *start == Start::Init {
            match configured(start).init().await {
                Ok(_) | Err(StartError::AlreadyInitialised { .. }) => start = &Start::Existing,
                Err(error) => return Err(error),
            }
        }
        let mut builder = configured(start);
        if self.rejoins {
            builder = builder.rejoin();
        }
        builder.build()?.start().await
    }
}

/// Applies the manual's remedy. Returns `false` if the error is no failure of the replica.
pub(super) fn handle_start_error(
    program: &ServerProgram,
    group: GroupId,
    error: &StartError,
) -> bool {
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
            | StartError::Store(StoreError::Locked { .. })
            | StartError::Transport(_)
    );
    let is_interrupted =
        matches!(error, StartError::Init(cause) if matches!(**cause, NodeError::Stopped));
    if is_expected || is_interrupted || is_still_running {
        note!("group {group} does not start: {error}");
        return false;
    }
    check_start_error(program.server, error);
    if matches!(error, StartError::Machine { .. }) && error.is_damage() {
        let file = program.directory(group).join(REDB_FILE);
        let _tried_again = program.server.machine.operate(|| fs::remove_file(file));
    }
    // A group that rejoins copies its log out of the journal. No other start may need more space.
    if let StartError::Store(StoreError::Full { path }) = error
        && path.starts_with(Path::new(DATA_DIR).join("aside"))
    {
        make_room_for_copy(program);
    }
    true
}

pub(super) fn check_start_error(server: &Server, error: &StartError) {
    note!("the start has failed: {error}");
    let is_excused = is_excused(server, error.is_damage(), true);
    require!(is_excused, NoStop, "{} does not start on a sound disk: {error}", server.name);
}

pub(super) fn check_stop(
    program: &ServerProgram,
    replica: &Replica,
    error: &NodeError,
    may_be_requested: bool,
) {
    let server = program.server;
    // A new node that cannot store its first state has failed to start.
    let has_joined = lock(&replica.instance.has_joined).contains(&server.index);
    let is_start_or_stop = !has_joined || may_be_requested || program.is_exiting();
    let is_excused = is_excused(server, error.is_damage(), is_start_or_stop);
    require!(is_excused, NoStop, "{} has stopped on a sound disk: {error}", server.name);
}

/// Only a lost file may make a node report corruption, and only that or an I/O error may stop it.
/// A shortage may fail a start, or the last checkpoint of a stop that the program has requested.
pub(super) fn is_excused(
    server: &Server,
    reports_corruption: bool,
    is_start_or_stop: bool,
) -> bool {
    let state = lock(&server.state);
    let may_fail = state.has_had_errors || (state.has_had_shortage && is_start_or_stop);
    state.has_lost_files || (may_fail && !reports_corruption)
}

/// Runs the application's tasks until the node stops.
pub(super) async fn observe(program: &ServerProgram, group: &Group, replica: &Replica) {
    let server = program.server.index;
    let instance = &replica.instance;
    let runs_leader_tasks = program.world.plan.settings.runs_leader_tasks;
    let is_graceful = program.world.plan.settings.has_graceful_tasks;
    with_node!(&replica.node, node => tokio::select! {
        () = follow_status(node, program.world, group, instance, server) => {}
        () = run_leader_task(node, instance, server, is_graceful), if runs_leader_tasks => {}
        _ = node.stopped() => {}
    });
}

async fn follow_status<M: Snapshots>(
    node: &Node<M>,
    world: &World,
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
            let leader = TermLeader { server, term: status.term, priority: status.priority };
            lock(&instance.leaders).insert(status.term, leader);
        }
        if let Some(found) = &status.divergence {
            instance.record_divergence(server, found);
        }
        check_space_reports(world, &status);
    }
}

/// While all volumes have space, no node reports a full disk or limits a hold as if it had one.
fn check_space_reports(world: &World, status: &Status) {
    let name = &status.id;
    if status.disk_full || status.conditions.iter().any(|it| it.code == "disk-full") {
        let reason = &status.writes_refused;
        require!(!world.has_ample_space(), Space, "{name} reports a full disk: {reason:?}");
    }
    // A hold may take all of the free space.
    let limit_min = world.plan.hardware.volume_bytes as u64 / 16;
    let has_default_limit = world.plan.settings.max_feed_hold_bytes.is_none();
    let lowest = status.feed_holds.iter().map(|hold| hold.limit_bytes).min();
    if let Some(limit) = lowest.filter(|limit| has_default_limit && *limit < limit_min) {
        require!(!world.has_ample_space(), Holds, "{name} limits a hold to {limit} bytes");
    }
}

async fn run_leader_task<M: Snapshots>(
    node: &Node<M>,
    instance: &Instance,
    server: usize,
    is_graceful: bool,
) {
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
    let begin = |leadership: Leadership| {
        let applied = node.applied().0;
        lock(&instance.log).record_leader_task(server, leadership.token, applied);
        lock(&instance.leader_tasks).insert(server);
        Running { instance, server }
    };
    let endless = |leadership| async move {
        let _running = begin(leadership);
        pending::<()>().await;
    };
    let graceful = |leadership, end: EndSignal| async move {
        let _running = begin(leadership);
        end.requested().await;
        sleep(LAST_JOB).await;
    };
    let _stopped_or_removed = match is_graceful {
        true => node.while_leader_graceful(graceful).await,
        false => node.while_leader(endless).await,
    };
    // The other tasks continue on a removed node.
    pending::<()>().await;
}
