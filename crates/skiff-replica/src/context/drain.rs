//! Lets the application's leader tasks finish before a planned change of leader.
//!
//! Otherwise the successor would start a task while the old run still completes its job, and that
//! run could no longer record the job. So a planned change first *drains* the tasks: the driver
//! asks them to end, and the leader keeps serving until they have ended or their time is up.
//!
//! For example, a request for a transfer calls `delays`, which starts the drain. The driver reports
//! the end of the last run, the next call of `delays` returns false, and the transfer starts.
//! `Transfers::advance` ends the drain once no change waits, also if the change was cancelled.

use skiff_core::Instant;

use crate::local::Local;

#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// The longest wait in nanoseconds, while a task may be running.
    timeout: Option<u64>,
    active: Option<Active>,
}

#[derive(Clone, Copy, Debug)]
struct Active {
    since: Instant,
    /// When the waiting changes are checked again.
    check_at: Instant,
}

impl Drain {
    pub(crate) const fn set_tasks(&mut self, timeout: Option<u64>) {
        self.timeout = timeout;
    }

    pub(crate) const fn has_tasks(&self) -> bool {
        self.timeout.is_some()
    }

    pub(crate) const fn is_active(&self) -> bool {
        self.active.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.active.map(|active| active.check_at)
    }

    /// Starts the drain if a task may be running, and returns whether the change must still wait.
    /// `deadline` is that of the request for the change, if there is one.
    pub(crate) fn delays(&mut self, deadline: Option<Instant>, local: &Local) -> bool {
        let Some(timeout) = self.timeout else { return false };
        let now = local.now;
        let active =
            self.active.get_or_insert_with(|| Active { since: now, check_at: next_check(local) });
        let waited = now.since(active.since);
        // A request keeps half of its time, or a task that never ends would make it fail.
        waited < timeout && deadline.is_none_or(|deadline| waited < deadline.since(now))
    }

    pub(crate) const fn schedule_check(&mut self, local: &Local) {
        if let Some(active) = &mut self.active {
            active.check_at = next_check(local);
        }
    }

    pub(crate) const fn end(&mut self) {
        self.active = None;
    }
}

const fn next_check(local: &Local) -> Instant {
    local.now.after(local.settings.core.heartbeat_interval)
}
