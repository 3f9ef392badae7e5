//! The trial of a lease read on a leader whose state machine lags.
//!
//! A slow read keeps the leader from applying two commands, which a follower applies and shows to
//! a client. A lease read that begins afterwards must see both. The ending checks the history.

use std::{thread, time::Duration};

use fastrand::Rng;
use skiff::{Consistency, Node};
use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};

use super::site::{Site, text};
use crate::{
    checks::Op,
    engine::{KEYS, Key, KvMachine, key_name},
    workload::Caller,
};

/// Enough to commit a command on the slowest hardware of a plan.
const COMMIT_DELAY: Duration = Duration::from_millis(70);
/// Below the shortest `stall_timeout` of a plan, so that the leader stays.
const SLOW_READ: Duration = Duration::from_millis(400);

pub(super) async fn lagging_leader(site: Site, rng: &mut Rng) {
    for key in 0..KEYS {
        site.write(1).await;
        let leader = site.leader();
        let follower = site.any_follower(rng);
        let first = async {
            sleep(COMMIT_DELAY / 4).await;
            set(leader, key).await;
        };
        // The commands are in separate batches, so that a read can run between them.
        let second = async {
            sleep(COMMIT_DELAY).await;
            set(leader, key).await;
        };
        let reads = async {
            sleep(2 * COMMIT_DELAY).await;
            get(follower, key, Consistency::Linearizable).await;
            get(leader, key, Consistency::Lease).await;
        };
        let slow_read = on_node!(leader, node => read_slowly(node.clone()).await);
        let (blocked, (), (), ()) = tokio::join!(slow_read, first, second, reads);
        note!("the slow read: {blocked:?}");
    }
}

/// Reads on a thread of its own, because the program's runtime may have only one.
async fn read_slowly<M: KvMachine>(node: Node<M>) -> Result<(), String> {
    let runtime = Handle::current();
    let read =
        move || runtime.block_on(node.read(Consistency::Local, |_| thread::sleep(SLOW_READ)));
    spawn_blocking(read).await.map_err(text)?.map_err(text)
}

async fn set(site: Site, key: Key) {
    let Site { world, group, .. } = site;
    let caller = Caller { world, group, rng: Rng::with_seed(world.unique().into()) };
    let op = Op::Set(key, Some(world.new_value(8)));
    let limit = world.plan.settings.command_timeout();
    let command = on_node!(site, node => {
        Ok(caller.command(op, limit, node.command(op.command())).await)
    });
    let _recorded = command.await;
}

async fn get(site: Site, key: Key, consistency: Consistency) {
    let ticket = site.group.invoke(Op::Read(key));
    let read = on_node!(site, node => {
        node.read(consistency, |machine| machine.value(key_name(key))).await.map_err(text)
    });
    let found = read.await;
    note!("{consistency:?} read of {key} on {}: {found:?}", site.server.name);
    if let Ok(found) = found {
        site.group.complete(ticket, found);
    }
}
