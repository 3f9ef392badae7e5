//! The end of an etcd run: every member serves every client, the leases expire, the auditor
//! catches up, and the record is checked.

use std::sync::Arc;

use fastrand::Rng;
use skiff_etcd::proto::watch_request::RequestUnion;
use tonic::{Code, Status};

use super::{
    connection::{Connection, Result, revision},
    leases, maintenance, registers,
    requests::Keys,
    watches::{Stream, request_for, wrap},
};
use crate::{
    checks::Op,
    client::ClientProgram,
    engine::KEYS,
    operator::{persist, readmit},
    plan::Engine,
    world::{ClientMachine, World, lock},
};

pub(super) fn connect(program: Arc<ClientProgram>) -> Connection {
    let rng = Rng::with_seed(program.world.unique().into());
    Connection::new(program, rng)
}

pub(crate) async fn serve_clients(world: &'static World, clients: &'static [ClientMachine]) {
    let group = &world.groups[&1];
    for server in group.servers() {
        readmit(world, group, &world.servers[server]).await;
        let use_server = move |program| async move {
            let mut etcd = connect(program);
            etcd.server = server;
            Box::pin(read_and_write(&etcd)).await.map_err(|status| status.message().to_owned())
        };
        for client in clients {
            let attempt = || async { client.program.run(use_server).await.expect("it never ends") };
            let name = &world.servers[server].name;
            persist(&format!("serve {} from the etcd port of {name}", client.name), attempt).await;
        }
    }
}

async fn read_and_write(etcd: &Connection) -> Result {
    maintenance::disarm(etcd).await?;
    for key in 0..KEYS {
        registers::perform(etcd, Op::Read(key)).await?;
    }
    let key = etcd.server % KEYS;
    match registers::perform(etcd, Op::Set(key, Some(etcd.world.new_value(8)))).await {
        // A store at its quota must still take deletions.
        Err(status)
            if status.code() == Code::ResourceExhausted && etcd.world.plan.etcd.quota.is_some() =>
        {
            registers::perform(etcd, Op::Set(key, None)).await
        }
        result => result,
    }
}

pub(crate) async fn check(world: &'static World) {
    if world.plan.engine != Engine::Etcd {
        return;
    }
    let settle = |program| async move {
        let etcd = connect(program);
        let settled = async {
            check_leases(&etcd).await?;
            check_compacted_watch(&etcd).await
        };
        Box::pin(settled).await.map_err(|status| status.message().to_owned())
    };
    let attempt = || async { world.console.program.run(settle).await.expect("it never ends") };
    persist("let the leases expire", attempt).await;

    let has_caught_up = || async {
        let record = lock(&world.etcd);
        // The first revision has no event.
        let next = record.audited_until.max(2);
        if next > record.latest { Ok(()) } else { Err(format!("it waits for revision {next}")) }
    };
    persist("deliver all events to the auditor", has_caught_up).await;
    // The record leaves its lock first, because the check writes to the trace.
    let record = std::mem::take(&mut *lock(&world.etcd));
    record.check();
}

/// Fails while a short lease remains. No key may outlast its lease.
async fn check_leases(etcd: &Connection) -> Result {
    let live = leases::list(etcd).await?;
    for id in &live {
        if leases::time_to_live(etcd, *id).await?.granted_ttl <= leases::TTL_MAX {
            return Err(Status::unavailable(format!("lease {id} remains")));
        }
    }
    for version in etcd.range(Keys::all().range()).await?.kvs {
        let is_orphan = version.lease != 0 && !live.contains(&version.lease);
        require!(!is_orphan, Leases, "{version:?} has outlasted its lease");
    }
    Ok(())
}

/// A watch from a compacted revision must be cancelled. The server has just served a linearizable
/// read, so it has applied the compaction.
async fn check_compacted_watch(etcd: &Connection) -> Result {
    let compacted = etcd.record().compacted;
    if compacted < 2 {
        return Ok(());
    }
    let request = wrap(RequestUnion::CreateRequest(request_for(Keys::all(), compacted - 1)));
    let mut stream: Stream = etcd.open("Watch/Watch", request, true).await?;
    let created = stream.expect().await?;
    if created.canceled {
        return Err(Status::unavailable(created.cancel_reason));
    }
    let response = stream.expect().await?;
    let is_reported = response.canceled && response.compact_revision >= compacted;
    let revision = revision(response.header);
    require!(is_reported, Watches, "a watch before compaction {compacted} has reached {revision}");
    Ok(())
}
