//! The end of a run, after all faults and procedures.
//!
//! 1. Every group must serve every client, and every call of the plan must return. If a flood has
//!    filled a volume behind a feed hold, the consumer catches up first.
//! 2. Every replica must be ready, have the group's state and deliver the held feed. Timers must
//!    fire, one leader task must run, and space must have returned.
//! 3. All servers lose power or stop, and start again. The clients read all keys once more.
//! 4. The records of all groups are checked.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use skiff::{Consistency, FeedError, HostError, Node};
use skiff_sim_kernel::now;
use tokio::time::sleep;

use crate::{
    client::ClientProgram,
    engine::{AnyNode, KEYS, KvMachine, TIMER_KEY, with_node},
    operator::{files_below, hold, on_server, persist, persist_within, readmit, release},
    plan::{Action, Ending, Engine, Fault, Plan, Topology},
    server::ServerProgram,
    workload::{self, Caller, Freshness, feed, host::FIRST_SCRATCH},
    world::{ClientMachine, Group, Instance, Outbox, Server, World, lock},
};

/// Longer than any timeout of a call, including those of the calls that it is made of.
const CALLS_END_WITHIN: Duration = Duration::from_secs(120);
/// Enough for several elections on a host.
const SERVES_WITHIN: Duration = Duration::from_secs(30);
const COPYING: &str = "feed-hold-copying";
const LINEARIZABLE: Freshness =
    Freshness { consistency: Consistency::Linearizable, staleness: Duration::ZERO };

pub(crate) async fn check(world: &'static World) {
    note!("the ending begins");
    for_each_group(world, |group| serve_clients(world, group, &world.clients)).await;
    wait_for_calls(world).await;
    for_each_group(world, |group| check_replicas(world, group)).await;
    join_all(world.servers.iter().map(|server| check_space(world, server))).await;

    restart_all(world).await;
    for_each_group(world, |group| serve_clients(world, group, &world.clients[..1])).await;
    crate::etcd::check(world).await;
    for group in world.groups.values() {
        check_records(world, group);
    }
}

async fn for_each_group<F: Future>(world: &'static World, check: impl Fn(&'static Group) -> F) {
    join_all(world.groups.values().map(check)).await;
}

async fn serve_clients(
    world: &'static World,
    group: &'static Group,
    clients: &'static [ClientMachine],
) {
    if world.plan.engine == Engine::Etcd {
        return crate::etcd::serve_clients(world, clients).await;
    }
    let read_and_write = move |program: Arc<ClientProgram>| async move {
        let mut caller = Caller { world, group, rng: Rng::with_seed(world.unique().into()) };
        let client = program.of(group.id);
        for key in 0..KEYS {
            let query = workload::client::query(&caller, &client, None, key, LINEARIZABLE);
            query.await.map_err(|error| error.to_string())?;
        }
        let op = caller.put();
        let limit = world.plan.settings.command_timeout();
        let completed = caller.command(op, limit, client.command(op.command())).await;
        completed.error.map_or(Ok(()), |error| Err(error.to_string()))
    };
    for client in clients {
        let attempt = || async {
            let served = client.program.run(read_and_write).await.expect("it never ends");
            if served.is_err() && world.plan.has_flood() {
                advance_holds(world, Consumers::MayRun).await;
            }
            served
        };
        persist_within(
            SERVES_WITHIN + wait_for_checkpoint(&world.plan),
            &format!("serve {} from group {}", client.name, group.id),
            attempt,
        )
        .await;
    }
}

/// Whether a consumer of the plan can still be reading from an old cursor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consumers {
    MayRun,
    HaveEnded,
}

/// Keeps a hold that has filled a volume from stalling a procedure. The plan's other calls must have
/// returned.
pub(crate) async fn consume_during_procedures(world: &'static World) {
    loop {
        sleep(SERVES_WITHIN).await;
        if world.plan.has_flood() {
            advance_holds(world, Consumers::HaveEnded).await;
        }
    }
}

/// Does what the error `ENOSPC` asks for, and a copy of the held feed that lacks space. On a host, any
/// group's hold takes space.
async fn advance_holds(world: &'static World, consumers: Consumers) {
    for group in world.groups.values() {
        let servers: Vec<_> = group.servers().iter().map(|index| &world.servers[*index]).collect();
        let mut is_copy_crowded = false;
        for server in &servers {
            is_copy_crowded |=
                is_nearly_full(world, server) && has_condition(server, group, COPYING).await;
        }
        let advance = move |program: Arc<ServerProgram>| async move {
            let replica = program.replica(group.id).ok_or("its node is down")?;
            let instance = &replica.instance;
            match &replica.node {
                AnyNode::Memory(node) => advance_hold(&program, node, instance, consumers).await,
                AnyNode::Redb(node) => advance_hold(&program, node, instance, consumers).await,
                AnyNode::Etcd(_) => Ok(()),
            }
        };
        for server in servers {
            let can_help_copy = is_copy_crowded && !has_condition(server, group, COPYING).await;
            if can_help_copy || has_condition(server, group, "disk-full").await {
                let _is_retried = on_server(server, advance).await;
            }
        }
    }
}

/// The volume can be too full for a chunk while the log still has space in its own files.
fn is_nearly_full(world: &World, server: &Server) -> bool {
    server.machine.used_bytes() > world.plan.hardware.volume_bytes / 4 * 3
}

async fn has_condition(server: &'static Server, group: &'static Group, code: &'static str) -> bool {
    let check = move |program: Arc<ServerProgram>| async move {
        let replica = program.replica(group.id).ok_or("its node is down")?;
        let status = with_node!(&replica.node, node => node.status().await);
        Ok(status.conditions.iter().any(|condition| condition.code == code))
    };
    on_server(server, check).await.unwrap_or(false)
}

async fn advance_hold<M: KvMachine>(
    program: &ServerProgram,
    node: &Node<M>,
    instance: &Instance,
    consumers: Consumers,
) -> Result<(), String> {
    if node.status().await.feed_holds.iter().all(|hold| hold.name != feed::HOLD) {
        return Ok(());
    }
    if consumers == Consumers::MayRun {
        wait_for_calls(program.world).await;
    }
    let cursor = node.cursor();
    check_held_feed(program, node, instance).await?;
    node.hold_feed(feed::HOLD, cursor).await.map_err(|error| error.to_string())
}

/// After floods, the space that redb's next checkpoint may need can exceed the free space. The node
/// then refuses commands until that checkpoint is due, as the manual states.
fn wait_for_checkpoint(plan: &Plan) -> Duration {
    let may_wait = plan.engine == Engine::Redb && plan.has_flood();
    let idle_ms = plan.settings.checkpoint_when_idle_ms.filter(|_| may_wait);
    Duration::from_millis(idle_ms.unwrap_or(0))
}

pub(crate) async fn wait_for_calls(world: &World) {
    let poll = Duration::from_millis(250);
    let mut waited = Duration::ZERO;
    while let Some(call) = world.calls.oldest() {
        require!(waited < CALLS_END_WITHIN, NoHang, "this has not returned: {call}");
        sleep(poll).await;
        waited += poll;
    }
}

async fn check_replicas(world: &'static World, group: &'static Group) {
    let check = move |program: Arc<ServerProgram>| async move {
        let replica = program.replica(group.id).ok_or("its node is down")?;
        let probe = with_node!(&replica.node, node => node.readiness(Duration::from_secs(3)).await);
        probe.map_err(|error| error.to_string())?;
        match &replica.node {
            AnyNode::Memory(node) => check_replica(&program, group, node, &replica.instance).await,
            AnyNode::Redb(node) => check_replica(&program, group, node, &replica.instance).await,
            AnyNode::Etcd(_) => Ok(()),
        }
    };
    for server in group.servers().into_iter().map(|index| &world.servers[index]) {
        readmit(world, group, server).await;
        let step = format!("check group {} on {}", group.id, server.name);
        persist(&step, || on_server(server, check)).await;
    }
    if world.plan.settings.runs_leader_tasks {
        let count_tasks = || async {
            let mut running = lock(&group.instance().leader_tasks).clone();
            // A replica that was deleted after a crash has left its entry behind.
            running.retain(|server| group.placement(*server).is_some());
            if running.len() == 1 { Ok(()) } else { Err(running) }
        };
        persist(&format!("run one leader task in group {}", group.id), count_tasks).await;
    }
}

async fn check_replica<M: KvMachine>(
    program: &ServerProgram,
    group: &'static Group,
    node: &Node<M>,
    instance: &Instance,
) -> Result<(), String> {
    let world = program.world;
    let mut caller = Caller { world, group, rng: Rng::with_seed(world.unique().into()) };
    let read = workload::node::read(&mut caller, node, instance, LINEARIZABLE);
    read.await.map_err(|error| error.to_string())?;
    if world.plan.engine == Engine::Memory {
        let timer = node.read(Consistency::Local, |machine| machine.value(TIMER_KEY.into())).await;
        if !matches!(timer, Ok(None)) {
            return Err(format!("the timer has not fired: {timer:?}"));
        }
    }
    check_held_feed(program, node, instance).await
}

/// An acknowledged hold must exist, and the replica must deliver everything after it.
async fn check_held_feed<M: KvMachine>(
    program: &ServerProgram,
    node: &Node<M>,
    instance: &Instance,
) -> Result<(), String> {
    let name = &program.server.name;
    let Outbox { held, created_by, may_be_released, .. } = *lock(&instance.outbox);
    if held.is_none() || may_be_released {
        return Ok(());
    }
    let holds = node.feed_holds().await.map_err(|error| error.to_string())?;
    let Some(&cursor) = holds.get(feed::HOLD) else { fail!(Holds, "{name} has lost the hold") };
    let end = node.applied().0;
    let delivered = async {
        let mut feed = node.feed_from(cursor).await?;
        feed::read_through(&mut feed, instance, end, Duration::from_secs(30)).await?;
        Ok::<_, FeedError>(feed.cursor().index().0)
    };
    match delivered.await {
        Ok(reached) if reached >= end => {}
        // A checkpoint that precedes the hold does not wait for a history that cannot be saved.
        Err(FeedError::HistoryLost { through, .. })
            if through.0 < created_by && lock(&program.server.state).has_had_shortage => {}
        _ if may_lose_held_feed(program.world) => {}
        result => fail!(Holds, "{name} cannot deliver the feed from {cursor} to {end}: {result:?}"),
    }
    Ok(())
}

/// A hold may have a limit of size, and corruption ends it.
fn may_lose_held_feed(world: &World) -> bool {
    world.plan.settings.max_feed_hold_bytes.is_some()
        || world.servers.iter().any(|server| lock(&server.state).has_lost_files)
}

/// Deleted groups and deleted files must take no space.
async fn check_space(world: &'static World, server: &'static Server) {
    let measure = move |program: Arc<ServerProgram>| async move {
        if let Some(host) = &program.host {
            for group in host.groups() {
                if group >= FIRST_SCRATCH {
                    match host.force_delete(group).await {
                        Ok(()) | Err(HostError::UnknownGroup { .. }) => {}
                        Err(error) => return Err(program.handle_host_error(&error)),
                    }
                } else if world.groups[&group].placement(server.index).is_none() {
                    fail!(Space, "{} stores the deleted group {group}", server.name);
                }
            }
            for group in world.groups.values().filter(|it| it.placement(server.index).is_none()) {
                let directory = program.directory(group.id);
                let left = server.machine.operate(|| files_below(&directory));
                require!(left.is_empty(), Space, "{} has kept {left:?}", server.name);
            }
        }
        Ok(())
    };
    persist(&format!("free the space of {}", server.name), || on_server(server, measure)).await;

    // A displaced redb file stays open until its node restarts.
    let is_displacement =
        |action: &Action| matches!(action, Action::Fault(_, Fault::DisplaceEngineFile { .. }));
    if world.plan.steps.iter().any(|step| is_displacement(&step.action)) {
        return;
    }
    let is_all_visible = || async {
        let hidden = server.machine.deleted_bytes();
        if hidden == 0 { Ok(()) } else { Err(format!("deleted files take {hidden} bytes")) }
    };
    persist(&format!("free the space of {}", server.name), is_all_visible).await;
}

/// A node looks for its files about once a second. A host has ten of its sleeping groups do so each
/// second, and pauses for five after the last. Only then is the state saved. An earlier power cut
/// rightly loses the data of a sole voter.
async fn let_nodes_notice_lost_files(world: &World) {
    let noticed_within = match world.plan.topology {
        Topology::Nodes => Duration::from_secs(3),
        Topology::Hosts => Duration::from_secs(6 + world.groups.len().div_ceil(10) as u64),
    };
    // A step can run later than planned.
    let losses = world.servers.iter().filter_map(|server| lock(&server.state).files_changed_at);
    let Some(last_loss) = losses.max() else { return };
    let noticed_at = last_loss + noticed_within;
    if noticed_at > now() {
        sleep(noticed_at.saturating_sub(now())).await;
    }
}

async fn restart_all(world: &'static World) {
    note!("all servers go down: {:?}", world.plan.ending);
    let has_displaced_files =
        world.servers.iter().filter(|it| lock(&it.state).has_lost_files).count() > 1;
    if world.plan.ending == Ending::PowerCut && !has_displaced_files {
        if world.plan.voters == 1 {
            let_nodes_notice_lost_files(world).await;
        }
        for server in &world.servers {
            server.machine.cut_power();
        }
        return;
    }
    join_all(world.servers.iter().map(hold)).await;
    for server in &world.servers {
        server.machine.cut_power();
        release(server);
    }
}

fn check_records(world: &World, group: &Group) {
    note!("checks the records of group {}", group.id);
    let current = group.instance().number;
    for instance in group.instances() {
        let history = lock(&group.history);
        let log = lock(&instance.log);
        log.check();
        let is_complete = instance.number == current && world.plan.engine == Engine::Memory;
        history.check_outcomes(instance.number, &log, is_complete);
        history.check_linearizable(instance.number, instance.initial);
    }
}
