//! The calls of a `Host` that no procedure of the operator makes.

use std::{fs, time::Duration};

use skiff::{Consistency, Host, HostError, Node};
use skiff_kv::Command;
use skiff_sim_kernel::Machine;
use tokio::time::sleep;

use super::Caller;
use crate::{
    engine::{KvMachine, Ledger},
    plan::HostCall,
    server::ServerProgram,
};

/// Scratch groups have numbers from here, which no plan uses.
pub(crate) const FIRST_SCRATCH: u64 = 2_000;

pub(crate) async fn call(mut caller: Caller, program: &ServerProgram, call: HostCall) {
    let Some(host) = &program.host else { return };
    match call {
        HostCall::Inspect => {
            let status = host.status();
            let names = [host.id(), host.address()];
            let expected = [&program.server.name, &program.server.address];
            require!(names == expected && status.id == host.id(), Mistakes, "a host is {names:?}");
            let groups = host.groups();
            require!(groups.is_sorted(), Mistakes, "a host lists the groups {groups:?}");
        }
        HostCall::Mistake => mistake(&mut caller, host).await,
        HostCall::Scratch => scratch(&mut caller, program.server.machine, host).await,
    }
}

async fn mistake(caller: &mut Caller, host: &Host) {
    let kind = caller.rng.u32(..5);
    let has_succeeded = match kind {
        0 => host.group(0).start().await.is_ok(),
        1 => host.group(9_999).listen("127.0.0.1:1").start().await.is_ok(),
        2 => host.delete(9_999).await.is_ok(),
        3 => host.import(9_999, "/tmp/missing").await.is_ok(),
        _ => host.import(9_999, crate::world::DATA_DIR).await.is_ok(),
    };
    require!(!has_succeeded, Mistakes, "the host accepted mistake {kind}");
}

/// Lives through two instances of a group of one replica. Any step may fail under a fault, and the
/// call may be cancelled, so the ending deletes the groups that are left.
async fn scratch(caller: &mut Caller, machine: Machine, host: &Host) {
    let group = FIRST_SCRATCH + u64::from(caller.world.unique());
    let Some(directory) = host.group_dir(group) else { return };
    let own_file = directory.join("machine-own");
    for is_reused in [false, true] {
        // An application may put its files in place before it starts the group.
        let create = || fs::create_dir_all(&directory).and_then(|()| fs::write(&own_file, "x"));
        let has_file = machine.operate(create).is_ok();
        let builder = host.group(group).state_machine(Ledger::default()).bootstrap();
        let Ok(node) = builder.start().await else { return };
        let is_kept = !has_file || machine.operate(|| own_file.exists());
        require!(is_kept, Instances, "the start of group {group} has deleted a new file");
        let has_written = use_scratch(caller, host, group, &node).await;
        note!("scratch group {group}, reused: {is_reused}, written: {has_written}");
        if node.stop().await.is_err() {
            return;
        }
        let is_refused = host.delete(group).await.is_err();
        require!(is_refused || !has_written, Mistakes, "the host deleted a member without force");
        if host.force_delete(group).await.is_err() {
            return;
        }
    }
}

/// Returns `true` if a write has succeeded.
async fn use_scratch(caller: &mut Caller, host: &Host, group: u64, node: &Node<Ledger>) -> bool {
    if node.ready_within(Duration::from_secs(5)).await.is_err() {
        return false;
    }
    let found = node.read(Consistency::Linearizable, |machine| machine.value("own".into())).await;
    require!(!matches!(found, Ok(Some(_))), Instances, "a new group has the data of a deleted one");
    let value = caller.world.new_value(caller.rng.usize(4..100_000));
    if node.command(Command::put("own", value.encode())).await.is_err() {
        return false;
    }
    let deleted = host.force_delete(group).await;
    let is_refused = matches!(deleted, Err(HostError::Running { .. } | HostError::Stopped));
    let has_stopped = node.role() == skiff::Role::Stopped;
    require!(is_refused || has_stopped, Mistakes, "deleting a running group returned {deleted:?}");
    sleep(caller.duration(3_000)).await;
    true
}
