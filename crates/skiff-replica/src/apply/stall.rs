//! Detects a state machine that makes no progress.
//!
//! A state machine is stalled if it has entries to apply and finishes no batch within the stall
//! timeout. A batch is all committed entries, up to 1 MiB, and ends early once it has taken 50 ms.
//! An engine's own `apply_batch` must allow that.

use skiff_core::{Index, Instant};

use super::Member;
use crate::{context::Context, event::Event, local::Local};

/// Work that the state machine has been given and has not finished.
#[derive(Debug)]
pub(super) struct Unapplied {
    /// When the state machine last made progress, or received work while idle.
    since: Instant,
    /// The last entry that it had been given then.
    last: Index,
    is_stalled: bool,
}

impl Unapplied {
    const fn new(since: Instant, last: Index) -> Self {
        Self { since, last, is_stalled: false }
    }
}

impl Member {
    /// Starts timing the state machine, unless it is being timed or has nothing to apply.
    pub(super) fn time_machine(&mut self, now: Instant) {
        if self.unapplied.is_none() && self.applied < self.submitted {
            self.unapplied = Some(Unapplied::new(now, self.submitted));
        }
    }

    pub(super) fn machine_progressed(&mut self, local: &mut Local) {
        if self.unapplied.take().is_some_and(|work| work.is_stalled) {
            local.emit(Event::MachineResumed);
        }
        self.time_machine(local.now);
    }

    /// Nanoseconds without progress, if the state machine is stalled.
    pub(crate) fn stalled_for(&self, now: Instant) -> Option<u64> {
        self.unapplied.as_ref().filter(|work| work.is_stalled).map(|work| now.since(work.since))
    }

    /// When the state machine will count as stalled.
    pub(crate) fn stall_deadline(&self, local: &Local) -> Option<Instant> {
        let work = self.unapplied.as_ref().filter(|work| !work.is_stalled)?;
        Some(work.since.after(local.settings.stall_timeout?))
    }

    pub(crate) fn check_stall(&mut self, cx: &mut Context) {
        // A node can be elected while it restores a snapshot, and gets no entries until that ends.
        let base = self.raft.base().index;
        if self.raft.is_leader() && self.submitted < base {
            self.unapplied.get_or_insert_with(|| Unapplied::new(cx.local.now, base));
        }
        if self.stall_deadline(&cx.local).is_some_and(|at| at <= cx.local.now) {
            self.unapplied.iter_mut().for_each(|work| work.is_stalled = true);
            cx.local.emit(Event::MachineStalled { applied: self.applied });
        }
    }

    /// The last entry of the work on which the state machine is stalled.
    pub(super) fn stalled_on(&self) -> Option<Index> {
        self.unapplied.as_ref().filter(|work| work.is_stalled).map(|work| work.last)
    }
}
