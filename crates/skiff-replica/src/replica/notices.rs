//! Dispatches each [`Notice`] to the component that it concerns.
//!
//! Some notices run as a *step*, and others do not. A step also advances the clock, and ends with
//! the checks that follow every input. The difference matters for the notices that describe a batch
//! of the state machine, because they arrive before its `Input::Applied`. A step in between would,
//! for example, compare the new timer with the old applied index.
//!
//! The *timer* is a command that the state machine wants appended at a given time. The *feed* is
//! the stream of applied commands, with the items that they *emit*. A *hold* is a consumer's
//! position in the feed, after which `retention` keeps the log. A *profile* is the message in which
//! a node reports its priority and its fitness to lead.

use skiff_core::{Index, Instant};

use super::Replica;
use crate::notice::Notice;

impl Replica {
    /// Handles a notice. Like an input, it may queue jobs and change the
    /// [deadline](Self::deadline).
    pub fn notify(&mut self, now: Instant, notice: Notice) {
        match notice {
            // These notices are handled without a step.
            Notice::Timer(timer) => {
                self.timer.set(timer.map_err(|error| error.reason), &mut self.cx.local);
            }
            Notice::FeedHolds(holds) => {
                self.retention.set_holds(holds);
                // The core must know the new holds before it next compacts the log.
                self.update_retention();
            }
            // A leader compares this size of the state with its quota when it admits a command.
            Notice::QuotaUsage(bytes) => self.quota_usage = bytes,
            Notice::RequiresLogin(is_required) => self.cx.local.requires_login = is_required,
            Notice::MembersOnly(rule) => self.cx.local.members_only = rule,
            Notice::Emitted { index, bytes } => self.count_emitted(index, bytes),
            Notice::Results(results) if self.cx.local.settings.compares_rejections => {
                self.results.set_own(results);
            }
            Notice::Results(_) => {}
            Notice::HostedGroups(groups) => {
                if let Some(member) = self.phase.member() {
                    member.set_hosted_groups(groups);
                }
            }
            Notice::PreventSleep(is_prevented) => self.sleep.set_prevented(is_prevented),
            // The store's files were deleted or replaced while open, or are back.
            Notice::Detached(reason) => self.files_detached(reason),
            // Writes that complete from now on may be missing from the coming measurement.
            Notice::MeasuringSpace => self.cx.log.measuring_space(),
            Notice::StoreReserve(reserve) => self.cx.log.set_store_reserve(reserve),
            Notice::MemoryLimit(bytes) => self.limit_memory(bytes),
            Notice::WallClock(unix_time) => self.environment.set_wall_clock(now, unix_time),
            // A superseded node serves nothing and dials no address.
            Notice::FormerMembers(_) if self.phase.superseded_by().is_some() => {}
            Notice::FormerMembers(former) => {
                self.cx.peers.look_for_siblings(*former, &self.cx.local);
            }

            // These notices may change the node's profile. `change_profile` runs a step, sends a
            // changed profile to the peers at once, and lets a leader seek a successor.
            Notice::Priority(priority) => {
                self.change_profile(now, |replica| replica.cx.local.settings.priority = priority);
            }
            Notice::LastResort(is_on) => {
                self.change_profile(now, |replica| replica.cx.local.settings.last_resort = is_on);
            }
            Notice::Available(is_on) => {
                self.change_profile(now, |replica| replica.application.set_available(is_on));
            }
            Notice::LeaderTaskFailed => self.change_profile(now, |replica| {
                replica.application.leadership_failed(&replica.cx.local);
            }),
            Notice::DiskHung(is_hung) => {
                self.change_profile(now, |replica| replica.cx.log.set_hung(is_hung));
            }

            // These notices start work.
            Notice::LeaderTasks(timeout) => self.step_with(now, |replica| {
                replica.cx.drain.set_tasks(timeout);
                if replica.cx.drain.is_active() {
                    replica.route_deferred();
                }
                replica.seek_successor();
            }),
            Notice::TrimLog => self.step_with(now, Self::reclaim_log),
            // A new finding of corrupt or displaced data makes a snapshot due, to save the state.
            Notice::DataFault(fault) => self.step_with(now, |replica| {
                replica.snapshots.fault_found(fault, replica.phase.member(), &mut replica.cx);
            }),
        }
    }

    /// Runs a step that cannot fail and opens no request.
    pub(super) fn step_with(&mut self, now: Instant, step: impl FnOnce(&mut Self)) {
        self.advance(now, None, |replica| {
            step(replica);
            Ok(())
        });
    }

    fn count_emitted(&mut self, index: Index, bytes: u64) {
        // The feed's history is compacted with the log, so it acts like padding of the entries.
        self.snapshots.count_padding(bytes);
        if let Some(member) = self.phase.member() {
            member.count_emitted(index, bytes, &mut self.cx.local);
        }
    }

    fn files_detached(&mut self, reason: Option<String>) {
        self.rescue_if_detached(reason.as_deref());
        let has_changed = self.cx.log.set_detached(reason, &mut self.cx.local);
        // A leader refuses commands while its quorum needs a member that cannot store them.
        if has_changed {
            self.broadcast_hello();
        }
    }

    fn limit_memory(&mut self, bytes: usize) {
        let settings = &mut self.cx.local.settings;
        settings.waiting_bytes = bytes;
        settings.remote_bytes = bytes;
        if let Some(member) = self.phase.member() {
            member.raft.set_memory_limit(bytes);
        }
    }

    fn reclaim_log(&mut self) {
        let Some(member) = self.phase.member() else { return };
        // A sleeping group may not have compacted the log since its hold has moved.
        self.retention.tick(member, &mut self.cx);
        self.snapshots.trim_log(member, &mut self.cx);
    }
}
