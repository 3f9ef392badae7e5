//! Detects a state machine that makes no progress, and moves leadership away from it.
//!
//! A stalled leader still replicates, but answers no command. It asks the voters how far they have
//! applied, and transfers leadership only to one that has applied the entries it is stuck on. A
//! command that is slow on every node therefore causes no transfer.

use std::mem;

use skiff_core::{self as core, Index, Instant, NodeId, Raft, Token};
use skiff_transport::Body;

use super::Member;
use crate::{context::Context, event::Event, local::Local};

/// The first feature level that knows [`Body::Progress`].
const PROGRESS_LEVEL: u32 = 3;

/// Work that the state machine has been given and has not finished.
#[derive(Debug)]
pub(super) struct Unapplied {
    /// When the state machine last made progress, or received work while idle.
    since: Instant,
    /// The last entry that it had been given then.
    last: Index,
    is_stalled: bool,
    /// The voters that failed to take over. They are not asked while another one is willing, or the
    /// fastest to reply would be chosen every time.
    tried: Vec<NodeId>,
    /// Whether the last round of requests led to a transfer.
    has_transferred: bool,
}

impl Unapplied {
    const fn new(since: Instant, last: Index) -> Self {
        Self { since, last, is_stalled: false, tried: Vec::new(), has_transferred: false }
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
        Some(work.since.after(local.policy.stall_timeout?))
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
            self.seek_successor(cx);
        }
    }

    /// On a stalled leader, asks the other voters for their applied index.
    pub(crate) fn seek_successor(&mut self, cx: &mut Context) {
        let Some(work) = stuck(&mut self.unapplied, &self.raft) else { return };
        if !mem::take(&mut work.has_transferred) {
            work.tried.clear();
        }
        for voter in self.raft.membership().voters.iter().filter(|id| !work.tried.contains(id)) {
            let level = cx.links().hello_of(*voter).map_or(0, |hello| hello.feature_level);
            if let Some(link) = cx.links().path(*voter).filter(|_| level >= PROGRESS_LEVEL) {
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
        let Some(work) = stuck(&mut self.unapplied, &self.raft) else { return };
        if applied >= work.last {
            let transfer = core::Input::TransferLeadership { token: Token::ZERO, to: Some(from) };
            self.raft.step(now, transfer);
            if self.raft.transferring().is_some() {
                work.tried.push(from);
                work.has_transferred = true;
            }
        }
    }
}

/// The stalled work, if this node is a leader that needs a successor.
fn stuck<'a>(unapplied: &'a mut Option<Unapplied>, raft: &Raft) -> Option<&'a mut Unapplied> {
    let needs_successor = raft.is_leader() && raft.transferring().is_none();
    unapplied.as_mut().filter(|work| work.is_stalled && needs_successor)
}
