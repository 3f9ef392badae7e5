//! The leader's side of membership changes (dissertation chapter 4).
//!
//! The log determines the next step, so any leader can continue a change. The leader re-evaluates
//! it after every reply, write and tick.
//!
//! A *membership* is the dissertation's configuration. Every change of voters goes through joint
//! consensus. A new voter first joins as a learner, and the membership records its pending
//! promotion in `wishes`. Adding a voter thus takes three entries: the learner with its pending
//! promotion, C(old,new) once the learner has caught up, and C(new).
//!
//! A request names a `Change`. It is *waiting* until the leader can begin it, and then *started*
//! until a committed membership reflects that change. It can fail in either state.

use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

use super::{Leader, Reader};
use crate::{
    change::Change,
    entry::Payload,
    error::Reject,
    local::Local,
    membership::Membership,
    message::Message,
    progress::{PeerState, Progress},
    quorum,
    types::{Index, Instant, NodeId, Position, Round, Token},
};

/// How long a change may wait to start, in multiples of `max_election_timeout`.
pub(crate) const CHANGE_TIMEOUTS: u64 = 4;
/// How long a removed leader waits for a successor, in multiples of `max_election_timeout`.
const LEAVE_TIMEOUTS: u64 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// A change that has not started.
    pub(crate) waiting: Option<Waiting>,
    /// Requests whose change has started.
    pub(crate) started: Vec<Started>,
    /// The change in progress, if it was requested through this leader.
    pub(crate) active: Option<Change>,
    pub(crate) leaving: Option<Leaving>,
    pub(crate) catch_up: CatchUp,
}

/// A request whose change has not started.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// Identifies the request. Zero if no caller waits for the result.
    pub(crate) token: Token,
    /// The requested change.
    pub(crate) change: Change,
    /// When the change was requested.
    pub(crate) since: Instant,
}

/// A request whose change has started.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Started {
    token: Token,
    change: Change,
    /// Whether the change was already in progress when the request arrived.
    is_repeat: bool,
}

/// The state of a leader whose own removal or demotion is committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    pub(crate) since: Instant,
    /// A peer that acknowledges this heartbeat round knows that the leader's whole log is
    /// committed.
    pub(crate) round: Option<Round>,
    pub(crate) timeout_now_sent: bool,
}

/// A peer has caught up if it holds `target`, the last index of an election timeout ago (4.2.1).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchUp {
    pub(crate) target: Index,
    pub(crate) next: Index,
    pub(crate) at: Instant,
}

impl Changes {
    pub(crate) fn new(last: Index, at: Instant) -> Self {
        Self { catch_up: CatchUp { target: last, next: last, at }, ..Self::default() }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.waiting.is_none()
            && self.started.is_empty()
            && self.active.is_none()
            && self.leaving.is_none()
    }
}

impl Leader {
    /// Accepts a change request, unless another caller's change is waiting or active. Behind a
    /// change without a caller here, such as a predecessor's or a promotion, the request waits.
    pub(crate) fn change(&mut self, local: &mut Local, token: Token, change: Change) {
        let is_other = |active: &Change| *active != change;
        let has_caller = |request: &Waiting| request.token != Token::ZERO;
        let Changes { waiting, started, active, leaving, .. } = &mut self.changes;
        if local.config.options.fixed_membership {
            return local.respond(token, Err(Reject::FixedMembership));
        } else if leaving.is_some() {
            return local.respond(token, Err(Reject::NotLeader { leader: None }));
        } else if waiting.as_ref().is_some_and(has_caller) || active.as_ref().is_some_and(is_other)
        {
            return local.respond(token, Err(Reject::ChangeInProgress));
        }
        if active.is_some() {
            // A retry of the active change waits for the same result.
            if token != Token::ZERO {
                started.push(Started { token, change, is_repeat: true });
            }
            return;
        }
        self.changes.waiting = Some(Waiting { token, change, since: local.now });
        self.advance_changes(local);
    }

    /// Takes the next step of the current change, if possible.
    ///
    /// The step follows from the latest membership in the log, so a new leader continues its
    /// predecessor's change. Each call appends at most one membership.
    pub(crate) fn advance_changes(&mut self, local: &mut Local) {
        // A fixed membership is set from outside, and not through the log. During a leadership
        // transfer nothing is appended, so a change pauses until the transfer ends.
        if local.config.options.fixed_membership || self.transfer.is_some() {
            return;
        }
        let (index, membership) = local.members.latest();
        let index = *index;
        let membership = Arc::clone(membership);
        let is_committed = index <= local.log.committed;
        let settled = is_committed && !membership.is_joint() && membership.wishes.is_empty();
        // Usually there is nothing to do. A leader that is no longer a voter goes on even if no
        // change is left, because it still has to step down.
        if settled && self.changes.is_idle() && membership.is_voter(local.id()) {
            return;
        }
        if !self.has_committed_in_term(local) {
            // A leader normally starts its term with a no-op. If that option is off and nothing is
            // proposed, the term would never get its first commit.
            if local.log.last.term < local.hard.term {
                local.append_own(Payload::Noop, local.log_time);
            }
            return;
        }
        if membership.is_joint() {
            // Append C(new) only after C(old,new) is committed (4.3). From then on every leader has
            // C(old,new), so the old voters can no longer decide alone.
            if is_committed {
                self.append_membership(local, membership.leave_joint());
            }
            return;
        }
        // One change at a time (4.1): the next must not build on a membership that may be
        // truncated.
        if !is_committed {
            return;
        }
        // The membership is committed and not joint, so another change may begin. A request whose
        // learner still awaits promotion stays in `started`, but is no longer `active`.
        self.changes.active = None;
        self.complete_changes(local, &membership);
        // A removed or demoted leader leaves further changes to its successor.
        if !membership.is_voter(local.id()) {
            return self.leave(local, &membership);
        }
        // A requested change that can begin comes before a pending promotion.
        let next = self.begin_waiting(local, &membership);
        if let Some(next) = next.or_else(|| self.promotion(local, &membership)) {
            self.append_membership(local, next);
        }
    }

    /// A change requires a commit in the current term (4.1 and its erratum). Before that, an
    /// earlier leader's uncommitted change could still compete with it.
    fn has_committed_in_term(&self, local: &Local) -> bool {
        local.log.term_at(local.log.committed) == Some(local.hard.term)
    }

    fn append_membership(&mut self, local: &mut Local, membership: Membership) {
        let had_secret = local.secret_entry().is_some();
        local.append_own(Payload::Membership(membership.into()), local.log_time);
        if !had_secret && let Some(secret) = local.secret_entry() {
            local.append_own(secret, local.log_time);
        }
        self.sync_peers(local);
    }

    /// Responds to the requests whose change is complete or superseded.
    fn complete_changes(&mut self, local: &mut Local, membership: &Membership) {
        for request in core::mem::take(&mut self.changes.started) {
            let is_done = request.change.is_done(membership);
            if is_done && request.is_repeat {
                // The replies that committed the change may be older than this request, and a newer
                // leader may have undone the change in between.
                self.read(local, Reader::Leadership(request.token));
            } else if is_done {
                local.respond(request.token, Ok(()));
            } else if let Some(reason) = request.change.superseded(membership) {
                local.respond(request.token, Err(reason));
            } else {
                self.changes.started.push(request);
            }
        }
    }

    /// Starts the waiting change if possible, and returns the membership to append.
    fn begin_waiting(&mut self, local: &mut Local, members: &Membership) -> Option<Membership> {
        let Waiting { token, change, since } = self.changes.waiting.take()?;
        let removed = change.added_node().filter(|id| local.members.was_removed(*id));
        let next = match removed {
            Some(node) => Err(Reject::WasRemoved { node }),
            None => change.begin(members),
        };
        let next = next.map_err(|reason| local.respond(token, Err(reason))).ok()?;
        let has_caller = token != Token::ZERO;
        if next == *members && change.is_done(members) {
            // A newer leader may have undone the change, so a quorum must confirm this one first.
            if has_caller {
                self.read(local, Reader::Leadership(token));
            }
            return None;
        }
        // A joint membership commits nothing without a majority of the new voters, so the change
        // waits until such a majority is ready.
        if next.is_joint() && self.first_unready(local, &next.voters).is_some() {
            self.changes.waiting = Some(Waiting { token, change, since });
            return None;
        }
        if has_caller {
            self.changes.started.push(Started { token, change: change.clone(), is_repeat: false });
        }
        if next == *members {
            return None; // The promotion is already pending in the log.
        }
        self.changes.active = has_caller.then_some(change);
        Some(next)
    }

    /// Rejects the waiting change after `CHANGE_TIMEOUTS`.
    pub(super) fn expire_waiting(&mut self, local: &mut Local) {
        let timeout = CHANGE_TIMEOUTS * self.exchange_timeout(local, |_| true);
        let overdue = |request: &mut Waiting| local.now >= request.since.after(timeout);
        let Some(Waiting { token, change, .. }) = self.changes.waiting.take_if(overdue) else {
            return;
        };
        let next = change.begin(local.membership());
        let node = next.ok().and_then(|next| self.first_unready(local, &next.voters));
        let reason = node.map_or(Reject::ChangeInProgress, |node| Reject::Unready { node });
        local.respond(token, Err(reason));
    }

    /// Returns the joint membership that promotes the first eligible learner.
    fn promotion(&self, local: &Local, membership: &Membership) -> Option<Membership> {
        membership.wishes.iter().find_map(|(id, replaces)| {
            let is_deferred = local.defers_own_replacement && *replaces == Some(local.id());
            self.promotion_of(local, membership, *id, *replaces).filter(|_| !is_deferred)
        })
    }

    /// Whether a learner that is to replace this leader is eligible for its promotion.
    pub(crate) fn is_own_replacement_due(&self, local: &Local) -> bool {
        let membership = local.membership();
        let own = Some(local.id());
        let mut learners = membership.wishes.iter().filter(|(_, replaces)| **replaces == own);
        learners.any(|(id, _)| self.promotion_of(local, membership, *id, own).is_some())
    }

    /// Returns the joint membership that promotes this learner, if it is eligible. The core sees only
    /// logs, so its driver can hold learners back for other reasons, through `promotable` and
    /// `may_replace`.
    fn promotion_of(
        &self,
        local: &Local,
        membership: &Membership,
        id: NodeId,
        replaces: Option<NodeId>,
    ) -> Option<Membership> {
        let next = membership.promote(id);
        // Do not enlarge the quorum while a voter is down, except to replace a voter.
        let all_active = || membership.voters.iter().all(|voter| self.is_active(local, *voter));
        let may_replace = local.may_replace.as_ref().is_none_or(|learners| learners.contains(&id));
        let eligible = membership.learners.contains(&id)
            && local.promotable.as_ref().is_none_or(|learners| learners.contains(&id))
            && self.is_ready(local, id)
            && if replaces.is_some() { may_replace } else { all_active() }
            && self.first_unready(local, &next.voters).is_none();
        eligible.then_some(next)
    }

    /// Returns a voter that is not ready, or `None` if a majority of `voters` is ready.
    fn first_unready(&self, local: &Local, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        if quorum::is_majority(voters, |id| self.is_ready(local, id)) {
            return None;
        }
        voters.iter().copied().find(|id| !self.is_ready(local, *id))
    }

    /// Whether the node is responding and has durably caught up.
    fn is_ready(&self, local: &Local, id: NodeId) -> bool {
        let target = self.changes.catch_up.target;
        let caught_up =
            |peer: &Progress| peer.state == PeerState::Replicate && peer.matched >= target;
        id == local.id()
            || (self.is_active(local, id) && self.peers.get(&id).is_some_and(caught_up))
    }

    fn is_active(&self, local: &Local, id: NodeId) -> bool {
        let active = |peer: &Progress| peer.has_replied && peer.is_active(local);
        id == local.id() || self.peers.get(&id).is_some_and(active)
    }

    pub(super) fn advance_catch_up(&mut self, local: &Local) {
        if local.now >= self.changes.catch_up.at {
            // Under load, a distant member always lacks the entries of its last round trip.
            let period = self.exchange_timeout(local, |_| true);
            let catch_up = &mut self.changes.catch_up;
            catch_up.target = catch_up.next;
            catch_up.next = local.log.last.index;
            catch_up.at = local.now.after(period);
        }
    }

    /// Transfers leadership after this leader's removal or demotion is committed (4.2.2). The
    /// successor must hold the whole log and know that it is committed.
    fn leave(&mut self, local: &mut Local, membership: &Membership) {
        if let Some(Waiting { token, .. }) = self.changes.waiting.take() {
            local.respond(token, Err(Reject::NotLeader { leader: None }));
        }
        let nominee_timeout = self.exchange_timeout(local, |id| membership.is_voter(id));
        let start = Leaving { since: local.now, round: None, timeout_now_sent: false };
        let leaving = self.changes.leaving.get_or_insert(start);
        let last = local.log.last.index;
        if leaving.timeout_now_sent || local.log.committed < last {
            return;
        }
        let round = leaving.round;
        let next = self.round.next();
        let Some(round) = round else {
            leaving.round = Some(next);
            self.round = next;
            return;
        };
        let is_informed = |id: &&NodeId| {
            let progress = self.peers.get(*id);
            progress.is_some_and(|one| one.round_acked >= round && one.matched == last)
        };
        // The driver may nominate the successor. If that one is not ready in time, any voter will
        // do.
        let awaits_nominee =
            local.awaits_nominee && local.now.since(leaving.since) < nominee_timeout;
        let is_wanted = |id: &&NodeId| !awaits_nominee || self.nominee == Some(**id);
        if let Some(successor) = membership.voters.iter().filter(is_wanted).find(is_informed) {
            leaving.timeout_now_sent = true;
            local.send(*successor, Message::TimeoutNow);
        }
    }

    /// Whether a removed leader has sent `TimeoutNow` or run out of time.
    pub(super) fn has_left(&self, local: &Local) -> bool {
        self.changes.leaving.is_some_and(|leaving| {
            let is_voter = |id| local.membership().is_voter(id);
            let timeout = LEAVE_TIMEOUTS * self.exchange_timeout(local, is_voter);
            leaving.timeout_now_sent || local.now >= leaving.since.after(timeout)
        })
    }

    pub(super) fn cancel_change(&mut self, token: Token) {
        self.changes.waiting.take_if(|request| request.token == token);
        self.changes.started.retain(|request| request.token != token);
    }

    /// Rejects pending changes on stepping down. The next leader may complete those that started.
    pub(super) fn retire_changes(&mut self, local: &mut Local, leader: Option<NodeId>) {
        if let Some(Waiting { token, .. }) = self.changes.waiting.take() {
            local.respond(token, Err(Reject::NotLeader { leader }));
        }
        let index = local.members.latest().0;
        let position =
            Position { term: local.log.historic_term_at(index).unwrap_or_default(), index };
        for Started { token, .. } in core::mem::take(&mut self.changes.started) {
            local.respond(token, Err(Reject::LeadershipLost { position, leader }));
        }
    }
}
