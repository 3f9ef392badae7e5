//! The commands and reads of a `Node`.

use std::time::Duration;

use skiff::{CommandError, Consistency, Node, Outcome, ReadError};
use skiff_kv::{Answer, Command, Query};
use tokio::time::{sleep, timeout};

use super::{Caller, Freshness, admin, backup, feed};
use crate::{
    checks::{Applied, Op},
    engine::{AnyNode, KvMachine, SLOW_KEY, TIMER_KEY, found_by, key_name, with_node},
    plan::NodeCall,
    server::ServerProgram,
    world::{Instance, lock},
};

pub(crate) async fn call(mut caller: Caller, program: &ServerProgram, call: NodeCall) {
    let Some(replica) = program.replica(caller.group.id) else { return };
    let caller = &mut caller;
    let any = &replica.node;
    match call {
        NodeCall::Snapshot => with_node!(any, node => admin::snapshot(caller, node).await),
        NodeCall::Compare => {
            with_node!(any, node => admin::check_comparison(caller, node.compare().await))
        }
        NodeCall::Transfer => with_node!(any, node => admin::transfer(caller, node).await),
        NodeCall::Prefer => with_node!(any, node => admin::prefer(caller, node).await),
        NodeCall::Inspect => with_node!(any, node => admin::inspect(caller, program, node).await),
        NodeCall::PanickingTask => with_node!(any, node => admin::panicking_task(node).await),
        NodeCall::Mistake => with_node!(any, node => admin::mistake(caller, program, node).await),
        _ => match any {
            AnyNode::Memory(node) => kv_call(caller, program, node, &replica.instance, call).await,
            AnyNode::Redb(node) => kv_call(caller, program, node, &replica.instance, call).await,
            AnyNode::Etcd(_) => {}
        },
    }
}

async fn kv_call<M: KvMachine>(
    caller: &mut Caller,
    program: &ServerProgram,
    node: &Node<M>,
    instance: &Instance,
    call: NodeCall,
) {
    match call {
        NodeCall::Command => command(caller, node).await,
        NodeCall::ReadOwnWrite => read_own_write(caller, node, instance).await,
        NodeCall::Submit => submit(caller, node, instance).await,
        NodeCall::Session => session(caller, node).await,
        NodeCall::Read => {
            let freshness = caller.freshness();
            let _recorded = read(caller, node, instance, freshness).await;
        }
        NodeCall::SlowCommand => special_put(caller, node, SLOW_KEY, 700).await,
        NodeCall::SetTimer => special_put(caller, node, TIMER_KEY, 3_000).await,
        NodeCall::Consume => feed::consume(caller, node, instance).await,
        NodeCall::Follow => feed::follow(caller, node, instance).await,
        NodeCall::ReleaseHold => feed::release(node, instance).await,
        NodeCall::Backup => backup::from_node(caller, program, node).await,
        other => unreachable!("{other:?} works on every state machine"),
    }
}

async fn command<M: KvMachine>(caller: &mut Caller, node: &Node<M>) {
    let op = caller.write();
    let timeout = node.options().command_timeout;
    // Keys would use up a low limit of sessions, and a paused node can outlast a short lifetime.
    let settings = &caller.world.plan.settings;
    let has_keys = settings.max_sessions.is_none() && settings.session_timeout_ms.is_none();
    let completed = match caller.rng.u32(..8) {
        0 | 1 => {
            let limit = caller.duration(200);
            caller.command(op, limit, node.command_within(op.command(), limit)).await
        }
        2 if settings.max_sessions.is_none() => {
            caller.command(op, timeout, node.command_once(op.command())).await
        }
        3 if has_keys => {
            let key = caller.rng.u128(..).to_le_bytes();
            caller.command(op, timeout, node.command_with_key(op.command(), key)).await
        }
        _ => caller.command(op, timeout, node.command(op.command())).await,
    };
    if let Some(position) = completed.error.and_then(|error| error.position()) {
        sleep(caller.duration(3_000)).await;
        caller.record_status(completed.ticket, node.outcome(position).await);
    }
}

/// The length of the value is the duration in milliseconds.
async fn special_put<M: KvMachine>(caller: &mut Caller, node: &Node<M>, key: &str, max_ms: usize) {
    let value = caller.world.new_value(caller.rng.usize(4..max_ms));
    let result = node.command(Command::put(key, value.encode())).await;
    note!("group {}: {key} of {} ms: {:?}", caller.group.id, value.length, result.map(drop));
}

pub(crate) async fn read<M: KvMachine>(
    caller: &mut Caller,
    node: &Node<M>,
    instance: &Instance,
    Freshness { consistency, staleness }: Freshness,
) -> Result<(), ReadError> {
    let key = caller.key();
    let ticket = caller.group.invoke_stale(Op::Read(key), staleness);
    let world = caller.world;
    let look = |machine: &M| {
        let applied = node.applied();
        if let Consistency::AtLeast(index) = consistency {
            require!(applied >= index, Reads, "a read at {index} or later saw entry {applied}");
        }
        // Only the ledger reports every command, and so the state at each index.
        let expected = lock(&instance.log).digest_at(applied.0);
        if let Some(expected) = expected {
            let is_equal = machine.query(Query::Digest) == Answer::Digest(expected);
            require!(is_equal, Reads, "a read saw another state than that at {applied}");
        }
        world.time_read(|| machine.value(key_name(key)))
    };
    let found = if caller.rng.u32(..4) == 0 {
        let limit = caller.duration(3_000);
        caller.timely(limit, node.read_within(consistency, limit, look)).await
    } else {
        caller.timely(node.options().command_timeout, node.read(consistency, look)).await
    };
    note!("group {}: {consistency:?} read of {key}: {found:?}", caller.group.id);
    caller.group.complete(ticket, found?);
    Ok(())
}

async fn read_own_write<M: KvMachine>(caller: &mut Caller, node: &Node<M>, instance: &Instance) {
    let op = caller.put();
    let mut index = None;
    let indexed = async {
        let (response, at) = node.command_indexed(op.command()).await?;
        index = Some(at);
        Ok(response)
    };
    caller.command(op, node.options().command_timeout, indexed).await;
    let Some(index) = index else { return };
    lock(&instance.log).record(index.0, Applied { value: op.written(), term: None, digest: None });

    let Caller { world, group, .. } = *caller;
    let server = &world.servers[caller.rng.usize(..world.servers.len())];
    let mut reader = Caller { world, group, rng: caller.rng.fork() };
    let number = instance.number;
    let read_there = move |program: std::sync::Arc<ServerProgram>| async move {
        let replica = program.replica(group.id).filter(|it| it.instance.number == number)?;
        let at_least =
            Freshness { consistency: Consistency::AtLeast(index), staleness: Duration::MAX };
        match &replica.node {
            AnyNode::Memory(node) => {
                read(&mut reader, node, &replica.instance, at_least).await.ok()
            }
            AnyNode::Redb(node) => read(&mut reader, node, &replica.instance, at_least).await.ok(),
            AnyNode::Etcd(_) => None,
        }
    };
    server.program.run(read_there).await;
}

async fn submit<M: KvMachine>(caller: &mut Caller, node: &Node<M>, instance: &Instance) {
    let mut awaited = Vec::new();
    for _ in 0..caller.rng.usize(2..24) {
        let op = caller.put();
        let ticket = caller.group.invoke(op);
        match node.submit(op.command()) {
            // The command runs although its future is dropped.
            Ok(_) if caller.rng.u32(..8) == 0 => {}
            Ok(submitted) => awaited.push((op, ticket, submitted)),
            Err(error) => caller.group.finish(ticket, &Err(error)),
        }
    }
    let mut succeeded = Vec::new();
    for (op, ticket, submitted) in awaited {
        let result = caller.timely(node.options().command_timeout, submitted).await;
        note!("group {}: submitted {op:?}: {:?}", caller.group.id, result.as_ref().map(found_by));
        caller.group.finish(ticket, &result);
        if result.is_ok() {
            succeeded.extend(op.written());
        }
    }
    lock(&instance.log).record_submissions(succeeded);
}

/// Runs a few commands in a session. Each may be cancelled, and is retried while in doubt.
async fn session<M: KvMachine>(caller: &mut Caller, node: &Node<M>) {
    let Ok(mut session) = node.session().await else { return };
    let limit = node.options().command_timeout;
    for _ in 0..caller.rng.usize(1..5) {
        let op = caller.write();
        let first_attempt = if caller.rng.u32(..3) == 0 { caller.duration(50) } else { 2 * limit };
        let with_retries = async {
            let cancelled = CommandError::Timeout { outcome: Outcome::Unknown, position: None };
            let result = timeout(first_attempt, session.command(op.command())).await;
            let mut result = result.unwrap_or(Err(cancelled));
            for _ in 0..2 {
                if result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown) {
                    session.switch_to(node);
                    result = session.retry().await;
                }
            }
            result
        };
        caller.command(op, 4 * limit, with_retries).await;
        sleep(caller.duration(500)).await;
    }
    if caller.rng.u32(..4) > 0 {
        let _left_to_expire = session.end().await;
    }
}
