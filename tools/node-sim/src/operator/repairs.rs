//! The procedures in which the victim loses data, and the manual's remedies.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::join_all;
use skiff::{ComparisonSubject, NodeStanding};
use skiff_sim_kernel::now;
use tokio::time::sleep;

use super::{
    Operator, drains, hold,
    members::{Change, request},
    on_server, persist, release, remove_data_dir,
};
use crate::{
    client::ClientProgram,
    engine::with_node,
    plan::{Corrupted, Engine},
    server::ServerProgram,
    world::{DATA_DIR, Group, Server, World, lock},
};

/// Corruption of newer data cannot be told from a torn write, if the node crashes at once.
const DETECTION_DELAY: Duration = Duration::from_secs(1);

/// A replica that knows its identity has rejoined by itself after this time.
const REJOINS_WITHIN: Duration = Duration::from_secs(60);

/// A replica that can load its snapshot has done so after this time.
const LOADS_WITHIN: Duration = Duration::from_secs(10);

/// Waits until a replica is ready. One that has lost its identity is replaced under its own name.
pub(crate) async fn readmit(world: &'static World, group: &'static Group, server: &'static Server) {
    let status = move |program: Arc<ServerProgram>| async move {
        let replica = program.replica(group.id).ok_or("its node is down")?;
        Ok(with_node!(&replica.node, node => node.status().await))
    };
    let began = now();
    let attempt = || async {
        let status = on_server(server, status).await;
        // A supervisor starts only stored replicas.
        let may_be_gone = world.plan.settings.is_supervised && lock(&server.state).has_lost_files;
        if status.is_err() && may_be_gone {
            drains::start_replica(world, group.id, server).await?;
        }
        let status = status?;
        if status.is_ready() && status.voter {
            return Ok(());
        }
        // The state machine never loaded the snapshot that was deleted, so the node has no state
        // from which it could replace that file. The manual prescribes a restart.
        let is_data_missing = status.conditions.iter().any(|one| one.code == "data-missing");
        if is_data_missing && status.applied < status.snapshot && now() > began + LOADS_WITHIN {
            note!("group {}: {} has lost a snapshot before loading it", group.id, server.name);
            hold(server).await;
            release(server);
        }
        let needs_invitation = match status.standing() {
            NodeStanding::Fresh => true,
            NodeStanding::Lost => {
                now() > began + REJOINS_WITHIN && lock(&server.state).may_lack_identity
            }
            _ => false,
        };
        if needs_invitation && lock(&server.state).has_lost_files {
            let change = Change::Replace { old: server, new: server };
            let mut replaced = request(world, group, None, change).await;
            // While etcd's clients must log in, only a member may change the membership there.
            if matches!(&replaced, Some(Err(error)) if error.code() == "EDENIED") {
                let members = group.servers();
                let through = members[world.unique() as usize % members.len()];
                replaced = request(world, group, Some(&world.servers[through]), change).await;
            }
            note!("group {}: {} is replaced: {replaced:?}", group.id, server.name);
        }
        Err(format!("it is {}, and waits for {:?}", status.standing, status.waiting_for))
    };
    persist(&format!("use group {} on {}", group.id, server.name), attempt).await;
}

impl Operator {
    fn victim(&self) -> &'static Server {
        let victim = self.server(self.world.plan.victim);
        lock(&victim.state).has_lost_files = true;
        victim
    }

    async fn readmit_all(&self, server: &'static Server) {
        let groups = self.world.groups.values().filter(|it| it.placement(server.index).is_some());
        join_all(groups.map(|group| readmit(self.world, group, server))).await;
    }

    pub(super) async fn wipe(&self) {
        let victim = self.victim();
        hold(victim).await;
        remove_data_dir(victim);
        release(victim);
        if self.world.plan.settings.is_supervised {
            drains::replace_wiped_host(self.world, victim).await;
        }
        self.readmit_all(victim).await;
    }

    /// The victim must stop. Its program then starts it with `rejoin`, or deletes a supervised one.
    pub(super) async fn diverge(&self) {
        let Self { world, group, .. } = *self;
        if world.plan.engine != Engine::Memory || group.placement(world.plan.victim).is_none() {
            return;
        }
        let victim = self.victim();
        let instance = group.instance();
        instance.plant_divergence(victim.index, ComparisonSubject::State);
        let compare = move |program: Arc<ClientProgram>| async move {
            drop(program.of(group.id).compare().await);
        };
        let attempt = || async {
            world.console.program.run(compare).await;
            // The program clears this when the replica refuses to start.
            let has_stopped = lock(&instance.diverging).is_none();
            if has_stopped { Ok(()) } else { Err("it still runs") }
        };
        persist(&format!("stop the diverged replica of group {}", group.id), attempt).await;
        readmit(world, group, victim).await;
    }

    pub(super) async fn corrupt(&mut self, kind: Corrupted, is_running: bool) {
        let victim = self.victim();
        let began = now();
        let process = victim.program.process();
        let target = victim.machine.operate(|| choose_byte(kind, &mut self.rng));
        let Some(target) = target else { return };
        sleep(DETECTION_DELAY).await;
        // The node must have had the time to record that the chosen data is synced.
        let is_undisturbed = lock(&victim.state).faults_until < began
            && process.is_some_and(|process| process.is_alive());
        if !is_undisturbed {
            return;
        }
        if !is_running {
            hold(victim).await;
        }
        lock(&victim.state).may_lack_identity |= target.path.ends_with("IDENTITY");
        victim.machine.operate(|| target.flip());
        release(victim);
        self.readmit_all(victim).await;
    }
}

/// A byte of a file, and its content when it was chosen.
struct Byte {
    path: PathBuf,
    offset: u64,
    content: u8,
}

impl Byte {
    fn flip(&self) {
        let Ok(file) = File::options().read(true).write(true).open(&self.path) else { return };
        let mut found = [0];
        if file.read_exact_at(&mut found, self.offset).is_ok() && found == [self.content] {
            note!("corrupts byte {} of {}", self.offset, self.path.display());
            file.write_all_at(&[!self.content], self.offset).expect("the page is allocated");
            file.sync_data().expect("no fault applies");
        }
    }
}

/// All files at or below a directory, in the order of their names.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Most of a log segment is unused and zero, so this chooses among the other bytes.
fn choose_byte(kind: Corrupted, rng: &mut Rng) -> Option<Byte> {
    let prefix = match kind {
        Corrupted::Log => "log-",
        Corrupted::Snapshot => "snapshot-",
        Corrupted::Engine => "machine-",
        Corrupted::Any => "",
    };
    let mut files = files_below(DATA_DIR.as_ref());
    files
        .retain(|path| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(prefix)));
    rng.shuffle(&mut files);
    for path in files {
        let file = File::open(&path).ok()?;
        let mut start = vec![0; 1 << 20];
        let length = file.read_at(&mut start, 0).ok()?;
        for _ in 0..2_000 {
            // Small offsets are likelier, because a short log has data only there.
            let offset = rng.usize(..length.max(1)) >> rng.u32(..4);
            if start[offset] != 0 {
                return Some(Byte { path, offset: offset as u64, content: start[offset] });
            }
        }
    }
    None
}
