//! The program of a server, written as the manual tells an application to be.
//!
//! It starts a host if the plan has hosts, and runs each replica that the operator has placed on
//! its server. `replica` restarts a node that stops, unless the plan leaves that to the host's
//! supervisor, as in `supervision`. The service manager restarts the program.

mod replica;
mod supervision;

use std::{
    collections::BTreeMap,
    fs::File,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use fastrand::Rng;
use futures_util::{FutureExt, future::join_all};
use rustix::fs::{FlockOperation, flock};
use skiff::{Host, HostError, NodeError, StartError};
use skiff_sim_kernel::now;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

pub(crate) use self::replica::Replica;
use self::supervision::AnySupervisor;
use crate::{
    engine::with_node,
    plan::{GroupId, Restart, Topology},
    world::{CLUSTER, DATA_DIR, PORT, Server, World, block_on, lock},
};

/// The delay before a program or a node that has failed is started again.
const RESTART_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct ServerProgram {
    pub(crate) world: &'static World,
    pub(crate) server: &'static Server,
    pub(crate) host: Option<Host>,
    supervisor: OnceLock<AnySupervisor>,
    /// The groups that have a supervising task.
    supervised: Mutex<BTreeMap<GroupId, Arc<Supervised>>>,
    /// The operator has changed the placement.
    placement_changed: Notify,
    exit: watch::Sender<Option<Restart>>,
}

#[derive(Default)]
struct Supervised {
    /// `None` while the node is down.
    replica: Mutex<Option<Replica>>,
    /// Makes the task end its node, and look at the placement again.
    interrupt: watch::Sender<Option<Restart>>,
}

/// The service manager: starts the program of each server that is down and may run.
pub(crate) async fn manage_services(world: &'static World) {
    loop {
        for server in &world.servers {
            let state = lock(&server.state);
            let may_run = !state.is_held && now() >= state.down_until;
            drop(state);
            if may_run && server.program.process().is_none() {
                let process = server.machine.spawn(&server.name, move || main(world, server));
                server.program.set_process(process);
            }
        }
        sleep(Duration::from_millis(250)).await;
    }
}

fn main(world: &'static World, server: &'static Server) {
    note!("the program starts");
    let mut has_stopped = false;
    block_on(world.plan.hardware.workers, async {
        has_stopped = serve(world, server).await;
    });
    if has_stopped {
        check_no_leak(server);
    }
    note!("the program exits");
}

/// After a graceful stop, only the main thread may be left, without a file or a socket.
fn check_no_leak(server: &Server) {
    let Some(process) = server.program.process() else { return };
    // A thread that has reported its end may still wait for its turn, or for a hung disk.
    for _ in 0..600 {
        if process.threads() == 1 && process.descriptors() == 0 {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let threads = process.threads() - 1;
    let descriptors = process.descriptors();
    fail!(NoLeak, "{threads} threads and {descriptors} descriptors remain after a graceful stop");
}

/// Returns `true` after a graceful stop.
async fn serve(world: &'static World, server: &'static Server) -> bool {
    let mut host = None;
    if world.plan.topology == Topology::Hosts {
        match start_host(world, server).await {
            Ok(started) => host = Some(started),
            Err(error) => {
                replica::check_start_error(server, &error);
                lock(&server.state).rejoins =
                    matches!(error, StartError::Host(HostError::Journal(_)));
                sleep(RESTART_DELAY).await;
                return false;
            }
        }
    }
    let program = Arc::new(ServerProgram {
        world,
        server,
        host,
        supervisor: OnceLock::new(),
        supervised: Mutex::default(),
        placement_changed: Notify::new(),
        exit: watch::Sender::new(None),
    });
    if world.plan.settings.is_supervised {
        supervision::begin(&program);
    }
    server.program.publish(Some(&program));
    let mut exit = program.exit.subscribe();
    while exit.borrow_and_update().is_none() {
        program.supervise_placed_groups();
        tokio::select! {
            () = program.placement_changed.notified() => {}
            _ = exit.changed() => {}
        }
    }
    let is_graceful = *exit.borrow() == Some(Restart::StopProcess);
    if is_graceful {
        program.stop().await;
    }
    server.program.publish(None);
    is_graceful
}

async fn sometimes_cancelled<F: Future>(world: &World, call: F) -> Option<F::Output> {
    let mut rng = Rng::with_seed(world.plan.seed ^ u64::from(world.unique())).fork();
    if rng.u32(..8) > 0 {
        return Some(call.await);
    }
    let result = timeout(Duration::from_micros(1 << rng.u32(..17)), call).await;
    result.inspect_err(|_| note!("a call of the program is cancelled")).ok()
}

async fn start_host(world: &World, server: &Server) -> Result<Host, StartError> {
    let mut builder = Host::builder()
        .id(&server.name)
        .cluster(CLUSTER)
        .listen(format!("0.0.0.0:{PORT}"))
        .advertise(server.address.as_str())
        .insecure(true)
        .max_connections(256)
        .data_dir(DATA_DIR);
    if lock(&server.state).rejoins {
        builder = builder.rejoin();
    }
    world.plan.settings.configure_host(builder).start().await
}

impl ServerProgram {
    fn supervise_placed_groups(self: &Arc<Self>) {
        for group in self.world.groups.values() {
            let is_placed = group.placement(self.server.index).is_some();
            if is_placed && !lock(&self.supervised).contains_key(&group.id) {
                let supervised = Arc::new(Supervised::default());
                lock(&self.supervised).insert(group.id, Arc::clone(&supervised));
                let program = Arc::clone(self);
                tokio::spawn(async move {
                    match program.supervisor.get() {
                        Some(it) => supervision::follow(&program, it, group, &supervised).await,
                        None => replica::supervise(&program, group, &supervised).await,
                    }
                    lock(&program.supervised).remove(&group.id);
                    // The group may have been placed here again meanwhile.
                    program.placement_changed.notify_one();
                });
            }
        }
    }

    /// The group's running node.
    pub(crate) fn replica(&self, group: GroupId) -> Option<Replica> {
        if let Some(supervisor) = self.supervisor.get() {
            let instance = self.world.groups[&group].instance();
            return Some(Replica { node: supervisor.get(group)?, instance });
        }
        let supervised = lock(&self.supervised).get(&group).cloned()?;
        lock(&supervised.replica).clone()
    }

    /// Whether the group's node is ready, has applied its log, and is not about to stop.
    pub(crate) fn is_serving(&self, group: GroupId) -> bool {
        let Some(replica) = self.replica(group) else { return false };
        let next_status = with_node!(&replica.node, node => node.watch().next().now_or_never());
        let is_ready = next_status.flatten().is_some_and(|it| it.is_ready() && !it.replaying);
        is_ready && !self.is_exiting()
    }

    /// Starts the replicas that the operator has placed here since the last call.
    pub(crate) fn reload(&self) {
        self.placement_changed.notify_one();
    }

    /// Stops a replica that is no longer placed here, and waits until it has stopped.
    pub(crate) async fn wait_until_stopped(&self, group: GroupId) {
        self.restart(group, Restart::StopNode);
        while lock(&self.supervised).contains_key(&group) {
            sleep(Duration::from_millis(50)).await;
        }
        // A supervisor also runs the stored replicas that are no longer placed.
        if let Some(replica) = self.supervisor.get().and_then(|_| self.replica(group)) {
            with_node!(&replica.node, node => drop(node.stop().await));
        }
    }

    /// Whether no standalone node locks the data directory. One whose handles were dropped does
    /// so until it has stopped.
    pub(crate) fn is_directory_free(&self) -> bool {
        self.server.machine.operate(|| {
            let Ok(directory) = File::open(DATA_DIR) else { return true };
            flock(&directory, FlockOperation::NonBlockingLockExclusive).is_ok()
        })
    }

    pub(crate) fn restart(&self, group: GroupId, how: Restart) {
        if matches!(how, Restart::StopProcess | Restart::EndRuntime) {
            self.exit.send_modify(|exit| *exit = exit.or(Some(how)));
            return;
        }
        let supervised = lock(&self.supervised).get(&group).cloned();
        if let Some(supervised) = supervised {
            supervised.interrupt.send_replace(Some(how));
        }
    }

    /// Drops one future in eight after a short time, and returns `None` then.
    pub(crate) async fn sometimes_cancelled<F: Future>(&self, call: F) -> Option<F::Output> {
        sometimes_cancelled(self.world, call).await
    }

    /// Describes an error of the host. One of its store, such as a failed journal or an unfinished
    /// import, ends only with a restart, as its message says.
    pub(crate) fn handle_host_error(&self, error: &HostError) -> String {
        if matches!(error, HostError::Store(error) if !error.is_recoverable()) {
            self.restart(1, Restart::StopProcess);
        }
        error.to_string()
    }

    fn is_exiting(&self) -> bool {
        self.exit.borrow().is_some()
    }

    async fn stop(&self) {
        if let Some(host) = &self.host {
            self.sometimes_cancelled(host.stop()).await;
            // The manual says to call `stop` again after a timeout.
            while let Err(NodeError::StopTimeout(_)) = host.stop().await {}
        }
        let groups = self.world.groups.keys();
        join_all(groups.map(|group| self.wait_until_stopped(*group))).await;
    }
}
