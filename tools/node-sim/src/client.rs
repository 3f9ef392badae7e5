//! The program of a client machine. It keeps one `Client` for the whole run, as a service would.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use skiff::Client;

use crate::{
    engine::Ledger,
    plan::{GroupId, Topology},
    world::{CLUSTER, ClientMachine, World, block_on, lock},
};

/// The commands are the same for all key-value engines, and no other request depends on the type.
pub(crate) type KvClient = Client<Ledger>;

pub(crate) struct ClientProgram {
    pub(crate) world: &'static World,
    clients: Mutex<Clients>,
    pub(crate) etcd: crate::etcd::Channels,
    /// The first handle of each group that has completed a write.
    pub(crate) old_handles: Mutex<BTreeMap<GroupId, OldHandle>>,
}

#[derive(Clone)]
struct Clients {
    plain: KvClient,
    in_sessions: KvClient,
    /// The instance of the standalone cluster when these were made.
    instance: usize,
}

#[derive(Clone)]
pub(crate) struct OldHandle {
    pub(crate) client: KvClient,
    pub(crate) instance: usize,
}

pub(crate) fn spawn(world: &'static World, client: &'static ClientMachine) {
    let main = async move {
        let clients = Mutex::new(Clients::new(world));
        let etcd = crate::etcd::Channels::default();
        let program = ClientProgram { world, clients, etcd, old_handles: Mutex::default() };
        client.program.publish(Some(&Arc::new(program)));
        pending::<()>().await;
    };
    client.program.set_process(client.machine.spawn(&client.name, || block_on(0, main)));
}

impl Clients {
    fn new(world: &World) -> Self {
        let settings = &world.plan.settings;
        let client = Client::new(CLUSTER, world.addresses()).expect("the addresses are valid");
        let plain = client.with_timeout(settings.command_timeout());
        let session_timeout = Duration::from_millis(settings.session_timeout_ms.unwrap_or(30_000));
        let in_sessions = Client::exactly_once(plain.clone(), session_timeout);
        Self { plain, in_sessions, instance: world.groups[&1].instance().number }
    }
}

impl ClientProgram {
    /// Drops the client and its connections, once the calls in flight have ended.
    pub(crate) fn reconnect(&self) {
        let new = Clients::new(self.world);
        let old = std::mem::replace(&mut *lock(&self.clients), new);
        drop(old);
    }

    fn clients(&self) -> Clients {
        // A client of a standalone cluster keeps to its instance, so a restore needs a new one.
        let is_outdated = lock(&self.clients).instance != self.world.groups[&1].instance().number;
        if is_outdated && self.world.plan.topology == Topology::Nodes {
            self.reconnect();
        }
        lock(&self.clients).clone()
    }

    /// The client of all groups, or of the standalone cluster.
    pub(crate) fn root(&self) -> KvClient {
        self.clients().plain
    }

    pub(crate) fn of(&self, group: GroupId) -> KvClient {
        self.select(self.root(), group)
    }

    pub(crate) fn in_sessions(&self, group: GroupId) -> KvClient {
        self.select(self.clients().in_sessions, group)
    }

    fn select(&self, client: KvClient, group: GroupId) -> KvClient {
        match self.world.plan.topology {
            Topology::Nodes => client,
            Topology::Hosts => client.group(group),
        }
    }
}
