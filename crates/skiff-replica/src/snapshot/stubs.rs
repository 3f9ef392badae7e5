//! Snapshots on demand: chooses between a full snapshot and a stub, which has no content and stands
//! for the durable state machine's checkpoint.
//!
//! A member supplies a snapshot for a peer's repair only once its own log is intact. A node that
//! finds its log or a stub corrupt while running takes a full snapshot, and stores a new stub if
//! that snapshot fails.

use super::{Snapshots, next_meta};
use crate::{apply::Member, context::Context, job::Job, machine::Checkpoint, types::GENESIS};

impl Snapshots {
    /// Starts a full snapshot if a peer waits for one, or a stub if that frees space.
    pub(super) fn take_on_demand(&mut self, member: &mut Member, cx: &mut Context) {
        if self.rescue.is_due() {
            // The state machine's files are in place, so a stub also saves the state. A state that
            // does not fit on the disk twice would otherwise block compaction for good.
            let can_stub = member.submitted() > GENESIS.index;
            if can_stub && self.schedule.has_failed() && self.being_read().next().is_none() {
                self.take_stub(member, cx);
            } else {
                self.take(false, member, cx);
            }
            return;
        }
        let submitted = member.submitted();
        let frees_space = self.schedule.should_reclaim_space(submitted, cx)
            || self.schedule.is_due(submitted, cx)
            || self.schedule.has_full_copy(&cx.local);
        let is_retained =
            self.demand.retained_until().is_some() || self.being_read().next().is_some();
        // Full snapshots that keep failing must not prevent compaction.
        if frees_space && !is_retained && (!self.demand.is_wanted() || self.schedule.has_failed()) {
            self.take_stub(member, cx);
        } else if self.demand.is_wanted() {
            self.take(false, member, cx);
        }
    }

    /// Makes the state machine durable, and then records that in place of a snapshot.
    fn take_stub(&mut self, member: &mut Member, cx: &mut Context) {
        if !self.schedule.may_start(false, cx.local.now) || !member.is_at_apply_position() {
            return;
        }
        let Some(meta) = next_meta(member, cx) else { return };
        self.schedule.stub_started(meta.position, cx.local.now);
        self.rescue.snapshot_started(cx.space());
        // Always a new checkpoint: one that was restored, or found at start-up, may not be synced.
        let stub = Box::new(meta.to_stub());
        let mark = Checkpoint::new(meta.instance, cx.local.id(), meta.position, meta.membership);
        member.start_checkpoint(Box::new(mark), &mut cx.local);
        cx.local.push(Job::TakeSnapshot { meta: stub, is_stream: false });
    }

    /// A peer needs a full snapshot of the current state, and will ask again.
    pub(crate) fn want(&mut self, member: &mut Member, cx: &mut Context) {
        self.demand.set_wanted(true);
        self.take_if_due(member, cx);
    }
}
