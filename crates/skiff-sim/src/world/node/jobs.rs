//! Steps a running node's replica, and executes its storage and state machine jobs.

use skiff_replica::{
    Input, Job, Replica,
    core::{Entry, LoadError, LoadId, Write},
    storage::{DiskSpace, LogReader},
};

use super::{
    Crash, Node,
    process::Process,
    recovery,
    snapshots::{ChunkRead, SnapshotJob},
};
use crate::{
    checker::{
        bounds,
        delays::{self, Progress},
        durable_identity::DurableIdentity,
        stubs,
    },
    plan::{MS, Point, SECOND},
    world::{
        context::{Context, Step},
        queue::{Event, ProcessEvent},
        trace,
    },
};

/// The interval at which the log's background thread records the synced position.
pub(super) const RECORD_INTERVAL: u64 = 250 * MS;
/// How long a busy host lets a node wait whose deadline is not urgent.
const WAKEUP_DELAY: u64 = 200 * MS;

impl Node {
    pub(crate) fn replica_mut(&mut self) -> Option<&mut Replica> {
        Some(&mut self.process.as_mut()?.replica)
    }

    pub(crate) fn step(&mut self, cx: &Context<'_>, input: Input) {
        let Some(Process { replica, delays, .. }) = &mut self.process else { return };
        let is_unawaited = input.is_in(&replica.unawaited());
        let before = replica.raft().filter(|_| is_unawaited).map(Progress::of);
        replica.step(self.clock.read(cx.now()), input);
        if let Some((before, raft)) = before.zip(replica.raft())
            && delays.is_ok()
        {
            *delays = delays::after_unawaited_input(before, Progress::of(raft));
        }
    }

    /// Checks the inputs that the replica has not awaited.
    pub(crate) fn check_delays(&self, cx: &mut Context<'_>) -> Step {
        let Some(process) = &self.process else { return Ok(()) };
        cx.check("delays", process.delays.clone())
    }

    /// Schedules a wake-up at the replica's deadline.
    pub(crate) fn schedule_wakeup(&mut self, cx: &mut Context<'_>) {
        let Some(process) = &mut self.process else { return };
        let Some(deadline) = process.replica.deadline() else { return };
        let mut at = self.clock.when(deadline).max(cx.now());
        let replica = &process.replica;
        if cx.delays_inputs() && (replica.only_lacks_leader() || replica.only_awaits_waking()) {
            // The delay must not outlast the fault phase.
            at = at.saturating_add(WAKEUP_DELAY).min(cx.plan.nanos).max(at);
            process.delayed_until = at.min(cx.plan.nanos);
        } else {
            process.delayed_until = process.delayed_until.min(cx.now());
        }
        // Scheduled events cannot be cancelled. A later deadline needs no event yet, because the
        // earlier wake-up schedules the next.
        if process.wake_at.is_none_or(|scheduled| at < scheduled) {
            process.wake_at = Some(at);
            cx.queue.at(at, self.number, ProcessEvent::Wake);
        }
    }

    /// Until this time, a pause or a busy host may have kept the replica from meeting its deadline.
    pub(crate) fn delayed_until(&self) -> u64 {
        let delayed_until = self.process.as_ref().map_or(0, |process| process.delayed_until);
        delayed_until.max(self.inbox.resumed_at())
    }

    /// Gives the replica the delayed report of an applied batch. Returns whether there was one.
    pub(crate) fn report_applied(&mut self, cx: &mut Context<'_>) -> bool {
        let now = self.now(cx);
        let Some(process) = &mut self.process else { return false };
        process.machine.report_delayed(cx, &mut process.replica, now)
    }

    /// Handles a wake-up, which may be spurious.
    pub(crate) fn wake(&mut self, cx: &mut Context<'_>) {
        let now = self.now(cx);
        cx.activity.wakeups += 1;
        let Some(process) = &mut self.process else { return };
        process.wake_at = process.wake_at.filter(|at| *at > cx.now());
        if process.replica.deadline().is_some_and(|at| at <= now) {
            process.replica.step(now, Input::Timeout);
        }
    }

    /// Queues a job for the log, the snapshot store or the state machine. The checkers see the job
    /// here, because it must be valid when it is issued.
    pub(crate) fn enqueue(&mut self, cx: &mut Context<'_>, job: Job) -> Step {
        let node = self.number;
        let disk = &self.disk;
        let Some(Process { replica, log, snapshots, machine, .. }) = &mut self.process else {
            return Ok(());
        };
        match job {
            Job::Write(ref write) => {
                check_write(cx, node, replica, write)?;
                log.enqueue(cx, disk, job)?;
                self.pass(cx, Point::BeforeWrite);
            }
            Job::EndWith { ref entry } => {
                cx.checkers.logs[node].ends_with(entry);
                log.enqueue(cx, disk, job)?;
            }
            Job::BeginAnew(_)
            | Job::SaveSnapshot { .. }
            | Job::Identify(_)
            | Job::Mend { .. }
            | Job::Reload
            | Job::Load { .. } => log.enqueue(cx, disk, job)?,
            Job::KeepPiece(chunk) => snapshots.enqueue(cx, disk, SnapshotJob::StoreChunk(chunk)),
            Job::ForgetPieces => snapshots.enqueue(cx, disk, SnapshotJob::DiscardChunks),
            Job::ReadPiece { transfer, position, offset, bytes_max, is_stream } => {
                let read = ChunkRead { transfer, position, offset, bytes_max, is_stream };
                snapshots.begin_read(cx, disk, read);
            }
            Job::Apply(ref apply) => {
                if let Some(raft) = replica.raft() {
                    apply.entries.iter().try_for_each(|it| cx.checkers.applies(node, it, raft))?;
                }
                let now = self.clock.read(cx.now());
                cx.checkers.processes[node].stalls.enqueued(now);
                machine.enqueue(cx, job)?;
            }
            // A stream stores nothing, so it cannot save the state.
            Job::TakeSnapshot { ref meta, is_stream: false } => {
                let verdict = cx.checkers.processes[node].rescue.snapshot_started(meta);
                cx.checkers.strict("rescue", verdict)?;
                machine.enqueue(cx, job)?;
            }
            job => machine.enqueue(cx, job)?,
        }
        Ok(())
    }

    /// Performs the oldest queued log job, whose latency has passed, and reports the result to the
    /// replica. The power may fail during the job, or between its end and the report.
    pub(crate) fn finish_log_job(&mut self, cx: &mut Context<'_>) -> Step {
        let crash = self.triggers.pass(|point| matches!(point, Point::InWrite(_)));
        let job = self.process.as_mut().and_then(|process| process.log.take_write());
        if let Some((Point::InWrite(operations), down)) = crash {
            cx.reached.crashes_in_write += 1;
            let job = job.inspect(|_| self.halt_disk(Some(operations)));
            if let (Some(job), Some(process)) = (job, &mut self.process) {
                process.run_log_job(&job);
                process.log.drop_writes();
            }
            self.crash(cx, Crash::PowerCut, down);
            return Ok(());
        }
        self.halt_disk(None);
        let (Some(job), Some(process)) = (job, &mut self.process) else { return Ok(()) };
        if let (true, Job::Write(write)) = (cx.plan.canary, &job) {
            // Report the write as durable without performing it.
            self.step(cx, Input::Persisted { write: write.id });
            return Ok(());
        }
        // Earlier processes may have left unsynced writes.
        let inherited = self.disk.files().unsynced_count().writes;
        let Some(result) = process.run_log_job(&job) else { return Ok(()) };
        let unsynced = self.disk.files().unsynced_count().writes.saturating_sub(inherited);
        // The disk may have halted during the job, whose result must then reach neither the
        // checkers nor the replica.
        if self.poll_tripwire(cx).is_some() {
            return Ok(());
        }
        self.record_log_result(cx, &job, &result, unsynced)?;
        self.process.iter().for_each(|process| process.log.schedule_next_write(cx, &self.disk));
        // The checkers already count the write as durable, so recovery must find it after this
        // crash.
        self.pass(cx, Point::AfterWrite);
        let is_full = matches!(result, Input::WriteFailed { cause, .. } if cause.is_recoverable());
        if let (Job::Write(write), Input::Persisted { .. }) = (&job, &result) {
            let bytes: usize = write.entries.iter().map(Entry::size).sum();
            self.count_write(cx, bytes as u64);
        }
        self.step(cx, result);
        if is_full && cx.plan.knobs.reserve_bytes.is_some() {
            self.check_free_space(cx);
        }
        Ok(())
    }

    /// Reads old entries for the replica, and checks that they are the ones that were written.
    pub(crate) fn finish_load(&mut self, cx: &mut Context<'_>, load: LoadId) -> Step {
        let Some(process) = &mut self.process else { return Ok(()) };
        let job = process.log.take_load(load);
        let Some(input) = job.and_then(|job| process.run_log_job(&job)) else { return Ok(()) };
        if let Input::Loaded { result, .. } = &input {
            result.iter().flatten().try_for_each(|it| cx.checkers.read_back(self.number, it))?;
            cx.reached.failed_loads += u64::from(matches!(result, Err(LoadError::Failed)));
        }
        self.step(cx, input);
        Ok(())
    }

    /// Performs the oldest queued snapshot job, checks its result, and reports it to the replica.
    /// `is_source_intact` is `false` if a peer may send a corrupt snapshot.
    pub(crate) fn finish_snapshot_job(
        &mut self,
        cx: &mut Context<'_>,
        is_source_intact: bool,
    ) -> Step {
        self.halt_disk(None);
        let node = self.number;
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(job) = process.snapshots.take_write() else { return Ok(()) };
        let result = process.run_snapshot_job(&job);
        if let SnapshotJob::StoreChunk(chunk) = &job {
            let verdict = cx.checkers.processes[node].transfers.stores(node, chunk);
            if is_source_intact {
                cx.checkers.strict("snapshots", verdict)?;
            }
        }
        let (None, Some(process)) = (self.poll_tripwire(cx), &self.process) else { return Ok(()) };
        process.snapshots.schedule_next_write(cx, &self.disk);
        let Some(result) = result else { return Ok(()) };
        if let Input::SnapshotTaken { position, result: Ok(info) } = &result
            && info.meta.is_stub()
            && !self.disk.is_faulty()
        {
            let verdict = stubs::check(*position, self.store.checkpoint(), process.log.snapshots());
            cx.checkers.strict("snapshots", verdict)?;
        }
        if let Input::SnapshotTaken { result: Err(_), .. } = &result {
            let now = cx.now();
            cx.checkers.processes[node].rescue.snapshot_failed(now);
        }
        // From here on, the replica may acknowledge the snapshot and recovery must find it.
        if let Some(position) = job.made_durable(&result) {
            self.durable_identity.snapshot_saved(position.index);
            cx.checkers.logs[node].snapshot_saved(position);
            let is_own = matches!(job, SnapshotJob::Write { .. });
            cx.checkers.processes[node].rescue.snapshot_stored(position, is_own);
        }
        let before = self.raft().map(|raft| raft.snapshot().index).unwrap_or_default();
        self.step(cx, result);
        // Durable state machines are exempt from the retention limit: they may need more entries.
        match (self.raft(), cx.plan.knobs.snapshots, cx.plan.knobs.marks) {
            (Some(raft), Some(knobs), None) if raft.snapshot().index > before => {
                cx.check("bounds", bounds::check_retention(raft, knobs.keep_entries))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn finish_chunk_read(&mut self, cx: &Context<'_>, transfer: u64, offset: u64) {
        if let Some(Process { snapshots, log, .. }) = &mut self.process
            && let Some(input) = snapshots.finish_read(log.snapshots(), transfer, offset)
        {
            self.step(cx, input);
        }
    }

    /// Completes the state machine's oldest job, or defers that while it is stalled or slowed.
    pub(crate) fn finish_machine_job(&mut self, cx: &mut Context<'_>) -> Step {
        let due = self.machine_period.and_then(|period| cx.now().checked_next_multiple_of(period));
        let due = due.unwrap_or_default().max(self.stalled_until);
        if cx.now() < due {
            cx.queue.at(due, self.number, ProcessEvent::MachineJobDone);
            return Ok(());
        }
        let now = self.now(cx);
        let Some(process) = &mut self.process else { return Ok(()) };
        let (machine, mut host) = process.split(now, &self.disk);
        machine.finish_job(cx, &mut host)
    }

    /// Stands in for the log's background thread. It runs while the node is busy, but not while the
    /// node is paused or its disk stalls.
    pub(crate) fn record_synced(&mut self, cx: &mut Context<'_>) {
        cx.queue.after(RECORD_INTERVAL, self.number, Event::RecordSynced);
        if self.inbox.is_paused() || self.disk.extra_latency(cx.now()) > RECORD_INTERVAL {
            return;
        }
        self.halt_disk(None);
        if self.process.as_ref().is_some_and(|process| process.log.record_synced()) {
            self.disk.synced_position_recorded();
        }
        self.poll_tripwire(cx);
    }

    /// Reports free space now and once a second from now on.
    pub(crate) fn poll_free_space(&mut self, cx: &mut Context<'_>) {
        self.check_free_space(cx);
        cx.queue.after(SECOND, self.number, ProcessEvent::PollFreeSpace);
    }

    /// Measures the free space and reports it at once, unless a slow measurement is in flight.
    fn check_free_space(&mut self, cx: &Context<'_>) {
        let Some(process) = &self.process else { return };
        if process.written_while_measuring.is_some() {
            return;
        }
        let room = self.measure_free_space();
        let has_changed = room.as_ref().map(|room| room.free) != process.free_bytes;
        // A host reports only changes to a sleeping group.
        if has_changed || !process.replica.is_asleep() {
            self.report_free_space(cx, room);
        }
    }

    /// The disk is modelled as large and filled by other programs.
    pub(super) fn measure_free_space(&self) -> Option<DiskSpace> {
        let room = self.process.as_ref()?.log.reader().room()?;
        Some(DiskSpace { total: u64::MAX, ..room })
    }

    pub(super) fn report_free_space(&mut self, cx: &Context<'_>, room: Option<DiskSpace>) {
        let Some(process) = &mut self.process else { return };
        process.free_bytes = room.as_ref().map(|room| room.free);
        self.step(cx, Input::Room { room });
    }

    /// Updates the models of the node's durable state after a log job. `unsynced` is the number of
    /// file writes that the job left unsynced.
    fn record_log_result(
        &mut self,
        cx: &mut Context<'_>,
        job: &Job,
        result: &Input,
        unsynced: usize,
    ) -> Step {
        let node = self.number;
        let Some(process) = &self.process else { return Ok(()) };
        match (job, result) {
            (Job::Write(write), Input::Persisted { .. }) => {
                self.disk.batch_appended();
                cx.checkers.written(node, write, unsynced)?;
            }
            (_, Input::Mended { prev: None, result: Ok(()) }) => self.disk.batch_appended(),
            (Job::Identify(identity), Input::Identified { result: Ok(()) }) => {
                self.durable_identity.identity_saved(identity)
            }
            (Job::SaveSnapshot { meta, .. }, Input::SnapshotSaved { result: Ok(()) }) => {
                cx.reference.record_genesis(meta.instance, meta.position, &meta.membership);
                self.durable_identity.snapshot_saved(meta.position.index)
            }
            (Job::BeginAnew(identity), Input::BegunAnew { result: Ok(_) }) => {
                cx.checkers.wiped(node);
                cx.checkers.logs[node].node = identity.node;
                self.disk.set_corrupt(false);
                self.durable_identity = DurableIdentity::default();
                cx.reached.begun_after_loss += 1;
            }
            (_, Input::Reloaded { result: Ok(log) }) => {
                // A repair reloads the log, which must pass the same checks as after a recovery.
                cx.checkers.recovered(node, cx.checkers.logs[node].node, log)?;
                recovery::read_back(cx, node, &self.disk, process.log.reader(), log, u64::MAX)?;
                // Repairing entries does not repair other corruption in the directory.
                if let Some(gaps) = &mut self.history.gaps {
                    *gaps = recovery::gaps(log, &cx.checkers.logs[node]);
                }
                cx.reached.mends += u64::from(log.holes.is_empty());
            }
            (_, Input::WriteFailed { write, cause, .. }) if cause.is_recoverable() => {
                cx.reached.full_disks += 1;
                cx.checkers.write_refused(node, *write);
            }
            (_, Input::WriteFailed { reason, .. }) => {
                cx.trace(node, || format!("a write failed: {reason}"))
            }
            _ => {}
        }
        Ok(())
    }
}

fn check_write(cx: &mut Context<'_>, node: usize, replica: &Replica, write: &Write) -> Step {
    cx.checkers.writes(node, write)?;
    if let Some(raft) = replica.raft() {
        let limit = cx.plan.knobs.uncommitted_bytes;
        cx.check("bounds", bounds::uncommitted(raft, &write.entries, limit))?;
        let notices = &cx.checkers.processes[node].notices;
        cx.check("notices", notices.writes(raft, &write.entries, cx.has_timers))?;
    }
    let truncates = write.truncate_from.is_some_and(|it| it <= cx.checkers.logs[node].last());
    cx.reached.truncations += u64::from(truncates && write.begin_after.is_none());
    cx.trace(node, || trace::write(write));
    Ok(())
}
