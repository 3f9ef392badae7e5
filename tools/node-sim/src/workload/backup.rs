//! Takes backups. Each is restored, and counts as a read of all keys.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use skiff::{
    Consistency, Node,
    backup::{BackedUp, BackupError, Restore, restore},
    disk::DiskPersistence,
};
use skiff_sim_kernel::Machine;

use super::Caller;
use crate::{
    checks::{Op, State, Ticket},
    client::KvClient,
    engine::{KEYS, KvMachine, Ledger},
    server::ServerProgram,
    world::{World, lock},
};

pub(crate) fn temporary_path(world: &World) -> PathBuf {
    format!("/tmp/{}", world.unique()).into()
}

/// Restores a backup on the caller's machine, and reads its state. Fails only for a lack of
/// descriptors, since the volume of `/tmp` has no faults.
pub(crate) async fn state_of(world: &World, backup: &Path) -> Result<State, String> {
    let directory = temporary_path(world);
    let name = format!("restored-{}", world.unique());
    let options = Restore { name: name.clone(), address: String::new(), cluster: None };
    restore::<Ledger>(backup, &directory, &options).map_err(|error| error.to_string())?;
    let storage = DiskPersistence::new(&directory).segment_size(64 << 10);
    let builder = Node::builder().id(name).cluster(crate::world::CLUSTER).persistence(storage);
    let builder = builder.state_machine(Ledger::default()).timers(false);
    // The default transport's registry is a static variable, which all processes would share.
    let builder = builder.listen("127.0.0.1:0").isolated(false);
    let node = builder.start().await.map_err(|error| error.to_string())?;
    let state = node.read_within(Consistency::Local, Duration::MAX, KvMachine::state).await;
    node.stop().await.map_err(|error| error.to_string())?;
    let _tidy = fs::remove_dir_all(directory);
    state.map_err(|error| error.to_string())
}

/// A backup in progress.
struct Backup {
    path: PathBuf,
    tickets: [Ticket; KEYS],
}

impl Backup {
    /// A local backup may be arbitrarily stale.
    fn begin(caller: &Caller, is_local: bool) -> Self {
        let staleness = if is_local { Duration::MAX } else { Duration::ZERO };
        let tickets =
            std::array::from_fn(|key| caller.group.invoke_stale(Op::Read(key), staleness));
        Self { path: temporary_path(caller.world), tickets }
    }

    fn store(&self, streamed: &[u8]) {
        let _noticed_by_the_restore = fs::write(&self.path, streamed);
    }

    async fn verify(
        self,
        caller: &Caller,
        result: Result<BackedUp, BackupError>,
        on: Option<Machine>,
    ) {
        note!("group {}: backup: {:?}", caller.group.id, result.as_ref().map(drop));
        if result.is_err() {
            return;
        }
        match state_of(caller.world, &self.path).await {
            Ok(state) => {
                for (ticket, value) in self.tickets.into_iter().zip(state) {
                    caller.group.complete(ticket, value);
                }
            }
            Err(error) => {
                let server = caller.world.servers.iter().find(|server| Some(server.machine) == on);
                let is_excused = server.is_some_and(|server| lock(&server.state).has_had_shortage);
                require!(is_excused, Backups, "a backup cannot be restored: {error}");
            }
        }
    }
}

pub(super) async fn from_node<M: KvMachine>(
    caller: &mut Caller,
    program: &ServerProgram,
    node: &Node<M>,
) {
    let kind = caller.rng.u32(..3);
    let backup = Backup::begin(caller, kind == 0);
    let result = match kind {
        0 => node.backup_local(&backup.path).await,
        1 => node.backup(&backup.path).await,
        _ => {
            let mut bytes = Vec::new();
            node.backup_to(&mut bytes).await.inspect(|_| backup.store(&bytes))
        }
    };
    backup.verify(caller, result, Some(program.server.machine)).await;
}

pub(super) async fn from_client(caller: &mut Caller, client: &KvClient) {
    let local = (caller.rng.u32(..3) == 0).then(|| caller.server_address());
    let backup = Backup::begin(caller, local.is_some());
    let result = if caller.rng.bool() {
        let mut bytes = Vec::new();
        client.backup_to(&mut bytes, local, |_, _| {}).await.inspect(|_| backup.store(&bytes))
    } else if let Some(address) = local {
        client.backup_local(address, &backup.path, false, |_, _| {}).await
    } else {
        client.backup(&backup.path, true, |_, _| {}).await
    };
    backup.verify(caller, result, None).await;
}
