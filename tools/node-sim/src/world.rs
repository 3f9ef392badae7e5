//! Everything that survives the crashes of a run: the machines, the placement of the replicas, and
//! the record of each group.
//!
//! All simulated processes share it, in place of a configuration system. A thread must not make a
//! system call while it holds one of its locks, because the thread could be killed in that call.

mod group;
mod process;

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use skiff_sim_kernel::{Machine, now};

pub(crate) use self::{
    group::{Group, Instance, Outbox, Placement, Start, TermLeader},
    process::{Calls, Slot, block_on},
};
use crate::{
    client::ClientProgram,
    engine::Value,
    plan::{GroupId, Plan, Who},
    server::ServerProgram,
};

pub(crate) const CLUSTER: &str = "sim";
pub(crate) const DATA_DIR: &str = "/data/skiff";
/// The unit in which a log grows.
pub(crate) const PAGE_BYTES: usize = 4 << 10;
pub(crate) const PORT: u16 = 7_000;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Server {
    pub(crate) index: usize,
    pub(crate) name: String,
    /// The address of its node or host.
    pub(crate) address: String,
    pub(crate) machine: Machine,
    pub(crate) program: Slot<ServerProgram>,
    pub(crate) state: Mutex<ServerState>,
}

#[derive(Default)]
pub(crate) struct ServerState {
    /// The service manager starts the program again from this time.
    pub(crate) down_until: Duration,
    /// The operator keeps the program stopped.
    pub(crate) is_held: bool,
    /// The disk has returned an I/O error, which excuses a node that stops.
    pub(crate) has_had_errors: bool,
    /// Space or descriptors have run out, which excuses a start that fails.
    pub(crate) has_had_shortage: bool,
    /// A file was corrupted, deleted or replaced here, which excuses a report of lost data.
    pub(crate) has_lost_files: bool,
    /// When a fault last deleted or replaced files here.
    pub(crate) files_changed_at: Option<Duration>,
    /// The file with its node ID was corrupted.
    pub(crate) may_lack_identity: bool,
    /// The host starts with `rejoin`, as the manual advises for a journal that does not open.
    pub(crate) rejoins: bool,
    /// A drain has begun here, so the host may be marked as drained.
    pub(crate) was_drained: bool,
    /// The operator restarts the program for a refused start only from this time.
    pub(crate) next_restart_at: Duration,
    /// The time at which the last fault of this server ends.
    pub(crate) faults_until: Duration,
}

pub(crate) struct ClientMachine {
    pub(crate) name: String,
    pub(crate) machine: Machine,
    pub(crate) program: Slot<ClientProgram>,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) servers: Vec<Server>,
    pub(crate) clients: Vec<ClientMachine>,
    /// The machine of the operator's own client. No partition separates it from the servers.
    pub(crate) console: ClientMachine,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) calls: Calls,
    pub(crate) etcd: Mutex<crate::etcd::Record>,
    /// Procedures on one group share this, and those on a whole server exclude all others.
    pub(crate) procedures: tokio::sync::RwLock<()>,
    /// The total time that read closures have taken. One that uses a hung disk blocks its thread.
    pub(crate) time_in_reads: Mutex<Duration>,
    numbers: AtomicU32,
}

impl World {
    /// The world lasts as long as the process, like the threads of killed processes that refer to
    /// it.
    pub(crate) fn create(plan: Plan) -> &'static Self {
        let servers = ('a'..='z').take(plan.servers).enumerate().map(|(index, letter)| {
            let name = letter.to_string();
            let machine = Machine::new(&name);
            machine.set_capacity(plan.hardware.volume_bytes);
            let host =
                if plan.settings.uses_names { name.clone() } else { machine.ip().to_string() };
            let address = format!("{host}:{PORT}");
            Server { index, name, address, machine, program: Slot::new(), state: Mutex::default() }
        });
        let client = |name: String| ClientMachine {
            machine: Machine::new(&name),
            name,
            program: Slot::new(),
        };
        Box::leak(Box::new(Self {
            servers: servers.collect(),
            clients: (1..=plan.clients).map(|number| client(format!("client{number}"))).collect(),
            console: client("console".to_owned()),
            groups: (1..=plan.groups).map(|id| (id, Group::new(id))).collect(),
            calls: Calls::default(),
            etcd: Mutex::default(),
            procedures: tokio::sync::RwLock::default(),
            time_in_reads: Mutex::default(),
            numbers: AtomicU32::new(1),
            plan,
        }))
    }

    /// Whether every volume has always had far more free space than a node needs.
    pub(crate) fn has_ample_space(&self) -> bool {
        // After a flood, a node reserves space for the next checkpoint of its state machine.
        !self.plan.has_flood() && !self.servers.iter().any(|it| it.machine.was_half_full())
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.address.clone()).collect()
    }

    pub(crate) fn resolve(&self, who: Who, group: &Group) -> &[Server] {
        let index = match who {
            Who::All => return &self.servers,
            Who::Leader => group.leader(),
            Who::Server(index) => index % self.servers.len(),
        };
        &self.servers[index..=index]
    }

    /// Runs the body of a read closure, and counts its time. No timeout can interrupt it.
    pub(crate) fn time_read<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = now();
        let result = read();
        let took = now() - began;
        *lock(&self.time_in_reads) += took;
        result
    }

    /// A number that no other call returns, for values and file names.
    pub(crate) fn unique(&self) -> u32 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn new_value(&self, length: usize) -> Value {
        Value { id: self.unique(), length }
    }
}
