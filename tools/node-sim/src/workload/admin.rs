//! The calls of a `Node` that work with every state machine.

use std::{panic::resume_unwind, time::Duration};

use futures_util::StreamExt;
use skiff::{
    CommandError, Comparison, Condition, Consistency, Cursor, Impact, Index, InstanceId, Node,
    Snapshots,
};
use tokio::time::{sleep, timeout};

use super::Caller;
use crate::{
    plan::{Action, Procedure},
    server::ServerProgram,
    world::{CLUSTER, DATA_DIR},
};

pub(super) async fn snapshot<M: Snapshots>(caller: &Caller, node: &Node<M>) {
    let taken = caller.timely(node.options().change_timeout, node.snapshot()).await;
    note!("group {}: snapshot: {taken:?}", caller.group.id);
}

pub(super) fn check_comparison(caller: &Caller, result: Result<Comparison, CommandError>) {
    let plan = &caller.world.plan;
    if let Ok(Comparison { index, equal, mut different, .. }) = result {
        if plan
            .steps
            .iter()
            .any(|step| matches!(step.action, Action::Procedure(Procedure::Diverge)))
        {
            // Without a majority, the comparison cannot tell which side has diverged.
            let victim = &caller.world.servers[plan.victim].name;
            different.retain(|name| name != victim && !equal.is_empty());
        }
        require!(different.is_empty(), EqualStates, "{different:?} have diverged at {index}");
    }
}

pub(super) async fn transfer<M: Snapshots>(caller: &mut Caller, node: &Node<M>) {
    let to = caller.rng.bool().then(|| caller.server_name());
    let result = caller.timely(node.options().command_timeout, node.transfer_leadership(to)).await;
    note!("group {}: transfer to {to:?}: {result:?}", caller.group.id);
}

/// Makes the node more or less fit to lead, and undoes that later, also if the call is cancelled.
pub(super) async fn prefer<M: Snapshots>(caller: &mut Caller, node: &Node<M>) {
    struct Undo<'a, M: Snapshots>(&'a Node<M>);
    impl<M: Snapshots> Drop for Undo<'_, M> {
        fn drop(&mut self) {
            self.0.set_available(true);
            self.0.report("workload", Vec::new());
        }
    }

    let _undo = Undo(node);
    match caller.rng.u32(..4) {
        0 => node.set_priority(caller.rng.u32(..100_000)),
        1 => node.set_last_resort(caller.rng.bool()),
        2 => node.set_available(false),
        _ => node.report("workload", vec![Condition::new("busy", Impact::Unready, "busy", "wait")]),
    }
    sleep(caller.duration(4_000)).await;
}

pub(super) async fn inspect<M: Snapshots>(
    caller: &mut Caller,
    program: &ServerProgram,
    node: &Node<M>,
) {
    let server = program.server;
    let names = [node.id(), node.cluster()];
    require!(names == [&server.name, CLUSTER], Mistakes, "a node reports the names {names:?}");
    let term = node.term();
    let node_id = node.node_id();
    let status = node.status().await;
    let is_same_node = status.node_id() == node_id;
    require!(status.term >= term || !is_same_node, Mistakes, "term {term} became {}", status.term);
    let facts = format!("{:?} {:?} {:?}", node.role(), node.leader(), node.address());
    let peers = node.peers().len();
    let instance = node.instance();
    note!("group {}: {facts}, {peers} peers, {instance:?}", caller.group.id);

    let limit = caller.duration(2_000);
    match caller.rng.u32(..6) {
        0 => drop(caller.timely(limit, node.readiness(limit)).await),
        1 => drop(caller.timely(limit, node.ready_within(limit)).await),
        2 => drop(timeout(limit, node.replayed()).await),
        3 => drop(timeout(limit, node.events().into_stream().take(20).count()).await),
        4 => drop(timeout(limit, node.watch().into_stream().take(20).count()).await),
        // On a member, this only supplies an address.
        _ if status.is_ready() => node.join(caller.server_address()),
        _ => drop(timeout(limit, node.ready()).await),
    }
}

/// The panic must reach the caller, after the node has tried to transfer its leadership.
pub(super) async fn panicking_task<M: Snapshots>(node: &Node<M>) {
    let node = node.clone();
    let task = tokio::spawn(async move {
        let lead = node.while_leader(|_| async { resume_unwind(Box::new("deliberate")) });
        timeout(Duration::from_secs(2), lead)
            .await
            .is_ok_and(|result: Result<(), _>| result.is_ok())
    });
    require!(!task.await.unwrap_or(false), LeaderTasks, "a task that panicked has completed");
}

/// Makes a request that cannot succeed.
pub(super) async fn mistake<M: Snapshots>(
    caller: &mut Caller,
    program: &ServerProgram,
    node: &Node<M>,
) {
    let kind = caller.rng.u32(..12);
    let foreign = Cursor::new(InstanceId(7), Index(3));
    let request = async {
        match kind {
            0 => node.add_voter("").await.is_ok(),
            1 => node.add_learner("10.0.9.9:7000").await.is_ok(),
            2 => node.add_voter("unknown-name:7000").await.is_ok(),
            3 => node.promote("stranger").await.is_ok(),
            4 => node.demote("stranger").await.is_ok(),
            5 => node.replace("stranger", "10.0.9.9:7000").await.is_ok(),
            6 => node.transfer_leadership(Some("stranger")).await.is_ok(),
            7 => node.hold_feed("", Cursor::START).await.is_ok(),
            8 => node.hold_feed("foreign", foreign).await.is_ok(),
            9 => node.read(Consistency::AtLeast(Index(u64::MAX)), |_| ()).await.is_ok(),
            10 if program.host.is_some() => {
                Node::builder().id("second").data_dir(DATA_DIR).start().await.is_ok()
            }
            _ => node.backup("/tmp").await.is_ok(),
        }
    };
    // An invitation waits for its node, and no other change of the membership may begin meanwhile.
    let has_succeeded = timeout(Duration::from_secs(5), request).await.unwrap_or(false);
    require!(!has_succeeded, Mistakes, "the node accepted mistake {kind}");
}
