//! Ends a process: by a crash, by an error, or by a graceful shutdown.

use skiff_replica::{Job, ReplicaError, core::Fatal};

use super::{Crash, FOREVER, Node, Shutdown, machine::Machine};
use crate::{
    checker::transfers::SLACK,
    plan::{MS, Point},
    random::one_in,
    world::{
        context::{Context, ELECTION_TIMEOUT, PendingReply, Reply, Step},
        queue::Event,
        trace::millis,
    },
};

/// The limit for a graceful shutdown, with a tenth added for a slow clock.
const SHUTDOWN_TIMEOUT: u64 = 5 * ELECTION_TIMEOUT * 11 / 10;

impl Node {
    /// Ends the process, if there is one, and restarts it after `down`.
    ///
    /// A queued job touches the disk only when its completion event is handled. To crash in the
    /// middle of a write, this function runs the job on a disk that halts after a few operations,
    /// and discards the result.
    pub(crate) fn crash(&mut self, cx: &mut Context<'_>, crash: Crash, down: u64) {
        if let Some((raft, applied)) = self.raft().zip(self.applied()) {
            cx.checkers.holds.crashed(raft.id(), applied);
            cx.checkers.replacements.applied(raft.id(), applied);
        }
        let Some(mut process) = self.process.take() else { return };
        let is_kill = crash == Crash::Kill;
        cx.trace(self.number, || if is_kill { "is killed" } else { "loses power" }.to_owned());
        // A random prefix of the writes in flight runs. The snapshot or the log may be further along.
        let part = cx.random.disk.u64(0..6);
        let operations = part.saturating_sub(1).min(self.operations_left().unwrap_or(u64::MAX));
        if let Some(job) = process.snapshots.take_write().filter(|_| part % 2 == 1) {
            cx.reached.crashes_in_snapshot += 1;
            self.disk.files().halt_after(operations);
            process.run_snapshot_job(&job);
        }
        if let Some(job) = process.log.take_write().filter(|_| part > 0) {
            self.disk.files().halt_after(operations);
            process.run_log_job(&job);
        }
        // The process may end between writing the synced position and syncing it. Crash-point runs
        // choose that moment themselves.
        if self.tripwire.is_none() && one_in(&mut cx.random.pages, 4) {
            self.disk.files().halt_after(1);
            process.log.record_synced();
        }
        if is_kill {
            cx.reached.crashes += 1;
            self.disk.files().kill();
        } else {
            cx.reached.power_cuts += 1;
            self.cut_power(cx);
        }
        drop(process);
        self.disk.save_image(cx);
        self.clean_up(cx, down);
    }

    /// Cuts the power for the rest of the run.
    pub(crate) fn retire(&mut self, cx: &mut Context<'_>) {
        self.crash(cx, Crash::PowerCut, FOREVER);
        self.history.is_retired = true;
    }

    /// Cuts the power if a crash is armed at this point.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>, point: Point) {
        let Some(process) = &mut self.process else { return };
        let Some((_, down)) = self.triggers.pass(|armed| armed == point) else { return };
        cx.reached.crashes_after_write += u64::from(point == Point::AfterWrite);
        cx.reached.crashes_after_send += u64::from(point == Point::AfterSend);
        if point == Point::BeforeWrite {
            cx.reached.crashes_before_write += 1;
            process.log.drop_writes();
        }
        self.crash(cx, Crash::PowerCut, down);
    }

    /// Cuts the power if that is due after the job that the replica has just emitted. In a
    /// crash-point run, the next log write, or else the next snapshot write, first performs the
    /// chosen number of operations.
    pub(crate) fn pass_job(&mut self, cx: &mut Context<'_>) {
        if let Some(tripwire) = self.tripwire.as_mut().filter(|_| cx.is_fault_phase())
            && let Some(operations) = tripwire.count_job(cx.now())
        {
            tripwire.interrupt(0);
            if let Some(process) = &mut self.process {
                let files = self.disk.files();
                // With no operation to complete, the write runs only to be measured, and is undone.
                let before = (operations == 0).then(|| files.fork());
                if before.is_none() {
                    files.halt_after(operations);
                }
                if let Some(job) = process.log.take_write() {
                    process.run_log_job(&job);
                } else if let Some(job) = process.snapshots.take_write() {
                    process.run_snapshot_job(&job);
                }
                if let Some(before) = before {
                    tripwire.interrupt(files.counts().changes - before.counts().changes);
                    self.disk.replace(before);
                }
            }
            self.poll_tripwire(cx);
        }
        self.pass(cx, Point::AfterJob);
    }

    /// Records a shutdown request. Returns `false` if the node is down or already shutting down.
    pub(crate) fn begin_shutdown(&mut self, cx: &mut Context<'_>, down: u64) -> bool {
        let begins = self.is_running() && !self.is_shutting_down();
        if begins {
            self.shutdown = Some(Shutdown { since: cx.now(), down, was_leader: self.is_leader() });
            cx.trace(self.number, || "begins a graceful shutdown".to_owned());
        }
        begins
    }

    pub(crate) const fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some()
    }

    pub(crate) fn check_shutdown_deadline(&self, cx: &Context<'_>) -> Step {
        let Some(Shutdown { since, .. }) = self.shutdown else { return Ok(()) };
        // The request may have arrived during a pause.
        let deadline = since.max(self.inbox.resumed_at()) + SHUTDOWN_TIMEOUT + SLACK;
        cx.require("leaving", self.inbox.is_paused() || cx.now() <= deadline, || {
            let node = self.number;
            let waited = millis(cx.now() - since);
            format!("n{node} is still running {waited} ms after a shutdown request")
        })
    }

    /// Ends a process whose replica has stopped, and checks that the replica had a reason. `error`
    /// is `None` after a graceful shutdown. `leader` is the cluster's current leader.
    pub(crate) fn stop(
        &mut self,
        cx: &mut Context<'_>,
        error: Option<&ReplicaError>,
        leader: Option<usize>,
    ) -> Step {
        let node = self.number;
        let reason = error.map_or_else(|| "shutdown requested".to_owned(), ToString::to_string);
        cx.trace(node, || format!("stops: {reason}"));
        let is_expected = error.map_or_else(|| self.is_shutting_down(), |it| self.excuses(cx, it));
        cx.require("no_stop", is_expected, || format!("n{node} stopped unexpectedly: {reason}"))?;
        match error {
            None => self.flush_machine(cx)?,
            Some(ReplicaError::Unreadable { .. }) => cx.reached.unreadable += 1,
            Some(ReplicaError::Differs { .. }) => cx.reached.slips_found += 1,
            Some(ReplicaError::OldCopy { .. }) => {
                cx.reached.old_copies += 1;
                self.record_data_loss(cx);
            }
            Some(_) => cx.reached.failed_syncs += 1,
        }
        let down = match (error, self.shutdown) {
            (None, Some(Shutdown { down, was_leader, .. })) => {
                cx.reached.nodes_left += 1;
                cx.reached.leaders_left += u64::from(was_leader && leader.unwrap_or(node) != node);
                // This also suppresses any restart that was scheduled earlier.
                self.history.is_retired |= down == FOREVER;
                down
            }
            _ => cx.random.process.u64(10 * MS..500 * MS),
        };
        self.record_stop();
        self.disk.files().kill();
        self.process = None;
        self.clean_up(cx, down);
        Ok(())
    }

    /// Makes the disk halt at the tripwire, or after `limit` operations if that is earlier.
    pub(super) fn halt_disk(&self, limit: Option<u64>) {
        if let Some(operations) = self.operations_left().into_iter().chain(limit).min() {
            self.disk.files().halt_after(operations);
        }
    }

    /// If the tripwire was reached, cuts the power and returns the downtime.
    pub(super) fn poll_tripwire(&mut self, cx: &mut Context<'_>) -> Option<u64> {
        let down = self.tripwire.as_mut()?.poll(cx, self.disk.files())?;
        if let Some(process) = &mut self.process {
            // The tripwire has fixed the state of the disk, so `crash` must not run further writes.
            process.log.drop_writes();
            process.snapshots.drop_writes();
            self.crash(cx, Crash::PowerCut, down);
        } else {
            self.cut_power(cx);
        }
        Some(down)
    }

    /// Decides what survives of the unsynced operations: as the tripwire chose, or else at random.
    pub(super) fn cut_power(&mut self, cx: &mut Context<'_>) {
        let cut = self.tripwire.as_mut().and_then(|it| it.cut_power(cx, self.disk.files()));
        let Some(cut) = cut else { return self.disk.cut_power(cx, self.number) };
        cx.trace(self.number, || format!("outcome of unsynced operations: {}", cut.choice));
    }

    fn operations_left(&self) -> Option<u64> {
        self.tripwire.as_ref()?.operations_left(self.disk.files())
    }

    /// Whether an injected fault explains the error. A faulty disk excuses only a storage failure. It
    /// must never cause a broken invariant in the core or a conflict with committed entries.
    fn excuses(&self, cx: &Context<'_>, error: &ReplicaError) -> bool {
        match *error {
            ReplicaError::Core(Fatal::Broken(_)) => false,
            // A snapshot that cannot be read now is read at the next start.
            ReplicaError::MachineState { .. } => self.disk.is_faulty(),
            _ if cx.checkers.is_relaxed => true,
            ReplicaError::Store { .. } | ReplicaError::Unreadable { .. } => self.disk.is_faulty(),
            ReplicaError::Differs { agreed, index } => {
                // The injected divergence must lie between the last matching digest and this one.
                let diverged = self.machine().and_then(Machine::diverged_at);
                diverged.is_some_and(|at| agreed.is_none_or(|agreed| agreed < at) && at <= index)
            }
            // The data directory was rolled back.
            ReplicaError::OldCopy { .. } => self.disk.is_corrupt(),
            _ => false,
        }
    }

    /// Applies the queued entries and takes the final checkpoint, so that a restart reapplies nothing.
    fn flush_machine(&mut self, cx: &mut Context<'_>) -> Step {
        let node = self.number;
        let now = self.now(cx);
        let Some(process) = &mut self.process else { return Ok(()) };
        let (machine, mut host) = process.split(now, &self.disk);
        while let Some(job) = machine.take_job() {
            if let Job::Checkpoint { mark } = &job {
                let index = mark.position.index;
                machine.execute(cx, &mut host, job)?;
                cx.require("marks", self.store.batches() == 0, || {
                    format!("the final checkpoint of n{node} at {index} omits applied entries")
                })?;
                cx.reached.last_marks += 1;
            } else if let Job::Apply(_) = job {
                machine.execute(cx, &mut host, job)?;
            }
        }
        Ok(())
    }

    /// Closes the connections of a process that has ended, and schedules the restart.
    fn clean_up(&mut self, cx: &mut Context<'_>, down: u64) {
        self.inbox.clear();
        self.shutdown = None;
        cx.replies.push_back(PendingReply { node: self.number, reply: Reply::Exited });
        cx.queue.process_ended(self.number);
        cx.checkers.ended(self.number, self.history.was_member);
        // A durable state machine keeps its last checkpoint and possibly some later batches.
        if let batches @ 1.. = self.store.batches() {
            let surviving = cx.random.process.usize(0..=batches);
            self.store.crash(surviving);
            cx.reached.machine_losses += u64::from(surviving < batches);
        }
        cx.network.close_all(&mut cx.queue, self.number);
        if down < FOREVER {
            cx.queue.after(down, self.number, Event::Start);
        }
    }
}
