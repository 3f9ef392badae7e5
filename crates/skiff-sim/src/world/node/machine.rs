//! A process's state machine and its job queue. Every result passes through the checkers.

use std::collections::VecDeque;

use skiff_replica::{
    Apply, Index, Input, Instant, Job, LogTime, MachineError, NotKept, Notice, Position, Refused,
    Replica, ResultsKey, Token,
    core::{Entry, NodeId, Payload},
    is_remote,
    storage::{SnapshotMeta, SnapshotStore},
};

use super::{
    disk::Disk,
    snapshots::{SnapshotIo, SnapshotJob},
};
use crate::{
    checker::{bounds, timers::Timer},
    erased::AnyApplier,
    plan::{Feature, MS},
    world::{
        context::{Context, PendingReply, Reply, Response, Step},
        queue::ProcessEvent,
    },
};

/// Token flag for entries that no client awaits, so that every response can be checked.
const UNAWAITED: u64 = 1 << 62;
/// The longest delay of the report of an applied batch: the interval of a standalone node's ticks.
const TICK_INTERVAL: u64 = 50 * MS;

pub(crate) struct Machine {
    node: usize,
    applier: Box<dyn AnyApplier>,
    jobs: VecDeque<Job>,
    /// The timer that the replica was last given.
    timer: Timer,
    /// The results that the replica was last given.
    results: Option<ResultsKey>,
    /// The entry at which the state had diverged, if a snapshot replaced it after the core stopped.
    diverged_at_exit: Option<Index>,
    /// Whether the last checkpoint was left out.
    is_checkpoint_postponed: bool,
    /// The applied index, while its report to the replica is delayed.
    unreported: Option<Index>,
}

/// The parts of its node that a state machine job uses.
pub(super) struct Host<'h> {
    pub(super) now: Instant,
    pub(super) replica: &'h mut Replica,
    pub(super) disk: &'h Disk,
    pub(super) store: &'h dyn SnapshotStore,
    pub(super) snapshots: &'h mut SnapshotIo,
}

impl Machine {
    pub(super) fn new(node: usize, applier: Box<dyn AnyApplier>) -> Self {
        Self {
            node,
            applier,
            jobs: VecDeque::new(),
            timer: None,
            results: None,
            diverged_at_exit: None,
            is_checkpoint_postponed: false,
            unreported: None,
        }
    }

    pub(crate) fn applier(&self) -> &dyn AnyApplier {
        &*self.applier
    }

    pub(super) fn timer(&self) -> Option<LogTime> {
        self.timer.as_ref().map(|(due, _)| *due)
    }

    pub(crate) fn diverged_at(&self) -> Option<Index> {
        self.diverged_at_exit.or_else(|| self.applier.diverged_at())
    }

    /// Serializes the state after `index`, including sessions.
    pub(crate) fn snapshot(&self, index: Index) -> Result<Vec<u8>, MachineError> {
        let mut content = Vec::new();
        self.applier.view(index)?(&mut content)?;
        Ok(content)
    }

    /// The content of the snapshot that a job asks for.
    pub(super) fn content(&self, meta: &SnapshotMeta) -> Result<Vec<u8>, MachineError> {
        let mut content = Vec::new();
        self.applier.view_for(meta)?(&mut content)?;
        Ok(content)
    }

    /// Gives unchecked access, for a process outside the cluster.
    pub(super) fn applier_mut(&mut self) -> &mut dyn AnyApplier {
        &mut *self.applier
    }

    pub(super) fn enqueue(&mut self, cx: &mut Context<'_>, job: Job) -> Step {
        self.schedule(cx, self.jobs.is_empty());
        self.jobs.push_back(job);
        cx.check("bounds", bounds::check_apply_queue(self.jobs.iter(), cx.plan.knobs.apply_bytes))
    }

    pub(super) fn take_job(&mut self) -> Option<Job> {
        self.jobs.pop_front()
    }

    /// Completes the first queued job, and schedules the next.
    pub(super) fn finish_job(&mut self, cx: &mut Context<'_>, host: &mut Host<'_>) -> Step {
        let Some(job) = self.take_job() else { return Ok(()) };
        if !self.postpone(cx, host, &job) {
            self.execute(cx, host, job)?;
        }
        self.schedule(cx, !self.jobs.is_empty());
        Ok(())
    }

    /// Leaves out a checkpoint, or the stub that would stand for it. Returns whether it did. A stub
    /// is a snapshot without content, which is valid only with its checkpoint.
    fn postpone(&mut self, cx: &mut Context<'_>, host: &mut Host<'_>, job: &Job) -> bool {
        match job {
            Job::Checkpoint { mark } => {
                let may_postpone =
                    cx.plan.has(Feature::PostponedCheckpoints) && cx.is_fault_phase();
                self.is_checkpoint_postponed = may_postpone && !self.is_checkpoint_postponed;
                if self.is_checkpoint_postponed {
                    let index = mark.position.index;
                    host.replica.step(host.now, Input::CheckpointPostponed { index });
                }
                self.is_checkpoint_postponed
            }
            Job::TakeSnapshot { meta, .. } if meta.is_stub() && self.is_checkpoint_postponed => {
                let now = cx.now();
                cx.checkers.processes[self.node].rescue.snapshot_failed(now);
                let reason = "its checkpoint is postponed".to_owned();
                let result = Err(NotKept { recoverable: true, reason });
                host.replica
                    .step(host.now, Input::SnapshotTaken { position: meta.position, result });
                true
            }
            _ => false,
        }
    }

    /// Executes a job at once, checks its result, and reports it to the replica.
    pub(super) fn execute(&mut self, cx: &mut Context<'_>, host: &mut Host<'_>, job: Job) -> Step {
        let text = |error: MachineError| error.to_string();
        let input = match job {
            Job::Apply(apply) => {
                let index = self.apply(cx, host, apply)?;
                return self.report_batch(cx, host, index);
            }
            Job::Capture => Input::Captured { result: self.applier.capture() },
            Job::Restore { content, mark } => {
                cx.checkers.restored(self.node, mark.position.index);
                Input::Restored { result: self.applier.restore(&content, *mark) }
            }
            Job::RestoreSnapshot { position, node } => self.restore(cx, host, position, node)?,
            Job::TakeSnapshot { meta, is_stream } => {
                let content = cx.check("snapshots", self.content(&meta))?;
                cx.reference.record_genesis(meta.instance, meta.position, &meta.membership);
                // Index 1 is the genesis, for which the checkers have seen no entry. A stub has no
                // content to compare.
                if meta.position.index.0 > 1 {
                    if !meta.is_stub() {
                        check_state(cx, meta.position, &content)?;
                    }
                    cx.checkers.snapshot_members(meta.position.index, &meta.membership)?;
                    cx.checkers.snapshot_time(meta.position, meta.time)?;
                }
                // The replica gets the result once the snapshot is written.
                host.snapshots.enqueue(
                    cx,
                    host.disk,
                    SnapshotJob::taking(meta, content, is_stream),
                );
                return Ok(());
            }
            Job::Checkpoint { mark } => {
                let position = mark.position;
                cx.check("marks", self.applier.checkpoint(*mark))?;
                cx.reached.checkpoints += 1;
                Input::Checkpointed { position, result: Ok(()) }
            }
            Job::Digest { index, .. } => {
                cx.reached.digests += 1;
                Input::Digested { index, result: self.applier.digest(index).map_err(text) }
            }
            Job::CloseMachine { index, reason } => {
                self.applier.close(index, reason);
                return Ok(());
            }
            Job::Query { token, .. } => {
                let result = Err(Refused::Unsupported { what: "a remote query".to_owned() });
                Input::Responded { token, result }
            }
            job => unreachable!("not a state machine job: {job:?}"),
        };
        if let Input::Restored { result } = &input {
            self.results = None;
            self.report_timer(cx, host.replica, host.now, result.is_ok())?;
            if result.is_ok() {
                self.record_progress(cx, host.now);
            }
        }
        host.replica.step(host.now, input);
        Ok(())
    }

    /// Reports a batch that ends at `index`, at once or with a delay.
    fn report_batch(&mut self, cx: &mut Context<'_>, host: &mut Host<'_>, index: Index) -> Step {
        // The replica must know the new timer and holds before it acts on the applied index.
        self.report_timer(cx, host.replica, host.now, true)?;
        if cx.plan.has(Feature::Accounting) {
            let emitted = self.applier.emitted().iter();
            let bytes = emitted.map(|(_, items)| items.0.len() as u64).sum();
            host.replica.notify(host.now, Notice::Emitted { index, bytes });
        }
        self.report_data_fault(cx, host, index);
        self.unreported = Some(index);
        if cx.delays_inputs() {
            // The driver reports the batch earlier if the replica awaits it, or has another input.
            cx.queue.after(TICK_INTERVAL, self.node, ProcessEvent::Tick);
        } else {
            self.report_delayed(cx, host.replica, host.now);
        }
        Ok(())
    }

    /// Gives the replica the applied index, if it lacks that. Returns whether it did.
    pub(super) fn report_delayed(
        &mut self,
        cx: &mut Context<'_>,
        replica: &mut Replica,
        now: Instant,
    ) -> bool {
        let Some(index) = self.unreported.take() else { return false };
        self.record_progress(cx, now);
        replica.step(now, Input::Applied { index });
        true
    }

    fn record_progress(&self, cx: &mut Context<'_>, now: Instant) {
        let has_entries = self.jobs.iter().any(|job| matches!(job, Job::Apply(_)));
        cx.checkers.processes[self.node].stalls.progressed(now, has_entries);
    }

    /// Reports a data fault if the `rescue` checker chooses one. The files are in fact intact.
    fn report_data_fault(&self, cx: &mut Context<'_>, host: &mut Host<'_>, applied: Index) {
        if !cx.plan.has(Feature::DataFaults) || !cx.is_fault_phase() {
            return;
        }
        let Some(base) = host.replica.raft().map(|raft| raft.base().index) else { return };
        if let Some(fault) = cx.checkers.processes[self.node].rescue.next_report(applied, base) {
            host.replica.notify(host.now, Notice::DataFault(fault));
        }
    }

    /// Gives the replica the timer, the holds and the results, as the real driver does after the
    /// state machine was opened, applied a batch or was restored. `is_valid` is `false` after a
    /// failed restore.
    pub(super) fn report_timer(
        &mut self,
        cx: &mut Context<'_>,
        replica: &mut Replica,
        now: Instant,
        is_valid: bool,
    ) -> Step {
        let timer = cx.check("timers", self.applier.timer())?;
        cx.has_timers |= timer.is_some();
        if is_valid {
            let verdict = cx.checkers.timers.reported(self.applier.applied(), &timer);
            cx.checkers.strict("timers", verdict)?;
        }
        replica.notify(now, Notice::FeedHolds(self.applier.sessions().feed_holds().to_vec()));
        if let Some(results) = self.applier.changed_results(&mut self.results) {
            replica.notify(now, Notice::Results(Box::new(results)));
        }
        if timer != self.timer {
            self.timer.clone_from(&timer);
            replica.notify(now, Notice::Timer(Ok(timer)));
        }
        Ok(())
    }

    /// Draws a job's duration, and schedules its completion if the job starts now.
    fn schedule(&self, cx: &mut Context<'_>, starts: bool) {
        let longest = if cx.is_fault_phase() { cx.plan.knobs.machine_max } else { 100_000 };
        let duration = cx.random.process.u64(0..=longest);
        if starts {
            cx.queue.after(duration, self.node, ProcessEvent::MachineJobDone);
        }
    }

    /// Applies entries, checks every response, and responds to waiting clients. Returns the applied
    /// index.
    fn apply(&mut self, cx: &mut Context<'_>, host: &mut Host<'_>, apply: Apply) -> Step<Index> {
        let node = self.node;
        let before = self.applier.applied();
        // Entries that the state machine has already stored are not reapplied.
        let is_new = |entry: &&Entry| entry.index > before;
        let mut waiting = apply.tokens.iter().copied().peekable();
        // Request every response for checking. Session entries produce one even without a token.
        let tokens = apply.entries.iter().filter(is_new).filter_map(|entry| {
            let fallback = match entry.payload {
                Payload::Command(_) => Some((entry.index, Token(UNAWAITED | entry.index.0))),
                Payload::Session(_) => None,
                _ => return None,
            };
            waiting.next_if(|(index, _)| *index == entry.index).or(fallback)
        });
        let apply = Apply { tokens: tokens.collect(), entries: apply.entries };
        let mut responses = Vec::new();
        let replayed = self.applier.sessions_at();
        let index = cx.check("state_machine", self.applier.apply(&apply, &mut responses))?;
        let answers = self.applier.take_answers();
        if !self.applier.sessions().is_empty() || !answers.is_empty() {
            let verdict = cx.checkers.sessions.tables(index, &self.applier.sessions().encode());
            cx.checkers.strict("sessions", verdict)?;
        }
        cx.reference.record(host.replica.identity().instance.unwrap_or_default(), &apply.entries);
        let verdict = cx.checkers.secrets.applied(&apply.entries, cx.reference.initial_level());
        cx.checkers.strict("secret", verdict)?;
        let secret = self.applier.sessions().secret();
        let verdict = cx.checkers.secrets.table(self.applier.sessions_at(), secret);
        cx.checkers.strict("secret", verdict)?;
        // Commands and session entries have separate lists of results, each in log order.
        let mut responses = responses.into_iter();
        let mut answers = answers.into_iter();
        for entry in apply.entries.iter().filter(is_new) {
            let (token, result): (_, Response) = match &entry.payload {
                Payload::Command(_) => {
                    let Some((token, response)) = responses.next() else { break };
                    let response = cx.check("state_machine", response)?;
                    cx.checkers.applied(node, entry, Some(&response))?;
                    (token, Ok(response))
                }
                Payload::Session(bytes) => {
                    let Some(answer) = answers.next() else { break };
                    cx.checkers.session_applied(node, entry, bytes, &answer)?;
                    (answer.token.unwrap_or(Token(UNAWAITED)), answer.result)
                }
                _ => {
                    cx.checkers.applied(node, entry, None)?;
                    continue;
                }
            };
            // A forwarded request is answered through the replica, and a local one directly.
            if is_remote(token) {
                host.replica.step(host.now, Input::Responded { token, result });
            } else if token.0 & UNAWAITED == 0 {
                let reply = Reply::Applied(token, entry.index, result);
                cx.replies.push_back(PendingReply { node, reply });
            }
        }
        let verdict = cx.checkers.feed.applied(replayed, index, self.applier.emitted());
        cx.checkers.strict("feed", verdict)?;
        Ok(index)
    }

    /// Restores the state machine from the stored snapshot at `at`, and checks the new state.
    fn restore(
        &mut self,
        cx: &mut Context<'_>,
        host: &Host<'_>,
        at: Position,
        id: NodeId,
    ) -> Step<Input> {
        let is_running = host.replica.raft().is_some();
        if !is_running {
            // The restore erases the evidence of a divergence, which must still excuse the exit.
            self.diverged_at_exit = self.diverged_at();
        }
        if let Err(error) = self.applier.restore_snapshot(host.store, at, id) {
            // A slow state machine may find only newer snapshots. It restores the newest next.
            let newest = host.store.positions().unwrap_or_default().pop();
            let is_old = newest.is_some_and(|newest| newest.index > at.index);
            cx.require("snapshots", is_old || host.disk.is_faulty(), || error.to_string())?;
            return Ok(Input::Restored { result: Err(error) });
        }
        let state = cx.check("snapshots", self.snapshot(at.index))?;
        if at.index.0 > 1 {
            check_state(cx, at, &state)?;
        }
        // A running core must never move its state machine backwards.
        if is_running {
            cx.checkers.installed(self.node, at.index)?;
        } else {
            cx.checkers.restored(self.node, at.index);
        }
        Ok(Input::Restored { result: Ok(()) })
    }
}

/// Compares the first state at a position with the reference, and all others with the first.
fn check_state(cx: &mut Context<'_>, at: Position, state: &[u8]) -> Step {
    // States are compared as bytes, which needs a workload that encodes equal states equally.
    if !cx.workload.is_canonical() {
        return Ok(());
    }
    if cx.checkers.is_first_state(at) {
        cx.compare_with_reference(at, state, false)?;
    }
    cx.checkers.state(at, state)
}
