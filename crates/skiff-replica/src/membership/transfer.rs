//! Decides when a leader needs a successor, and starts the transfer.
//!
//! A transfer to a named voter needs no search. Otherwise `reason` says why this node should stop
//! leading, a `Search` polls the voters for their progress, and `successor` ranks them. The reason
//! is derived again at each call, so a search ends by itself when its cause does. Transfers by
//! priority need no search, and `Placement` paces them. A transfer that no fault has caused first
//! waits for the leader tasks to end; see `context::drain`.
//!
//! A *priority* is an operator's preference for a node as the leader. A *last resort* is a node
//! that should lead only while no other voter can. A *host* is a process that runs nodes of many
//! clusters, called *groups*, on one disk. An idle group may *sleep*, which stops its heartbeats
//! and election timers.

use std::{collections::BTreeMap, mem};

use skiff_core::{self as core, Index, Instant, NodeId, Raft, Term, Token, TransferFailure};

use super::{
    changes,
    fitness::Application,
    placement::Placement,
    search::{Choice, Search},
    successor::{self, Candidate, Reason},
};
use crate::{
    apply::Member,
    context::Context,
    error::Refused,
    requests::Stage,
    view::{View, member_named},
};

/// A failed transfer counts against its target for this many times `max_election_timeout`.
const FAILURE_TIMEOUTS: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    placement: Placement,
    /// A request without a target, until the core takes it over.
    request: Option<Token>,
    /// The term of `search` and `tried`.
    term: Term,
    search: Option<Search>,
    /// When each voter was last chosen. If this node still leads, that transfer has failed.
    tried: BTreeMap<NodeId, Instant>,
    /// Whether this leader's disk is full, and commands wait for its first search for a successor.
    defers_commands: bool,
    /// A transfer with a known target that waits for the leader tasks.
    pending: Option<Pending>,
    /// Whether `search` has found a voter, and waits for the leader tasks.
    is_choice_pending: bool,
    /// Whether a graceful shutdown waits for the leader tasks.
    pub(crate) is_shutdown_pending: bool,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    to: NodeId,
    /// `None` for a transfer by priority.
    request: Option<Token>,
}

impl Transfers {
    /// Serves a request to transfer leadership to the named member, or to any.
    pub(crate) fn request(
        &mut self,
        token: Token,
        to: Option<&str>,
        raft: &mut Raft,
        cx: &mut Context,
    ) {
        let failure = |why| Refused::NotTransferred { why };
        let is_busy = self.request.is_some()
            || self.pending.is_some_and(|pending| pending.request.is_some())
            || raft.transferring().is_some();
        match to.map(|name| member_named(raft.membership(), name)) {
            _ if !raft.is_leader() => {
                cx.refuse(token, Refused::NotLeader { leader: View::of(raft).leader() })
            }
            Some(None) => cx.refuse(token, failure(TransferFailure::Unknown)),
            // A transfer to this leader itself changes nothing, so it conflicts with no other.
            to if is_busy && to != Some(Some(raft.id())) => {
                cx.refuse(token, failure(TransferFailure::InProgress))
            }
            to => {
                cx.requests.advance(token, Stage::Transferring);
                match to.flatten() {
                    Some(to) if to == raft.id() => start(token, to, raft, cx),
                    Some(to) => {
                        self.start_after_tasks(Pending { to, request: Some(token) }, raft, cx)
                    }
                    // `advance` chooses the target. The request replaces a transfer by priority.
                    None => {
                        self.request = Some(token);
                        self.pending = None;
                    }
                }
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.search.as_ref().map(Search::deadline)
    }

    /// Whether a full leader is about to make its first choice. Commands then wait for the next
    /// leader instead of being refused.
    pub(crate) const fn defers_commands(&self) -> bool {
        self.defers_commands
    }

    /// A voter has replied with its applied index.
    pub(crate) fn progress_received(&mut self, from: NodeId, applied: Index) {
        self.search.iter_mut().for_each(|search| search.record(from, applied));
    }

    /// Starts a transfer by priority if one is due. Called once per hello interval.
    pub(crate) fn place(&mut self, raft: &mut Raft, cx: &Context) {
        let due = self.placement.check(raft, cx).filter(|_| self.search.is_none());
        match (self.pending, due) {
            // The voter is no longer preferred. Without a backoff, an unstable one would interrupt
            // the leader tasks again and again.
            (Some(Pending { to, request: None }), _) if due != Some(to) => {
                self.placement.record_attempt(to, cx);
                self.pending = None;
            }
            (None, Some(to)) if cx.drain.has_tasks() => {
                self.pending = Some(Pending { to, request: None });
            }
            (None, Some(to)) => self.start_by_priority(to, raft, cx),
            _ => {}
        }
    }

    fn start_by_priority(&mut self, to: NodeId, raft: &mut Raft, cx: &Context) {
        self.placement.record_attempt(to, cx);
        start(Token::ZERO, to, raft, cx);
    }

    /// Starts a transfer, or keeps it pending while it must wait for the leader tasks.
    fn start_after_tasks(&mut self, transfer: Pending, raft: &mut Raft, cx: &mut Context) {
        let Pending { to, request } = transfer;
        // A transfer that is bound to fail must not end the tasks.
        let is_possible = raft.possible_successors().any(|(id, _)| id == to);
        if is_possible && cx.awaits_leader_tasks(request) {
            self.pending = Some(transfer);
            return;
        }
        match request {
            Some(token) => start(token, to, raft, cx),
            None => self.start_by_priority(to, raft, cx),
        }
    }

    /// When a transfer by priority is due, if a voter outranks this leader.
    pub(crate) fn placement_at(&self, cx: &Context) -> Option<Instant> {
        self.placement.due_at(cx)
    }

    /// Starts, continues or ends the search for a successor, and starts the transfer once a voter
    /// is chosen.
    ///
    /// Called with each timeout, and with the events that should not wait for one. `is_stopping` is
    /// set during a graceful shutdown. If `defers_commands` turns off here, the caller routes the
    /// deferred commands again.
    pub(crate) fn advance(
        &mut self,
        member: &mut Member,
        application: &Application,
        is_stopping: bool,
        cx: &mut Context,
    ) {
        self.discard_outdated(&mut member.raft, is_stopping, cx);
        // The request may have expired or been cancelled.
        if let Some(transfer) = self.pending.take()
            && transfer.request.is_none_or(|token| cx.requests.stage(token).is_some())
        {
            self.start_after_tasks(transfer, &mut member.raft, cx);
        }
        self.continue_search(member, application, is_stopping, cx);
        self.is_choice_pending &= self.search.is_some();
        changes::pace_own_replacement(&mut member.raft, cx);
        if cx.drain.is_active() && self.is_change_pending(&member.raft, cx) {
            cx.drain.schedule_check(&cx.local);
        } else {
            cx.drain.end();
        }
    }

    /// Whether a planned change of leader still needs the leader tasks to end, or to stay ended.
    fn is_change_pending(&self, raft: &Raft, cx: &Context) -> bool {
        raft.is_leader()
            && (self.pending.is_some()
                || self.is_choice_pending
                || self.is_shutdown_pending
                || raft.is_own_replacement_due()
                || changes::is_retirement_requested(raft, cx))
    }

    fn continue_search(
        &mut self,
        member: &mut Member,
        application: &Application,
        is_stopping: bool,
        cx: &mut Context,
    ) {
        let now = cx.local.now;
        // The search is stored again only at the end, so each early return ends it.
        let previous = self.search.take();
        // A leader with a full disk defers commands while it searches, so that its successor can
        // append them. Only the first search does so: one that was deferring at the last call, or a
        // new one without a recent attempt. If it finds no successor, callers should learn of the
        // full disk instead of timing out.
        let is_first =
            mem::take(&mut self.defers_commands) || (previous.is_none() && self.tried.is_empty());
        // Leader tasks that are ending may write nothing more, which must not hide the slow disk.
        let was_slow = previous.as_ref().is_some_and(|search| search.reason() == Reason::SlowDisk);
        let is_disk_slow = member.raft.has_slow_disk() || (was_slow && self.is_choice_pending);
        let Some(reason) = self.reason(member, application, is_stopping, is_disk_slow, cx) else {
            return;
        };
        let mut search = Search::resume(previous, reason, &member.raft, now);
        let mut candidates = successor::candidates(&member.raft, cx);
        // A search for a better disk is futile if no other voter can serve either. The disks of
        // hosts often fill up together, and a search in each group would keep all of them awake. A
        // node that never sleeps keeps searching.
        let is_futile = reason == Reason::Disk && !candidates.iter().any(Candidate::is_able);
        if is_futile && cx.local.settings.sleep {
            return;
        }
        // Earlier attempts affect the choice: a voter ranks lower if it recently failed to take
        // over, and may have to wait if it did not keep the leadership.
        for one in &mut candidates {
            one.failed_at = self.tried.get(&one.id).copied();
            one.is_backing_off = self.placement.is_backing_off(one.id, cx);
        }
        // A shutdown has already waited for the leader tasks, and a fault cannot wait.
        let is_planned = matches!(reason, Reason::Request | Reason::LastResort | Reason::SlowDisk)
            && urgent_reason(member, application, cx).is_none();
        match search.choose(&mut candidates, &cx.local) {
            // The core is about to give up leadership by itself, because this node is no longer a
            // voter or its disk is failing. It only needs a nominee. The search goes on, in case
            // that voter fails in the meantime.
            Choice::Voter(to) if reason == Reason::Retirement => member.raft.nominate(now, to),
            Choice::Voter(_) if is_planned && cx.awaits_leader_tasks(self.request) => {
                self.is_choice_pending = true;
            }
            Choice::Voter(to) => {
                self.tried.insert(to, now);
                // These reasons persist, so a target that does not keep the leadership would be
                // tried again at once without a backoff.
                if matches!(reason, Reason::LastResort | Reason::Unavailable | Reason::SlowDisk) {
                    self.placement.record_attempt(to, cx);
                }
                if reason == Reason::SlowDisk {
                    cx.log.set_outrun();
                }
                // `Token::ZERO` means that no caller waits for the result.
                return start(self.request.take().unwrap_or(Token::ZERO), to, &mut member.raft, cx);
            }
            Choice::Nobody => {
                // A voter that lags slightly qualifies only late in each period. The tasks must not
                // start again in between, or the wait for them would never reach its limit.
                self.is_choice_pending &= search.has_recent_voter();
                // A caller gets its answer now. For any other reason, the search continues.
                if let Some(token) = self.request.take() {
                    return cx
                        .refuse(token, Refused::NotTransferred { why: TransferFailure::Nobody });
                }
            }
            // The search waits for more reports, or for a voter to stay ahead long enough.
            Choice::Pending => {
                self.defers_commands = is_first && reason == Reason::Disk && !is_futile;
            }
        }
        search.poll(&candidates, member, cx);
        self.search = Some(search);
    }

    /// The first reason for this leader to seek a successor. `None` if there is none, the node does
    /// not lead, or a transfer is already in progress.
    fn reason(
        &self,
        member: &Member,
        application: &Application,
        is_stopping: bool,
        is_disk_slow: bool,
        cx: &Context,
    ) -> Option<Reason> {
        let raft = &member.raft;
        if !raft.is_leader() || raft.transferring().is_some() {
            None
        } else if self.request.is_some() {
            Some(Reason::Request)
        } else if is_stopping {
            successor::is_electable(raft, cx).then_some(Reason::Shutdown)
        } else if let Some(reason) = urgent_reason(member, application, cx) {
            Some(reason)
        } else if cx.local.settings.last_resort {
            Some(Reason::LastResort)
        } else {
            is_disk_slow.then_some(Reason::SlowDisk)
        }
    }

    /// Forgets the state of earlier terms, old failures and finished requests. Aborts a transfer
    /// whose target has disconnected or is shutting down, so that another can be chosen.
    fn discard_outdated(&mut self, raft: &mut Raft, is_stopping: bool, cx: &mut Context) {
        if self.term != raft.term() {
            self.term = raft.term();
            self.search = None;
            self.tried = BTreeMap::new();
        }
        let now = cx.local.now;
        let timeout = cx.local.timeouts.election;
        self.tried.retain(|_, at| now.since(*at) / FAILURE_TIMEOUTS < timeout);
        // The request may have expired or been cancelled.
        self.request.take_if(|token| cx.requests.stage(*token).is_none());
        if let Some(token) = self.request.take_if(|_| !raft.is_leader()) {
            cx.refuse(token, Refused::NotLeader { leader: View::of(raft).leader() });
        }
        // A target that a caller has named gets the time to reconnect.
        if let Some((to, _)) = raft.transferring()
            && (is_stopping || self.tried.contains_key(&to))
            && !successor::stays(to, cx)
        {
            raft.abort_transfer();
        }
    }
}

/// The first reason to seek a successor that cannot wait for the leader tasks.
fn urgent_reason(member: &Member, application: &Application, cx: &Context) -> Option<Reason> {
    if member.raft.needs_nominee() {
        Some(Reason::Retirement)
    } else if cx.log.cannot_append() {
        Some(Reason::Disk)
    } else if let Some(on) = member.overdue(&cx.local) {
        Some(Reason::Stuck { on })
    } else if cx.peers.rival(cx.local.now).is_some() || application.is_unavailable() {
        Some(Reason::Unavailable)
    } else {
        None
    }
}

fn start(token: Token, to: NodeId, raft: &mut Raft, cx: &Context) {
    raft.step(cx.local.now, core::Input::TransferLeadership { token, to: Some(to) });
}
