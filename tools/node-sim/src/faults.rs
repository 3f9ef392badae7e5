//! Injects the faults of a plan. Each ends by itself.

use std::{fs, path::Path, time::Duration};

use fastrand::Rng;
use skiff_sim_kernel::{self as kernel, Crash, Machine, now};
use tokio::time::sleep;

use crate::{
    engine::REDB_FILE,
    plan::{DiskOperation, Fault, GroupId, Partition},
    world::{Server, World, lock},
};

impl From<DiskOperation> for kernel::DiskOperation {
    fn from(operation: DiskOperation) -> Self {
        match operation {
            DiskOperation::Read => Self::Read,
            DiskOperation::Write => Self::Write,
            DiskOperation::Name => Self::Name,
            DiskOperation::Sync => Self::Sync,
        }
    }
}

impl Fault {
    /// Whether the fault deletes or replaces files that hold a replica's state.
    pub(crate) const fn destroys_files(self) -> bool {
        matches!(self, Self::DisplaceEngineFile { .. } | Self::DeleteSnapshots)
    }

    fn duration(self) -> Duration {
        Duration::from_millis(match self {
            Self::Kill { down_ms } | Self::PowerCut { down_ms } => down_ms,
            // The last slow sync ends after the fault.
            Self::SlowDisk { sync_ms, ms } => ms + sync_ms,
            Self::Pause { ms }
            | Self::Partition { ms, .. }
            | Self::HangDisk { ms }
            | Self::FillDisk { ms, .. }
            | Self::ExhaustDescriptors { ms } => ms,
            _ => 0,
        })
    }
}

/// Returns when the fault has ended.
pub(crate) async fn inject(
    world: &'static World,
    server: &'static Server,
    group: GroupId,
    fault: Fault,
    rng: Rng,
) {
    let machine = server.machine;
    let duration = fault.duration();
    record(server, fault);
    match fault {
        Fault::Kill { .. } => {
            if let Some(process) = server.program.process() {
                process.kill();
            }
        }
        Fault::PowerCut { .. } => machine.cut_power(),
        Fault::CrashAtDisk { is_power_cut, counted, skipped } => {
            let kind = if is_power_cut { Crash::PowerCut } else { Crash::Kill };
            machine.crash_at(kind, counted.map(Into::into), skipped);
        }
        Fault::Restart(how) => {
            server.program.run(move |program| async move { program.restart(group, how) }).await;
        }
        Fault::Pause { .. } => {
            if let Some(process) = server.program.process() {
                process.pause(duration);
            }
        }
        Fault::Partition { shape, .. } => {
            return partition(world, machine, shape, duration, rng).await;
        }
        Fault::ResetConnections => machine.reset_connections(),
        Fault::SlowDisk { sync_ms, ms } => {
            machine.slow_disk(Duration::from_millis(ms), Duration::from_millis(sync_ms));
        }
        Fault::HangDisk { .. } => machine.hang_disk(duration),
        Fault::FillDisk { left_kib, .. } => {
            return fill(machine, left_kib << 10, duration, rng).await;
        }
        Fault::FailDisk(operation) => machine.fail_next(operation.into()),
        Fault::ExhaustDescriptors { .. } => machine.exhaust_descriptors(duration),
        Fault::DisplaceEngineFile { is_replaced } => {
            in_directory(server, group, move |it| displace(&it.join(REDB_FILE), is_replaced)).await;
        }
        Fault::DeleteSnapshots => in_directory(server, group, delete_snapshots).await,
    }
    sleep(duration).await;
}

/// Notes what the fault excuses.
fn record(server: &Server, fault: Fault) {
    let end = now() + fault.duration();
    let mut state = lock(&server.state);
    state.faults_until = state.faults_until.max(end);
    match fault {
        Fault::Kill { .. } | Fault::PowerCut { .. } => state.down_until = state.down_until.max(end),
        Fault::FailDisk(_) => state.has_had_errors = true,
        Fault::ExhaustDescriptors { .. } | Fault::FillDisk { .. } => state.has_had_shortage = true,
        _ => {}
    }
    state.has_lost_files |= fault.destroys_files();
}

async fn partition(
    world: &World,
    own: Machine,
    shape: Partition,
    duration: Duration,
    mut rng: Rng,
) {
    let mut others: Vec<Machine> = world.servers.iter().map(|server| server.machine).collect();
    if shape != Partition::FromServers {
        others.extend(world.clients.iter().map(|client| client.machine));
    }
    others.retain(|other| *other != own);
    for other in &others {
        if shape != Partition::Incoming && (shape != Partition::Random || rng.bool()) {
            own.block(*other);
        }
        if shape != Partition::Outgoing && (shape != Partition::Random || rng.bool()) {
            other.block(own);
        }
    }
    sleep(duration).await;
    for other in others {
        own.unblock(other);
        other.unblock(own);
    }
}

/// In half of the cases, the other program keeps taking whatever space the server frees.
async fn fill(machine: Machine, left: usize, duration: Duration, mut rng: Rng) {
    let rounds = if rng.bool() { 1 } else { 20 };
    for _ in 0..rounds {
        machine.fill(left);
        sleep(duration / rounds).await;
    }
    machine.unfill();
}

/// Changes the files of a replica that runs. One that is down could not save its state again.
async fn in_directory(
    server: &'static Server,
    group: GroupId,
    change: impl FnOnce(&Path) + Send + 'static,
) {
    let work = move |program: std::sync::Arc<crate::server::ServerProgram>| async move {
        // While the operator creates or changes the group, it may depend on this replica's data.
        let is_complete = program.world.groups[&group].procedure.try_lock().is_ok();
        if is_complete && program.is_serving(group) {
            let directory = program.directory(group);
            server.machine.operate(|| change(&directory));
            lock(&server.state).files_changed_at = Some(now());
        }
    };
    server.program.run(work).await;
}

fn displace(file: &Path, is_replaced: bool) {
    let Ok(content) = fs::read(file) else { return };
    note!("displaces {}", file.display());
    fs::remove_file(file).expect("the file exists");
    if is_replaced && fs::write(file, content).is_err() {
        let _volume_is_full = fs::remove_file(file);
    }
}

fn delete_snapshots(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("snapshot-") {
            note!("deletes {}", entry.path().display());
            fs::remove_file(entry.path()).expect("the file exists");
        }
    }
}
