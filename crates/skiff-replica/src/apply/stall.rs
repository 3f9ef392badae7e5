//! Detects a state machine that makes no progress, and moves leadership away from it.
//!
//! A stalled leader still replicates, but answers no command. It asks the voters how far they have
//! applied, and transfers leadership only to one that has applied the entries it is stuck on. A
//! command that is slow on every node therefore causes no transfer.

use skiff_core::{self as core, Index, Instant, NodeId, Token};
use skiff_transport::Body;

use super::Member;
use crate::{context::Context, event::Event, local::Local};

/// Work that the state machine has been given and has not finished.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unapplied {
    /// When the state machine last made progress, or received work while idle.
    since: Instant,
    /// The last entry that it had been given then.
    last: Index,
    is_stalled: bool,
}

impl Member {
    /// Starts timing the state machine, unless it is being timed or has nothing to apply.
    pub(super) fn time_machine(&mut self, now: Instant) {
        if self.unapplied.is_none() && self.applied < self.submitted {
            self.unapplied =
                Some(Unapplied { since: now, last: self.submitted, is_stalled: false });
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
        self.unapplied.filter(|work| work.is_stalled).map(|work| now.since(work.since))
    }

    /// When the state machine will count as stalled.
    pub(crate) fn stall_deadline(&self, local: &Local) -> Option<Instant> {
        let work = self.unapplied.filter(|work| !work.is_stalled)?;
        Some(work.since.after(local.policy.stall_timeout?))
    }

    pub(crate) fn check_stall(&mut self, cx: &mut Context) {
        if self.stall_deadline(&cx.local).is_some_and(|at| at <= cx.local.now) {
            self.unapplied.iter_mut().for_each(|work| work.is_stalled = true);
            cx.local.emit(Event::MachineStalled { applied: self.applied });
            self.seek_successor(cx);
        }
    }

    /// On a stalled leader, asks the other voters for their applied index.
    pub(crate) fn seek_successor(&self, cx: &mut Context) {
        if self.stuck_at().is_none() {
            return;
        }
        for voter in &self.raft.membership().voters {
            if let Some(link) = cx.links().path(*voter) {
                cx.send(link, Body::Progress { applied: self.applied, is_reply: false });
            }
        }
    }

    /// The reply to a leader that seeks a successor. A node that could not serve as one sends none.
    pub(crate) fn progress_reply(&self, cx: &Context) -> Option<Body> {
        let is_fit = self.stalled_for(cx.local.now).is_none() && cx.space().refuses(0).is_none();
        is_fit.then_some(Body::Progress { applied: self.applied, is_reply: true })
    }

    /// A voter has replied with its applied index.
    pub(crate) fn progress_received(&mut self, from: NodeId, applied: Index, now: Instant) {
        if self.stuck_at().is_some_and(|last| applied >= last) {
            let transfer = core::Input::TransferLeadership { token: Token::ZERO, to: Some(from) };
            self.raft.step(now, transfer);
        }
    }

    /// The entry that a successor must have applied, if this node is a leader that needs one.
    fn stuck_at(&self) -> Option<Index> {
        let needs_successor = self.raft.is_leader() && self.raft.transferring().is_none();
        self.unapplied.filter(|work| work.is_stalled && needs_successor).map(|work| work.last)
    }
}
