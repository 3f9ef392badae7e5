//! Turns the plan's restrictions into the notices that a real driver would send.

use skiff_replica::{
    Input, MembersOnly, Notice,
    storage::{DiskSpace, StoreReserve},
};

use super::Node;
use crate::{
    checker::notices,
    plan::Restriction,
    world::context::{Context, Step},
};

impl Node {
    pub(crate) fn notify(&mut self, cx: &Context<'_>, notice: Notice) {
        let now = self.now(cx);
        if let Some(replica) = self.replica_mut() {
            replica.notify(now, notice);
        }
    }

    pub(crate) fn begin_restriction(&mut self, cx: &mut Context<'_>, restriction: Restriction) {
        let last = self.raft().map(|raft| raft.last().index).unwrap_or_default();
        match restriction {
            Restriction::FilesDetached => {
                self.history.was_detached = true;
                self.notify(cx, Notice::Detached(Some("the files were deleted".to_owned())));
            }
            Restriction::QuotaReached => {
                let Some(quota) = self.settings().quota_bytes else { return };
                self.notify(cx, Notice::QuotaUsage(quota));
            }
            // The limit reaches only a running core. A real driver therefore repeats the notice.
            Restriction::MemoryLimit(_) if self.raft().is_none() => return,
            Restriction::MemoryLimit(bytes) => self.notify(cx, Notice::MemoryLimit(bytes)),
            Restriction::FinishingTask => self.notify(cx, Notice::LeaderTasks(Some(u64::MAX))),
            Restriction::KeptAwake => {
                self.notify(cx, Notice::PreventSleep(true));
                let Some(process) = &mut self.process else { return };
                process.needs_input = true;
            }
            Restriction::SlowMeasurement => {
                let Some(process) = &mut self.process else { return };
                process.written_while_measuring.get_or_insert(0);
            }
            Restriction::LoginRequired => {
                self.notify(cx, Notice::MembersOnly(MembersOnly::WhileLoginRequired));
                self.notify(cx, Notice::RequiresLogin(true));
            }
            Restriction::CrowdedHost => {
                self.notify(cx, Notice::HostedGroups(1_000));
                // The other groups may also have drained the journal's reserve.
                let is_draining = last.0.is_multiple_of(2);
                self.history.was_reported_full |= is_draining;
                let reserve =
                    if is_draining { StoreReserve::Draining } else { StoreReserve::Absent };
                self.notify(cx, Notice::StoreReserve(reserve));
            }
        }
        cx.trace(self.number, || format!("is restricted: {restriction:?}"));
        cx.coverage.restrictions += 1;
        cx.checkers.processes[self.number].notices.begin(restriction, last);
    }

    /// Gives the replica an input if a notice needs one. That input is a timeout, so it must follow
    /// all other events of the turn.
    pub(crate) fn complete_notices(&mut self, cx: &mut Context<'_>) {
        let Some(process) = &mut self.process else { return };
        if std::mem::take(&mut process.needs_input) {
            // The last event of the turn may have completed a batch.
            self.report_applied(cx);
            self.step(cx, Input::Timeout);
        }
    }

    pub(crate) fn end_restriction(
        &mut self,
        cx: &mut Context<'_>,
        restriction: Restriction,
    ) -> Step {
        cx.trace(self.number, || format!("is no longer restricted: {restriction:?}"));
        cx.checkers.processes[self.number].notices.end(restriction);
        let notice = match restriction {
            Restriction::FilesDetached => Notice::Detached(None),
            Restriction::QuotaReached => Notice::QuotaUsage(0),
            Restriction::MemoryLimit(_) => Notice::MemoryLimit(cx.plan.knobs.uncommitted_bytes),
            Restriction::FinishingTask => Notice::LeaderTasks(None),
            Restriction::KeptAwake => Notice::PreventSleep(false),
            Restriction::LoginRequired => Notice::RequiresLogin(false),
            Restriction::SlowMeasurement => return self.finish_measurement(cx),
            Restriction::CrowdedHost => {
                self.notify(cx, Notice::StoreReserve(StoreReserve::default()));
                Notice::HostedGroups(1)
            }
        };
        self.notify(cx, notice);
        Ok(())
    }

    /// Notes whether the node has state to rescue. Call it after each turn.
    pub(crate) fn observe_rescue(&mut self, cx: &Context<'_>) {
        if self.replica().is_some_and(|replica| replica.rescue_status().unsaved.is_some()) {
            self.history.rescuing_at = Some(self.now(cx));
        }
    }

    pub(crate) fn trim_log(&mut self, cx: &mut Context<'_>) {
        cx.trace(self.number, || "is asked to trim its log".to_owned());
        self.notify(cx, Notice::TrimLog);
        if let Some(raft) = self.raft() {
            cx.checkers.processes[self.number].notices.trimmed(raft);
        }
    }

    /// Counts a write of this size that completes during a slow measurement, if there is one. Call it
    /// before the replica learns of the write.
    pub(super) fn count_write(&mut self, cx: &Context<'_>, bytes: u64) {
        let Some(process) = &mut self.process else { return };
        let Some(written) = &mut process.written_while_measuring else { return };
        // A replica counts only the writes of its core.
        if process.replica.raft().is_some() {
            *written += bytes;
        }
        self.notify(cx, Notice::MeasuringSpace);
    }

    /// Reports that only the bytes which the log has since written were free, and then the truth.
    fn finish_measurement(&mut self, cx: &mut Context<'_>) -> Step {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(written) = process.written_while_measuring.take() else { return Ok(()) };
        if written > 0 {
            self.history.was_reported_full = true;
            // The reserve of so small a volume is a twentieth of its size. The measured space is
            // twice that, so it counts as full by itself only beside a durable state machine.
            let room = DiskSpace {
                free: written,
                total: 10 * written,
                step: written,
                ..DiskSpace::default()
            };
            self.step(cx, Input::Room { room: Some(room) });
            if let Some(replica) = self.replica().filter(|replica| replica.raft().is_some()) {
                cx.check("notices", notices::measured(replica, written))?;
            }
        }
        let room = cx.plan.knobs.reserve_bytes.and_then(|_| self.measure_free_space());
        self.report_free_space(cx, room);
        Ok(())
    }
}
