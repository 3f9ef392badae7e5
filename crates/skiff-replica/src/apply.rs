//! A running member: its core, and the state machine's progress through the log.
//!
//! A committed entry is first *submitted*, which queues it for the state machine, and later
//! *applied*. The state machine runs its jobs in order. A snapshot, checkpoint or digest that is
//! queued now therefore sees the state at the submitted index, however far the applied index lags.

mod backlog;
mod checkpoints;
mod clock;
mod compare;
mod digest_schedule;
mod digests;
mod environment;
pub(crate) mod fields;
mod freshness;
pub(crate) mod records;
mod results;
mod retention;
mod stall;
mod tally;
mod timer;

use std::mem;

use skiff_core::{self as core, Entry, Index, Instant, LogTime, Position, Raft};

use self::{
    backlog::Backlog, checkpoints::Checkpoints, clock::Clock, digest_schedule::DigestSchedule,
    digests::Digests, freshness::Freshness, stall::Unapplied,
};
pub(crate) use self::{
    environment::EnvironmentWriter, freshness::REFRESH, results::ResultComparison,
    retention::Retention, tally::Difference, timer::Timer,
};
use crate::{
    context::Context, error::ReplicaError, level::SECRET, local::Local, machine::ApplyError,
    types::MachineError,
};

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) raft: Raft,
    /// The last entry that the state machine has applied.
    applied: Index,
    /// The last entry submitted to the driver. The core may have more ready that are not polled.
    submitted: Index,
    /// Times the state machine while it has work, to detect a stall.
    unapplied: Option<Unapplied>,
    backlog: Backlog,
    clock: Clock,
    checkpoints: Checkpoints,
    digests: Digests,
    schedule: DigestSchedule,
    freshness: Freshness,
    /// The state machine's reason for failing at an entry.
    machine_error: Option<MachineError>,
}

/// The position of the state machine when a member starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineStart {
    /// The index of its last checkpoint.
    pub(crate) checkpoint: Index,
    /// The last entry that it has stored, which can be after the checkpoint.
    pub(crate) stored: Index,
    /// The log time of its state. Unknown for a durable state machine that kept its data.
    pub(crate) time: Option<LogTime>,
}

impl Member {
    pub(crate) fn new(mut raft: Raft, start: MachineStart, local: &Local) -> Self {
        raft.set_commit_interval(local.settings.commit_interval);
        raft.set_piggybacking(local.settings.sleep);
        raft.enable_nominations();
        raft.set_secret(local.settings.secret, SECRET);
        // No learner has reported its applied index yet.
        raft.restrict_replacements(std::collections::BTreeSet::new());
        if let Some(drift_ppm) = local.settings.lease_drift_ppm {
            raft.enable_leases(drift_ppm);
        }
        if let Some(delay) = local.settings.startup_delay {
            raft.limit_first_election(delay);
        }
        let applied = raft.status().applied;
        let schedule = DigestSchedule::new(raft.last());
        Self {
            raft,
            applied,
            submitted: applied,
            unapplied: None,
            backlog: Backlog::default(),
            clock: Clock::new(start.time, local.now),
            checkpoints: Checkpoints::new(start.checkpoint, start.stored),
            digests: Digests::default(),
            schedule,
            freshness: Freshness::default(),
            machine_error: None,
        }
    }

    pub(crate) const fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) const fn submitted(&self) -> Index {
        self.submitted
    }

    /// The last entry that a durable state machine had at start-up. It may not be known to be
    /// committed yet.
    pub(crate) const fn stored(&self) -> Index {
        self.checkpoints.stored()
    }

    /// Records entries that are submitted to the state machine.
    pub(crate) fn submit(&mut self, entries: &[Entry], cx: &mut Context) {
        let Some(last) = entries.last() else { return };
        self.clock.set_state_time(last.time);
        let before = mem::replace(&mut self.submitted, last.index);
        self.time_machine(cx.local.now);
        self.schedule.submitted(entries);
        self.digest_if_due(before, last, cx);
    }

    pub(crate) fn entries_applied(&mut self, index: Index, local: &mut Local) {
        self.applied = self.applied.max(index);
        self.schedule.applied(index, local.now);
        self.machine_progressed(local);
        self.raft.step(local.now, core::Input::Applied { index });
    }

    /// Whether a job queued now would see the state machine exactly at the core's apply position.
    ///
    /// That is not so while the core has entries ready that are not submitted, or while a restarted
    /// durable state machine is ahead of the replay.
    pub(crate) fn is_at_apply_position(&self) -> bool {
        let point = self.raft.mark_point();
        point.is_some_and(|(at, _)| at.index >= self.stored() && at.index == self.submitted)
    }

    /// The state machine is about to load a snapshot with this log time.
    pub(crate) const fn restore_started(&mut self, time: LogTime) {
        self.clock.set_state_time(time);
    }

    /// The state machine has loaded a snapshot.
    pub(crate) fn restored(&mut self, position: Position, local: &mut Local) {
        self.applied = self.applied.max(position.index);
        self.submitted = self.submitted.max(position.index);
        self.machine_progressed(local);
        self.digests.forget_own();
        self.schedule.snapshot_installed(position);
        self.checkpoints.restored(position.index);
        self.raft.step(local.now, core::Input::SnapshotRestored { position });
    }

    pub(crate) fn machine_failed(&mut self, failure: ApplyError, now: Instant) {
        let ApplyError { index, cause } = failure;
        self.machine_error = Some(cause);
        self.raft.step(now, core::Input::Fault(core::Fault::MachineFailed { index }));
    }

    /// The error to stop with after the core has stopped.
    pub(crate) fn fatal_error(&self, fatal: core::Fatal, cx: &mut Context) -> ReplicaError {
        match fatal {
            core::Fatal::StoreFailed => cx.log.fatal_error(),
            core::Fatal::MachineFailed { index } => {
                let cause = self.machine_error.clone();
                let cause = cause.unwrap_or_else(|| MachineError::new("no reason was given"));
                ReplicaError::Machine { index, reason: cause.reason, kind: cause.kind }
            }
            fatal => ReplicaError::Core(fatal),
        }
    }
}
