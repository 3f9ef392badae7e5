//! The parts of a node that a crash destroys.

use skiff_replica::{
    Input, Instant, Job, Replica, Start,
    storage::{Identity, Recovered},
};
use skiff_wal::{Lost, Opened, Snapshots, disk::sim::SimDisk};

use super::{
    disk::Disk,
    launcher::Launcher,
    log::{Directory, LogIo},
    machine::{Host, Machine},
    snapshots::{SnapshotIo, SnapshotJob},
};
use crate::{failure::Verdict, machine::Store};

pub(super) struct Process {
    pub(super) replica: Replica,
    pub(super) log: LogIo,
    pub(super) snapshots: SnapshotIo,
    pub(super) machine: Machine,
    /// The time of the earliest scheduled wake-up.
    pub(super) wake_at: Option<u64>,
    /// The free space that the replica last received.
    pub(super) free_bytes: Option<u64>,
    /// Present during a slow measurement of the free space: the bytes of entries written since.
    pub(super) written_while_measuring: Option<u64>,
    /// Whether a notice waits for the next input to take effect.
    pub(super) needs_input: bool,
    /// A deadline of the replica may have passed unnoticed until this time.
    pub(super) delayed_until: u64,
    /// The first failure among the steps for unawaited inputs.
    pub(super) delays: Verdict,
}

/// The contents of a data directory at startup.
pub(super) struct Contents {
    /// The node and the cluster to which the directory belongs.
    identity: Identity,
    /// The state of the log that recovery found.
    recovered: Recovered,
    /// The directory's snapshot store.
    snapshots: Snapshots<SimDisk>,
    /// The open log, or its remains after data loss.
    directory: Directory,
}

impl From<Opened<SimDisk>> for Contents {
    fn from(Opened { identity, recovered, snapshots, log, .. }: Opened<SimDisk>) -> Self {
        Self { identity, recovered, snapshots, directory: Directory::Open(Box::new(log)) }
    }
}

impl From<Lost<SimDisk>> for Contents {
    fn from(lost: Lost<SimDisk>) -> Self {
        Self {
            identity: lost.identity().clone(),
            recovered: lost.recovered(),
            snapshots: lost.snapshots(),
            directory: Directory::Lost(lost),
        }
    }
}

impl Process {
    /// The state machine uses `store` if the plan makes it durable.
    pub(super) fn new(
        launcher: &Launcher<'_>,
        files: Contents,
        store: &Store,
    ) -> Result<Self, String> {
        let Contents { identity, recovered, snapshots, directory } = files;
        let store = launcher.plan.knobs.marks.map(|_| store.clone());
        let applier = launcher.workload.open(store).map_err(|error| error.to_string())?;
        let start = Start::of(identity, recovered, &snapshots, applier.opened_at());
        Ok(Self {
            replica: launcher.replica(start.map_err(|error| error.to_string())?)?,
            log: LogIo::new(launcher.node, directory, snapshots, launcher.options()),
            snapshots: SnapshotIo::new(launcher.node),
            machine: Machine::new(launcher.node, applier),
            wake_at: None,
            free_bytes: None,
            written_while_measuring: None,
            needs_input: false,
            delayed_until: 0,
            delays: Ok(()),
        })
    }

    pub(super) fn run_log_job(&mut self, job: &Job) -> Option<Input> {
        self.log.execute(job, || self.machine.applier().opened_at())
    }

    pub(super) fn run_snapshot_job(&mut self, job: &SnapshotJob) -> Option<Input> {
        self.snapshots.execute(self.log.snapshots(), job)
    }

    pub(super) fn split<'h>(
        &'h mut self,
        now: Instant,
        disk: &'h Disk,
    ) -> (&'h mut Machine, Host<'h>) {
        let Self { replica, log, snapshots, machine, .. } = self;
        (machine, Host { now, replica, disk, store: log.snapshots(), snapshots })
    }
}
