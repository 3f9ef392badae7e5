//! Decides when a leader needs a successor, and starts the transfer.
//!
//! A transfer to a named voter starts at once. Otherwise `reason` says why this node should stop
//! leading, a `Search` polls the voters for their progress, and `successor` ranks them. The reason
//! is derived again at each call, so a search ends by itself when its cause does. Transfers by
//! priority need no search, and `Placement` paces them.
//!
//! A *priority* is an operator's preference for a node as the leader. A *last resort* is a node
//! that should lead only while no other voter can. A *host* is a process that runs nodes of many
//! clusters, called *groups*, on one disk. An idle group may *sleep*, which stops its heartbeats
//! and election timers.

use std::{collections::BTreeMap, mem};

use skiff_core::{self as core, Index, Instant, NodeId, Raft, Term, Token, TransferFailure};

use super::{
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
        let is_busy = self.request.is_some() || raft.transferring().is_some();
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
                    Some(to) => start(token, to, raft, cx),
                    // `advance` chooses the target.
                    None => self.request = Some(token),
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
        if let Some(to) = self.placement.check(raft, cx).filter(|_| self.search.is_none()) {
            self.placement.record_attempt(to, cx);
            start(Token::ZERO, to, raft, cx);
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
        let now = cx.local.now;
        // The search is stored again only at the end, so each early return ends it.
        let previous = self.search.take();
        // A leader with a full disk defers commands while it searches, so that its successor can
        // append them. Only the first search does so: one that was deferring at the last call, or a
        // new one without a recent attempt. If it finds no successor, callers should learn of the
        // full disk instead of timing out.
        let is_first =
            mem::take(&mut self.defers_commands) || (previous.is_none() && self.tried.is_empty());
        let Some(reason) = self.reason(member, application, is_stopping, cx) else { return };
        let mut search = Search::resume(previous, reason, &member.raft, now);
        let mut candidates = successor::candidates(&member.raft, cx);
        // A search for a better disk is futile if no other voter can serve either. The disks of
        // hosts often fill up together, and a search in each group would keep all of them awake. A
        // node that never sleeps keeps searching.
        let is_futile = reason == Reason::Disk && !candidates.iter().any(Candidate::is_able);
        if is_futile && cx.local.policy.sleep {
            return;
        }
        // Earlier attempts affect the choice: a voter ranks lower if it recently failed to take
        // over, and may have to wait if it did not keep the leadership.
        for one in &mut candidates {
            one.failed_at = self.tried.get(&one.id).copied();
            one.is_backing_off = self.placement.is_backing_off(one.id, cx);
        }
        match search.choose(&mut candidates, &cx.local) {
            // The core is about to give up leadership by itself, because this node is no longer a
            // voter or its disk is failing. It only needs a nominee. The search goes on, in case
            // that voter fails in the meantime.
            Choice::Voter(to) if reason == Reason::Retirement => member.raft.nominate(now, to),
            Choice::Voter(to) => {
                self.tried.insert(to, now);
                // These reasons persist, so a target that does not keep the leadership would be
                // tried again at once without a backoff.
                if matches!(reason, Reason::LastResort | Reason::Unavailable) {
                    self.placement.record_attempt(to, cx);
                }
                // `Token::ZERO` means that no caller waits for the result.
                return start(self.request.take().unwrap_or(Token::ZERO), to, &mut member.raft, cx);
            }
            Choice::Nobody => {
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
        cx: &Context,
    ) -> Option<Reason> {
        let raft = &member.raft;
        if !raft.is_leader() || raft.transferring().is_some() {
            None
        } else if self.request.is_some() {
            Some(Reason::Request)
        } else if is_stopping {
            successor::is_electable(raft, cx).then_some(Reason::Shutdown)
        } else if raft.needs_nominee() {
            Some(Reason::Retirement)
        } else if cx.log.cannot_append() {
            Some(Reason::Disk)
        } else if let Some(on) = member.overdue(&cx.local) {
            Some(Reason::Stuck { on })
        } else if application.is_unavailable() {
            Some(Reason::Unavailable)
        } else {
            cx.local.policy.last_resort.then_some(Reason::LastResort)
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

fn start(token: Token, to: NodeId, raft: &mut Raft, cx: &Context) {
    raft.step(cx.local.now, core::Input::TransferLeadership { token, to: Some(to) });
}
