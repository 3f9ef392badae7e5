//! A process outside the cluster and its checkers, whose jobs complete at once by default.

use std::{collections::VecDeque, error::Error};

use skiff_replica::{
    Apply, FeedResult, FeedTask, Index, Input, Instant, Job, LocalRequest, Notice, Replica, Token,
    is_remote,
};
use skiff_wal::{Opened, disk::sim::SimDisk};

use super::{
    launcher::Launcher,
    machine::Machine,
    process::Process,
    snapshots::{ChunkRead, SnapshotJob},
};
use crate::{checker::no_storm::NoStorm, machine::Store};

pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;

pub(crate) struct Standalone {
    process: Process,
    pub(crate) now: Instant,
    /// While this is set, the state machine applies no batch.
    pub(crate) is_machine_paused: bool,
    /// The time that the state machine takes for each entry.
    pub(crate) apply_time: u64,
    unapplied: VecDeque<PendingApply>,
    /// The time that each write to the log takes.
    pub(crate) sync_time: u64,
    /// The further time for each byte of a write's entries.
    pub(crate) byte_time: u64,
    write: Option<PendingWrite>,
}

/// A batch that the state machine has yet to finish.
struct PendingApply {
    done_at: Instant,
    apply: Apply,
}

/// A write whose result the replica has yet to receive.
struct PendingWrite {
    done_at: Instant,
    result: Input,
}

impl Standalone {
    pub(crate) fn new(launcher: &Launcher<'_>, opened: Opened<SimDisk>) -> Fallible<Self> {
        let mut process = Process::new(launcher, opened.into(), &Store::default())?;
        // Until it knows the holds, a replica keeps its log for them, and does not sleep.
        process.replica.notify(launcher.now, Notice::FeedHolds(Vec::new()));
        Ok(Self {
            process,
            now: launcher.now,
            is_machine_paused: false,
            apply_time: 0,
            unapplied: VecDeque::new(),
            sync_time: 0,
            byte_time: 0,
            write: None,
        })
    }

    pub(crate) const fn replica(&self) -> &Replica {
        &self.process.replica
    }

    pub(crate) const fn machine(&self) -> &Machine {
        &self.process.machine
    }

    /// Opens a request. Its jobs run with the next call of [`run`](Self::run).
    pub(crate) fn request(&mut self, token: Token, request: LocalRequest, timeout: u64) {
        self.process.replica.request(self.now, token, request, self.now.after(timeout));
    }

    pub(crate) fn notify(&mut self, notice: Notice) {
        self.process.replica.notify(self.now, notice);
    }

    /// Takes the result of a slow write, once that write is complete.
    pub(crate) fn completed_write(&mut self) -> Option<Input> {
        self.write.take_if(|write| write.done_at <= self.now).map(|write| write.result)
    }

    /// Whether the state machine has finished a batch, which the next [`run`](Self::run) reports.
    pub(crate) fn has_applied(&self) -> bool {
        let is_done = |batch: &PendingApply| batch.done_at <= self.now;
        !self.is_machine_paused && self.unapplied.front().is_some_and(is_done)
    }

    fn write_time(&self, job: &Job) -> u64 {
        let Job::Write(write) = job else { return 0 };
        let bytes: usize = write.entries.iter().map(|entry| entry.size()).sum();
        self.sync_time + self.byte_time * bytes as u64
    }

    /// Steps the replica, and runs its storage and state machine jobs. Returns all of its jobs.
    pub(crate) fn run(&mut self, inputs: impl IntoIterator<Item = Input>) -> Fallible<Vec<Job>> {
        inputs.into_iter().for_each(|input| self.process.replica.step(self.now, input));
        while self.has_applied()
            && let Some(PendingApply { apply, .. }) = self.unapplied.pop_front()
        {
            let index = self.apply(&apply)?;
            self.process.replica.step(self.now, Input::Applied { index });
        }
        let mut jobs = Vec::new();
        while let Some(job) = self.process.replica.next_job() {
            match self.execute(job.clone())? {
                Some(result) if self.write_time(&job) > 0 => {
                    let done_at = self.now.after(self.write_time(&job));
                    self.write = Some(PendingWrite { done_at, result });
                }
                Some(result) => self.process.replica.step(self.now, result),
                None => {}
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
            Job::Apply(apply) if self.is_machine_paused || self.apply_time > 0 => {
                let begins_at = self.unapplied.back().map_or(self.now, |last| last.done_at);
                let done_at = begins_at.after(self.apply_time * apply.entries.len() as u64);
                self.unapplied.push_back(PendingApply { done_at, apply });
                return Ok(None);
            }
            Job::Apply(apply) => Input::Applied { index: self.apply(&apply)? },
            // The simulated state machines have no queries, so only the time of the answer matters.
            Job::Query { token, query, .. } => Input::Responded { token, result: Ok(query) },
            Job::LeaderCall { token, call, .. } => Input::Responded { token, result: Ok(call) },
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
            Job::TakeSnapshot { meta, is_stream } => {
                let content = process.machine.content(&meta)?;
                return Ok(process.run_snapshot_job(&SnapshotJob::taking(meta, content, is_stream)));
            }
            Job::Digest { index, .. } => Input::Digested {
                index,
                result: applier.digest(index).map_err(|it| it.to_string()),
            },
            Job::ReadPiece { transfer, position, offset, bytes_max, is_stream } => {
                let read = ChunkRead { transfer, position, offset, bytes_max, is_stream };
                process.snapshots.read(process.log.snapshots(), &read)
            }
            Job::KeepPiece(chunk) => {
                return Ok(process.run_snapshot_job(&SnapshotJob::StoreChunk(chunk)));
            }
            Job::ForgetPieces => return Ok(process.run_snapshot_job(&SnapshotJob::DiscardChunks)),
            // This process has no store for the copy of a held feed.
            Job::Feed(task) if matches!(*task, FeedTask::List { .. }) => {
                Input::FeedTaskDone(FeedResult::Listed(None))
            }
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
