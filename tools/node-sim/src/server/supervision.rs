//! Runs a host's replicas with `Host::supervise`, as the guide to groups teaches.
//!
//! The supervisor starts, restarts and deletes the replicas. The program only makes a newly placed
//! replica start, observes each node that the supervisor hands over, and applies the manual's
//! remedies for a replica that keeps failing.

use std::{fs, sync::Arc, time::Duration};

use skiff::{Builder, GroupStatus, Host, Node, Snapshots, StartError, Supervisor};
use skiff_redb::RedbKv;
use tokio::time::{sleep, timeout};

use super::{
    RESTART_DELAY, Replica, ServerProgram, Supervised,
    replica::{check_stop, exit_if_failing, handle_start_error, is_excused, observe, stop},
};
use crate::{
    engine::{AnyNode, Ledger, REDB_FILE, with_node},
    operator::make_room_for_copy,
    plan::{Engine, GroupId, Restart},
    world::{Group, Start, lock},
};

/// The program exits after so many checks in a row have found a failed replica. Some failures, such
/// as a failed sync of the journal, end only with the process.
const FAILED_CHECKS_MAX: u32 = 8;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) enum AnySupervisor {
    Memory(Supervisor<Ledger>),
    Redb(Supervisor<RedbKv>),
}

impl AnySupervisor {
    pub(super) fn get(&self, group: GroupId) -> Option<AnyNode> {
        match self {
            Self::Memory(supervisor) => supervisor.get(group).map(AnyNode::Memory),
            Self::Redb(supervisor) => supervisor.get(group).map(AnyNode::Redb),
        }
    }

    /// Creates the group with `founders`, or else starts a replica that may be empty.
    async fn start(&self, group: GroupId, founders: Option<Vec<String>>) -> Result<(), StartError> {
        match (self, founders) {
            (Self::Memory(it), Some(hosts)) => it.create(group, hosts).await.map(drop),
            (Self::Redb(it), Some(hosts)) => it.create(group, hosts).await.map(drop),
            (Self::Memory(it), None) => it.start(group).await.map(drop),
            (Self::Redb(it), None) => it.start(group).await.map(drop),
        }
    }
}

/// Starts the supervisor, which starts the stored replicas.
pub(super) fn begin(program: &Arc<ServerProgram>) {
    let ServerProgram { world, server, .. } = **program;
    let host = program.host.clone().expect("a supervised plan has hosts");
    let supervisor = if world.plan.engine == Engine::Memory {
        let add = move |group, builder: Builder| {
            let ledger = Ledger::observed_by(world.groups[&group].instance(), server.index);
            builder.state_machine(ledger).answer_queries()
        };
        AnySupervisor::Memory(supervise(program, &host, add, AnyNode::Memory))
    } else {
        let own = host.clone();
        let add = move |group, builder: Builder| {
            let file = own.group_dir(group).expect("it has a directory").join(REDB_FILE);
            builder.state_machine_with(|| RedbKv::open_with_cache(file, 256 << 10)).answer_queries()
        };
        AnySupervisor::Redb(supervise(program, &host, add, AnyNode::Redb))
    };
    program.supervisor.get_or_init(|| supervisor);
    tokio::spawn(remedy_failures(Arc::clone(program), host));
}

fn supervise<M: Snapshots>(
    program: &Arc<ServerProgram>,
    host: &Host,
    add_state_machine: impl Fn(GroupId, Builder) -> Builder<M> + Send + Sync + 'static,
    erase: fn(Node<M>) -> AnyNode,
) -> Supervisor<M> {
    let ServerProgram { world, server, .. } = **program;
    let configure = move |group, builder| {
        let builder = add_state_machine(group, builder).peers(world.addresses());
        world.plan.settings.configure(builder, server.index)
    };
    let supervisor = host.supervise(configure).expect("the host has just started");
    // The program owns the supervisor, so a strong reference would keep both alive.
    let program = Arc::downgrade(program);
    supervisor.on_start(move |group, node| {
        let program = program.upgrade();
        async move {
            let Some(program) = program else { return };
            let group = &world.groups[&group];
            let replica = Replica { node: erase(node.clone()), instance: group.instance() };
            observe(&program, group, &replica).await;
            if let Err(error) = node.stopped().await {
                // The operator and the faults stop a supervised node without this task's knowledge.
                check_stop(&program, &replica, &error, true);
            }
        }
    });
    supervisor
}

/// Starts a placed replica until it has joined, and restarts it at a fault's request.
pub(super) async fn follow(
    program: &ServerProgram,
    supervisor: &AnySupervisor,
    group: &Group,
    supervised: &Supervised,
) {
    let server = program.server;
    let mut interrupt = supervised.interrupt.subscribe();
    let mut was_stopped = false;
    let mut failures = 0;
    while !program.is_exiting()
        && let Some(placement) = group.placement(server.index)
    {
        let has_joined = lock(&placement.instance.has_joined).contains(&server.index);
        if was_stopped || !has_joined {
            let founders = match placement.start {
                Start::WithPeers(peers) => Some(peers),
                Start::Bootstrap | Start::Init => Some(vec![server.address.clone()]),
                Start::Learner | Start::Existing => None,
            };
            match program.sometimes_cancelled(Box::pin(supervisor.start(group.id, founders))).await
            {
                Some(Ok(())) => was_stopped = false,
                Some(Err(error)) if handle_start_error(program, group.id, &error) => {
                    failures += 1;
                    exit_if_failing(program, group.id, failures);
                }
                Some(Err(_)) | None => {}
            }
        }
        // A replica that has joined needs nothing further from the program.
        let pause = if was_stopped || !has_joined { RESTART_DELAY } else { Duration::MAX };
        if timeout(pause, interrupt.changed()).await.is_ok()
            && let Some(node) = supervisor.get(group.id)
        {
            with_node!(&node, node => drop(stop(program, node).await));
            was_stopped = true;
        }
    }
}

/// Does what an operator does after `skiff hosts` has reported a failed replica.
async fn remedy_failures(program: Arc<ServerProgram>, host: Host) {
    let mut failed_checks = 0;
    while !program.is_exiting() {
        sleep(CHECK_INTERVAL).await;
        let mut failed = host.status().groups;
        failed.retain(|replica| replica.last_error.is_some());
        for replica in &failed {
            remedy(&program, &host, replica).await;
        }
        failed_checks = if failed.is_empty() { 0 } else { failed_checks + 1 };
        if failed_checks >= FAILED_CHECKS_MAX {
            program.restart(1, Restart::StopProcess);
        }
    }
}

async fn remedy(program: &ServerProgram, host: &Host, replica: &GroupStatus) {
    let ServerProgram { world, server, .. } = *program;
    let GroupStatus { group, last_error, .. } = replica;
    note!("group {group} has failed: {last_error:?}");
    let is_excused = is_excused(server, false, true);
    require!(is_excused, NoStop, "{} has failed on a sound disk: {last_error:?}", server.name);
    if replica.running {
        return;
    }
    if replica.standing == "differs" {
        // This comes first, because a deletion can take effect although it fails or never returns.
        // No later check would then find the replica.
        *lock(&world.groups[group].instance().diverging) = None;
        // The next check retries a deletion that fails.
        let outcome = host.force_delete(*group).await;
        note!("the deletion of group {group} has returned {outcome:?}");
        return;
    }
    // A group that rejoins copies its log out of the journal.
    make_room_for_copy(program);
    // The error has no type here, but the engine's file is the only one that needs a remedy.
    if lock(&server.state).has_lost_files {
        let file = program.directory(*group).join(REDB_FILE);
        let _tried_again = server.machine.operate(|| fs::remove_file(file));
    }
}
