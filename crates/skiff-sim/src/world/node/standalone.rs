//! A process outside the cluster and its checkers, whose jobs complete at once.

use std::error::Error;

use skiff_replica::{
    Apply, Index, Input, Instant, Job, Notice, Replica, Task, is_remote, read_piece,
};
use skiff_wal::{Opened, disk::sim::SimDisk};

use super::{launcher::Launcher, machine::Machine, process::Process, snapshots::SnapshotJob};
use crate::{checker::no_storm::NoStorm, machine::Store};

pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;

pub(crate) struct Standalone {
    process: Process,
    pub(crate) now: Instant,
    /// While this is set, the state machine applies no batch.
    pub(crate) is_machine_paused: bool,
    unapplied: Vec<Apply>,
}

impl Standalone {
    pub(crate) fn new(launcher: &Launcher<'_>, opened: Opened<SimDisk>) -> Fallible<Self> {
        let process = Process::new(launcher, opened.into(), &Store::default())?;
        Ok(Self { process, now: launcher.now, is_machine_paused: false, unapplied: Vec::new() })
    }

    pub(crate) const fn replica(&self) -> &Replica {
        &self.process.replica
    }

    pub(crate) const fn machine(&self) -> &Machine {
        &self.process.machine
    }

    pub(crate) fn notify(&mut self, notice: Notice) {
        self.process.replica.notify(self.now, notice);
    }

    /// Steps the replica, and runs its storage and state machine jobs. Returns all of its jobs.
    pub(crate) fn run(&mut self, inputs: impl IntoIterator<Item = Input>) -> Fallible<Vec<Job>> {
        inputs.into_iter().for_each(|input| self.process.replica.step(self.now, input));
        if !self.is_machine_paused {
            for apply in std::mem::take(&mut self.unapplied) {
                let index = self.apply(&apply)?;
                self.process.replica.step(self.now, Input::Applied { index });
            }
        }
        let mut jobs = Vec::new();
        while let Some(Task { job, .. }) = self.process.replica.next_task() {
            if let Some(result) = self.execute(job.clone())? {
                self.process.replica.step(self.now, result);
            }
            jobs.push(job);
            NoStorm::job(jobs.len().try_into()?)?;
        }
        Ok(jobs)
    }

    fn execute(&mut self, job: Job) -> Fallible<Option<Input>> {
        let process = &mut self.process;
        let applier = process.machine.applier_mut();
        Ok(Some(match job {
            Job::Apply(apply) if self.is_machine_paused => {
                self.unapplied.push(apply);
                return Ok(None);
            }
            Job::Apply(apply) => Input::Applied { index: self.apply(&apply)? },
            Job::Capture => Input::Captured { result: Ok(applier.capture()?) },
            Job::Restore { content, mark } => {
                applier.restore(&content, *mark)?;
                Input::Restored { result: Ok(()) }
            }
            Job::RestoreSnapshot { position, node } => {
                applier.restore_snapshot(process.log.snapshots(), position, node)?;
                Input::Restored { result: Ok(()) }
            }
            Job::Checkpoint { mark } => {
                let position = mark.position;
                applier.checkpoint(*mark)?;
                Input::Checkpointed { position, result: Ok(()) }
            }
            Job::TakeSnapshot { meta } => {
                let content = process.machine.content(&meta)?;
                return Ok(process.run_snapshot_job(&SnapshotJob::Write { meta, content }));
            }
            Job::Digest { index } => Input::Digested {
                index,
                result: applier.digest(index).map_err(|it| it.to_string()),
            },
            Job::ReadPiece { transfer, position, offset, bytes_max } => {
                let result = read_piece(process.log.snapshots(), position, offset, bytes_max);
                Input::PieceRead { transfer, offset, result: result.map_err(|it| it.to_string()) }
            }
            Job::KeepPiece(chunk) => {
                return Ok(process.run_snapshot_job(&SnapshotJob::StoreChunk(chunk)));
            }
            Job::ForgetPieces => return Ok(process.run_snapshot_job(&SnapshotJob::DiscardChunks)),
            job => return Ok(process.run_log_job(&job)),
        }))
    }

    /// Applies a batch, and responds to its remote requests. Returns the applied index.
    fn apply(&mut self, apply: &Apply) -> Fallible<Index> {
        let Process { machine, replica, .. } = &mut self.process;
        let applier = machine.applier_mut();
        let mut responses = Vec::new();
        let index = applier.apply(apply, &mut responses)?;
        for (token, response) in responses {
            if is_remote(token) {
                replica.step(self.now, Input::Responded { token, result: Ok(response?) });
            }
        }
        for answer in applier.take_answers() {
            if let Some(token) = answer.token.filter(|token| is_remote(*token)) {
                replica.step(self.now, Input::Responded { token, result: answer.result });
            }
        }
        Ok(index)
    }
}
