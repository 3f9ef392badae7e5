//! The calls of a `Client`.

use std::time::Duration;

use futures_util::future::join_all;
use skiff::{Consistency, Outcome, ReadError};
use skiff_kv::{Command, Query};
use tokio::time::sleep;

use super::{Caller, Freshness, admin::check_comparison, backup};
use crate::{
    checks::Op,
    client::{ClientProgram, KvClient, OldHandle},
    engine::{Key, Value, key_name},
    plan::{ClientCall, Settings, Topology},
    world::{CLUSTER, lock},
};

pub(crate) async fn call(mut caller: Caller, program: &ClientProgram, call: ClientCall) {
    let caller = &mut caller;
    let client = program.of(caller.group.id);
    let limit = caller.world.plan.settings.command_timeout();
    match call {
        ClientCall::Command => command(caller, program, client).await,
        ClientCall::CommandOnce => {
            let op = caller.write();
            caller.command(op, limit, client.command_once(op.command())).await;
        }
        ClientCall::CommandInSession => {
            let client = program.in_sessions(caller.group.id);
            let op = caller.write();
            caller.command(op, limit, client.command(op.command())).await;
            if caller.rng.u32(..4) == 0 {
                caller.timely(limit, client.end_sessions()).await;
            }
        }
        ClientCall::Query => {
            let address = caller.rng.bool().then(|| caller.server_address());
            let key = caller.key();
            let freshness = caller.freshness();
            let _recorded = query(caller, &client, address, key, freshness).await;
        }
        ClientCall::OldHandle => old_handle(caller, program).await,
        ClientCall::Flood => flood(caller, program).await,
        ClientCall::Backup => backup::from_client(caller, &client).await,
        ClientCall::Administer => administer(caller, program, &client).await,
        ClientCall::Reconnect if caller.rng.bool() => program.reconnect(),
        ClientCall::Reconnect => {
            let client = program.root();
            client.forget_group(caller.group.id);
        }
        ClientCall::Mistake => mistake(caller, &client).await,
    }
}

async fn command(caller: &mut Caller, program: &ClientProgram, client: KvClient) {
    let mut limit = caller.world.plan.settings.command_timeout();
    if caller.rng.u32(..4) == 0 {
        limit = caller.duration(200);
    }
    let instance = caller.group.instance().number;
    let op = caller.write();
    let hasty = client.clone().with_timeout(limit);
    let completed = caller.command(op, limit, hasty.command(op.command())).await;
    match completed.error {
        None if caller.group.instance().number == instance => {
            let handle = OldHandle { client: client.clone(), instance };
            lock(&program.old_handles).entry(caller.group.id).or_insert(handle);
        }
        None => {}
        Some(error) => {
            let Some(position) = error.position() else { return };
            sleep(caller.duration(3_000)).await;
            caller.record_status(completed.ticket, client.outcome(position).await);
        }
    }
}

pub(crate) async fn query(
    caller: &Caller,
    client: &KvClient,
    address: Option<&str>,
    key: Key,
    Freshness { consistency, staleness }: Freshness,
) -> Result<(), ReadError> {
    let ticket = caller.group.invoke_stale(Op::Read(key), staleness);
    let query = Query::Get { key: key_name(key) };
    let limit = caller.world.plan.settings.command_timeout();
    let answer = match address {
        Some(_) => caller.timely(limit, client.query_at(address, consistency, query)).await,
        None => caller.timely(limit, client.query(consistency, query)).await,
    };
    let found = answer.map(Value::of_answer);
    note!("group {}: {consistency:?} query of {key} at {address:?}: {found:?}", caller.group.id);
    caller.group.complete(ticket, found?);
    Ok(())
}

async fn old_handle(caller: &mut Caller, program: &ClientProgram) {
    let old = lock(&program.old_handles).get(&caller.group.id).cloned();
    let Some(OldHandle { client, instance }) = old else { return };
    let is_replaced = caller.group.instance().number != instance;
    let op = caller.put();
    let limit = caller.world.plan.settings.command_timeout();
    let has_succeeded =
        caller.command(op, limit, client.command(op.command())).await.error.is_none();
    require!(!(is_replaced && has_succeeded), Instances, "an old handle wrote to a new instance");
}

/// Overwrites one key of each of several groups, so the logs grow and the states stay small.
async fn flood(caller: &mut Caller, program: &ClientProgram) {
    let world = caller.world;
    let length = caller.rng.usize(50_000..400_000);
    let writer = |mut rng: fastrand::Rng| async move {
        for _ in 0..(2 << 20) / length {
            let client = program.of(rng.u64(1..=world.plan.groups));
            let command = Command::put("flood", world.new_value(length).encode());
            if client.command(command).await.is_err() {
                return;
            }
        }
    };
    join_all((0..4).map(|_| writer(caller.rng.fork()))).await;
}

async fn administer(caller: &mut Caller, program: &ClientProgram, client: &KvClient) {
    let address = caller.server_address();
    let to = caller.rng.bool().then(|| caller.server_name());
    let kind = caller.rng.u32(..5);
    let request = async {
        match kind {
            0 => {
                if let Ok(status) = client.status(address).await {
                    let found = status.address;
                    require!(found == address, Mistakes, "{address} has the status of {found}");
                }
            }
            1 => drop(client.snapshot(address).await),
            2 => check_comparison(caller, client.compare().await),
            3 => drop(client.transfer_leadership(to).await),
            _ => {
                let client = program.root();
                let is_host = caller.world.plan.topology == Topology::Hosts;
                let is_answered = client.host_status(address).await.is_ok();
                require!(is_host || !is_answered, Mistakes, "a node answered as a host");
            }
        }
    };
    caller.timely(caller.world.plan.settings.command_timeout(), request).await;
    let unreachable = client.connection_errors().len();
    note!("group {}: request {kind}, with {unreachable} connection errors", caller.group.id);
}

/// Makes a request that cannot succeed.
async fn mistake(caller: &mut Caller, client: &KvClient) {
    let world = caller.world;
    let put = |length| Command::put("mistake", world.new_value(length).encode());
    let kind = caller.rng.u32(..6);
    // A client keeps trying to connect, so these mistakes use one that is dropped afterwards.
    let new_client = |cluster| KvClient::new(cluster, world.addresses()).expect("valid addresses");
    let result = match kind {
        0 => client.command(put(Settings::MAX_COMMAND_BYTES + 1)).await,
        1 => new_client(CLUSTER).group(9_999).command(put(4)).await,
        2 => new_client("other").command(put(4)).await,
        3 => {
            new_client(CLUSTER).with_timeout(Duration::ZERO).group(9_999).command_once(put(4)).await
        }
        4 => {
            let is_accepted =
                client.add_voter("").await.is_ok() || client.promote("").await.is_ok();
            return require!(!is_accepted, Mistakes, "a change with an empty name succeeded");
        }
        _ => {
            let client = new_client(CLUSTER);
            let query = client.query_at(Some("10.0.9.9:7000"), Consistency::Local, Query::Len);
            return require!(query.await.is_err(), Mistakes, "a missing machine has answered");
        }
    };
    let is_refused = result.is_err_and(|error| error.outcome() != Outcome::AppliedResponseLost);
    require!(is_refused, Mistakes, "the client's mistake {kind} was applied");
}
