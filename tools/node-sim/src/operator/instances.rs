//! The procedures that begin an instance of a group: creation, restore and recovery.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use skiff::{
    HostError,
    backup::{Restore, restore_from},
    recover::{self, RecoverError, Recovery},
    storage::StoreError,
};
use skiff_redb::RedbKv;
use skiff_sim_kernel::now;

use super::{Operator, hold, on_server, persist, release, remove_data_dir};
use crate::{
    client::ClientProgram,
    engine::{Ledger, REDB_FILE},
    plan::{Engine, Topology},
    server::ServerProgram,
    workload::backup::{state_of, temporary_path},
    world::{CLUSTER, DATA_DIR, Server, Start, World, lock},
};

impl Operator {
    /// Creates the current instance on these servers.
    pub(super) async fn create(&mut self, servers: &[usize]) {
        if self.world.plan.settings.bootstraps_alone {
            let first = self.server(servers[0]);
            let start = if self.rng.bool() { Start::Bootstrap } else { Start::Init };
            self.place(first, start).await;
            return self.grow_from(first, servers).await;
        }
        let peers: Vec<String> =
            servers.iter().map(|it| self.server(*it).address.clone()).collect();
        for index in servers {
            self.place(self.server(*index), Start::WithPeers(peers.clone())).await;
        }
        for index in servers {
            self.wait_until_joined(self.server(*index)).await;
        }
        for index in servers {
            self.group.set_start(*index, Some(Start::Existing));
        }
    }

    /// Adds the other servers to the instance that `first` runs alone.
    async fn grow_from(&mut self, first: &'static Server, servers: &[usize]) {
        self.wait_until_joined(first).await;
        self.group.set_start(first.index, Some(Start::Existing));
        for index in servers.iter().filter(|index| **index != first.index) {
            self.add(self.server(*index)).await;
        }
    }

    async fn delete_replicas(&self, servers: &[usize]) {
        for index in servers {
            self.delete_replica(self.server(*index)).await;
        }
    }

    pub(super) async fn recreate(&mut self) {
        let servers = self.group.servers();
        self.delete_replicas(&servers).await;
        self.group.begin_instance();
        self.create(&servers).await;
    }

    pub(super) async fn restore(&mut self) {
        let Self { world, group, .. } = *self;
        let download = move |program: Arc<ClientProgram>| async move {
            let path = temporary_path(world);
            let backed_up = program.of(group.id).backup(&path, false, |_, _| {}).await;
            backed_up.map_err(|error| error.to_string())?;
            let state = state_of(world, &path).await?;
            Ok::<_, String>((fs::read(path).expect("the console has no faults"), state))
        };
        let attempt =
            || async { world.console.program.run(download).await.expect("it never ends") };
        let (backup, state) = persist(&format!("back up group {}", group.id), attempt).await;

        let servers = group.servers();
        let first = self.any_member();
        self.delete_replicas(&servers).await;
        group.begin_successor(Some(state));
        let backup = Arc::new(backup);
        let attempt = || {
            let backup = Arc::clone(&backup);
            on_server(first, move |program| install(program, group.id, backup))
        };
        persist(&format!("restore group {} on {}", group.id, first.name), attempt).await;
        self.place(first, Start::Existing).await;
        self.grow_from(first, &servers).await;
    }

    /// A host recovers a copy of its replica, and imports that.
    pub(super) async fn recover(&mut self) {
        let servers = self.group.servers();
        let survivor = self.any_member();
        // A recovery needs space for a copy of the log.
        enlarge_volume(self.world, survivor);
        let mut lost = servers.clone();
        lost.retain(|index| *index != survivor.index);
        self.delete_replicas(&lost).await;
        if self.world.plan.topology == Topology::Hosts {
            self.recover_group(survivor).await;
        } else {
            self.recover_node(survivor).await;
        }
        self.grow_from(survivor, &servers).await;
    }

    async fn recover_node(&self, survivor: &'static Server) {
        hold(survivor).await;
        self.group.begin_successor(None);
        let engine = self.world.plan.engine;
        let recover =
            move || recover_directory(DATA_DIR.as_ref(), engine).map_err(|it| it.to_string());
        persist(&format!("recover {}", survivor.name), || run_tool(survivor, recover)).await;
        release(survivor);
    }

    async fn recover_group(&self, survivor: &'static Server) {
        let Self { world, group, .. } = *self;
        hold(survivor).await;
        let extract = move || {
            let copy = temporary_path(world);
            let host = skiff::disk::journal::Inspection::of(DATA_DIR.as_ref());
            let host = host.map_err(|error| error.to_string())?.ok_or("it is no host")?;
            host.extract(group.id, &copy).map_err(|error| error.to_string())?;
            recover_directory(&copy, world.plan.engine).map_err(|error| error.to_string())?;
            Ok(copy)
        };
        let step = format!("recover group {} on {}", group.id, survivor.name);
        let copy: PathBuf = persist(&step, || run_tool(survivor, extract)).await;
        group.set_start(survivor.index, None);
        release(survivor);
        self.delete_replica(survivor).await;
        group.begin_successor(None);
        let attempt = || {
            let copy = copy.clone();
            on_server(
                survivor,
                move |program| async move { import(&program, group.id, copy).await },
            )
        };
        persist(&step, attempt).await;
        self.place(survivor, Start::Existing).await;
    }
}

/// Runs a command-line tool as a process of its own, which the machine's faults affect.
async fn run_tool<T: Send + 'static>(
    server: &Server,
    tool: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, mut result) = tokio::sync::oneshot::channel();
    let process = server.machine.spawn("tool", move || drop(sender.send(tool())));
    while process.is_alive() {
        tokio::time::sleep(super::RETRY_DELAY).await;
    }
    result.try_recv().unwrap_or_else(|_| Err("the tool has crashed".to_owned()))
}

fn recover_directory(directory: &Path, engine: Engine) -> Result<(), RecoverError> {
    let plan = match Recovery::new(directory).plan() {
        Err(RecoverError::Interrupted { .. }) => return recover::finish(directory).map(drop),
        plan => plan?,
    };
    match engine {
        Engine::Redb => plan.execute_with(|| RedbKv::open(directory.join(REDB_FILE))).map(drop),
        Engine::Memory | Engine::Etcd => plan.execute().map(drop),
    }
}

/// Restores a backup as a standalone node's directory, or imports it into the host.
async fn install(
    program: Arc<ServerProgram>,
    group: u64,
    backup: Arc<Vec<u8>>,
) -> Result<(), String> {
    let server = program.server;
    let mut directory = temporary_path(program.world);
    if program.host.is_none() {
        // An earlier attempt may have left a part of the directory.
        remove_data_dir(server);
        directory = DATA_DIR.into();
    }
    let options = Restore {
        name: server.name.clone(),
        address: server.address.clone(),
        cluster: Some(CLUSTER.to_owned()),
    };
    let target = directory.clone();
    let restore =
        move || restore_from::<Ledger>(&backup[..], "backup", &target, &options, |_, _| {});
    let restored = tokio::task::spawn_blocking(restore).await.map_err(|error| error.to_string())?;
    restored.map_err(|error| error.to_string())?;
    import(&program, group, directory).await
}

/// Makes space for a copy of a log, if logs have filled the volume. A fault that has filled it
/// ends by itself.
pub(crate) fn make_room_for_copy(program: &ServerProgram) {
    let ServerProgram { world, server, .. } = program;
    let is_crowded = world.plan.has_flood() && lock(&server.state).faults_until < now();
    if is_crowded {
        enlarge_volume(world, server);
    }
}

fn enlarge_volume(world: &World, server: &Server) {
    note!("the volume of {} is enlarged", server.name);
    server.machine.set_capacity(4 * world.plan.hardware.volume_bytes);
}

async fn import(program: &ServerProgram, group: u64, directory: PathBuf) -> Result<(), String> {
    let Some(host) = &program.host else { return Ok(()) };
    let import = program.sometimes_cancelled(host.import(group, directory));
    match import.await.ok_or("the import was cancelled")? {
        // The old replica is deleted, so an earlier attempt has imported this one.
        Ok(()) | Err(HostError::Member { .. }) => Ok(()),
        // A supervisor has also started that replica.
        Err(HostError::Running { .. }) if program.replica(group).is_some() => Ok(()),
        Err(HostError::Store(error @ StoreError::Full { .. })) => {
            make_room_for_copy(program);
            Err(error.to_string())
        }
        Err(error) => Err(program.handle_host_error(&error)),
    }
}
