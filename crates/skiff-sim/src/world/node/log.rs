//! A process's log, and its queues of writes and reads.

use std::collections::VecDeque;

use skiff_replica::{
    Input, Job, Opened,
    core::{LoadError, LoadId},
    storage::{Identity, LogReader, Remark, SnapshotStore, StoreError},
};
use skiff_wal::{Log, Lost, Options, Reader, Snapshots, disk::sim::SimDisk};

use super::disk::Disk;
use crate::{
    checker::bounds,
    world::{
        context::{Context, Step},
        queue::ProcessEvent,
    },
};

/// The log in a node's directory, or its remains after data loss.
pub(super) enum Directory {
    Open(Box<Log<SimDisk>>),
    Lost(Lost<SimDisk>),
}

pub(super) struct LogIo {
    node: usize,
    directory: Directory,
    /// The options for creating a new log.
    options: Options,
    reader: Reader<SimDisk>,
    snapshots: Snapshots<SimDisk>,
    /// Jobs that change the directory. They run in order.
    writes: VecDeque<Job>,
    /// Reads of old entries. They complete in any order.
    loads: Vec<PendingLoad>,
}

/// A read of old entries that is in flight.
struct PendingLoad {
    /// The ID by which `ProcessEvent::Loaded` completes the read.
    id: LoadId,
    /// The `Job::Load` with that ID.
    job: Job,
}

impl LogIo {
    pub(super) fn new(
        node: usize,
        directory: Directory,
        snapshots: Snapshots<SimDisk>,
        options: Options,
    ) -> Self {
        let reader = match &directory {
            Directory::Open(log) => log.reader(),
            Directory::Lost(lost) => lost.reader(),
        };
        let (writes, loads) = Default::default();
        Self { node, directory, options, reader, snapshots, writes, loads }
    }

    pub(super) const fn reader(&self) -> &Reader<SimDisk> {
        &self.reader
    }

    pub(super) const fn snapshots(&self) -> &Snapshots<SimDisk> {
        &self.snapshots
    }

    pub(super) fn enqueue(&mut self, cx: &mut Context<'_>, disk: &Disk, job: Job) -> Step {
        if let Job::Load { load, .. } = job {
            cx.reached.loads += 1;
            self.loads.push(PendingLoad { id: load, job });
            let latency = disk.read_latency(cx);
            cx.queue.after(latency, self.node, ProcessEvent::Loaded(load));
            return Ok(());
        }
        let latency = disk.write_latency(cx);
        if self.writes.is_empty() {
            cx.queue.after(latency, self.node, ProcessEvent::LogJobDone);
        }
        self.writes.push_back(job);
        cx.check("bounds", bounds::check_disk_queue(self.writes.len()))
    }

    pub(super) fn take_write(&mut self) -> Option<Job> {
        self.writes.pop_front()
    }

    pub(super) fn schedule_next_write(&self, cx: &mut Context<'_>, disk: &Disk) {
        if !self.writes.is_empty() {
            let latency = disk.write_latency(cx);
            cx.queue.after(latency, self.node, ProcessEvent::LogJobDone);
        }
    }

    pub(super) fn drop_writes(&mut self) {
        self.writes.clear();
    }

    pub(super) fn take_load(&mut self, load: LoadId) -> Option<Job> {
        self.loads.extract_if(.., |it| it.id == load).next().map(|it| it.job)
    }

    /// Returns whether the synced position is now recorded.
    pub(super) fn record_synced(&self) -> bool {
        matches!(&self.directory, Directory::Open(log) if log.record_synced().is_ok())
    }

    /// Executes a job at once. `machine` returns the position of the state machine. Returns `None`
    /// if the job is not one for the log, or needs a log that was lost.
    pub(super) fn execute(&mut self, job: &Job, machine: impl Fn() -> Opened) -> Option<Input> {
        let text = |result: Result<(), StoreError>| result.map_err(|error| error.to_string());
        Some(match (job, &mut self.directory) {
            (&Job::Load { load, from, to, bytes_max }, _) => {
                let result = self.reader.read(from, to, bytes_max).map_err(|error| match error {
                    StoreError::Compacted { .. } => LoadError::Compacted,
                    StoreError::Missing { .. } => LoadError::Truncated,
                    _ => LoadError::Failed,
                });
                Input::Loaded { load, result }
            }
            (Job::BeginAnew(identity), _) => {
                let result = self.quarantine(identity).map(|remarks| (remarks, machine()));
                Input::BegunAnew { result: result.map_err(Into::into) }
            }
            (Job::Identify(identity), Directory::Lost(lost)) => {
                Input::Identified { result: text(lost.identify(identity)) }
            }
            (Job::Identify(identity), Directory::Open(log)) => {
                Input::Identified { result: text(log.identify(identity)) }
            }
            (Job::Write(write), Directory::Open(log)) => {
                match log.append(std::slice::from_ref(write)).error {
                    None => Input::Persisted { write: write.id },
                    Some(error) => {
                        let cause = error.classify();
                        let reason = error.to_string();
                        Input::WriteFailed { write: write.id, cause, reason }
                    }
                }
            }
            (Job::SaveSnapshot { meta, content }, Directory::Open(_)) => {
                Input::SnapshotSaved { result: text(self.snapshots.save(meta, content)) }
            }
            (Job::Mend { prev, entries }, Directory::Open(log)) => Input::Mended {
                prev: Some(*prev),
                result: log.mend(*prev, entries).map_err(Into::into),
            },
            (Job::EndWith { entry }, Directory::Open(log)) => {
                Input::Mended { prev: None, result: log.end_with(entry).map_err(Into::into) }
            }
            (Job::Reload, Directory::Open(log)) => {
                Input::Reloaded { result: log.reload().map_err(Into::into) }
            }
            _ => return None,
        })
    }

    /// Quarantines the directory's files. The state machine is stored separately and is unaffected.
    fn quarantine(&mut self, identity: &Identity) -> Result<Vec<Remark>, StoreError> {
        let lost = match &self.directory {
            Directory::Open(log) => log.given_up(),
            Directory::Lost(lost) => lost.clone(),
        };
        let opened = lost.begin_anew(identity, self.options)?;
        self.reader = opened.log.reader();
        self.snapshots = opened.snapshots;
        self.directory = Directory::Open(Box::new(opened.log));
        Ok(opened.recovered.remarks)
    }
}
