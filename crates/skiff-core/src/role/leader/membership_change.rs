//! Changes of the membership, as the leader drives them (dissertation chapter 4).
//!
//! Nothing here waits for a caller: the state of the log says what is to be done next, and whoever leads
//! does it. So it is looked at whenever something may have changed: an answer, a write, a tick.

use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

use super::Leader;
use crate::{
    change::Change,
    entry::Payload,
    error::Reject,
    local::Local,
    membership::Membership,
    message::Message,
    mutants::{Mutant, planted},
    progress::{PeerState, Progress},
    quorum,
    types::{Index, Instant, LogTime, NodeId, Position, Round, Token},
};

/// A change whose voters to be do not answer is given up after so many longest election timeouts.
pub(crate) const CHANGE_TIMEOUTS: u64 = 4;
/// A leader that is no member any more leaves after so many longest election timeouts, whoever knows.
const LEAVE_TIMEOUTS: u64 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// A change that has not begun yet, and since when it waits.
    pub(crate) waiting: Option<(Token, Change, Instant)>,
    /// Callers whose change has begun.
    pub(crate) started: Vec<(Token, Change)>,
    /// The change under way, if a caller here has asked for it.
    pub(crate) active: Option<Change>,
    pub(crate) leaving: Option<Leaving>,
    pub(crate) catch_up: CatchUp,
}

/// A leader that is no member any more, on its way out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    pub(crate) since: Instant,
    /// Who answers this round knows that all this leader has is committed.
    pub(crate) round: Option<Round>,
    /// Somebody was told to take over.
    pub(crate) timeout_now_sent: bool,
}

/// Where the log ended at least a longest election timeout ago: who holds that is close (4.2.1).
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

    /// Whether nobody waits and nothing is to be done that the membership does not say.
    pub(crate) const fn is_idle(&self) -> bool {
        self.waiting.is_none()
            && self.started.is_empty()
            && self.active.is_none()
            && self.leaving.is_none()
    }
}

impl Leader {
    /// Somebody wants the membership changed. It waits while a change is under way that no caller here
    /// asked for, and until something of this term is committed (dissertation 4.1 and its erratum).
    pub(crate) fn change(&mut self, local: &mut Local, token: Token, change: Change) {
        let is_other = |active: &Change| *active != change;
        let has_caller = |(one, ..): &(Token, Change, Instant)| *one != Token::ZERO;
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
            // Whoever asks for it once more, since an answer was lost, waits for the same.
            return started.extend((token != Token::ZERO).then_some((token, change)));
        }
        self.changes.waiting = Some((token, change, local.now));
        self.advance_changes(local);
    }

    /// Does what is to be done next, if it can be done.
    pub(crate) fn advance_changes(&mut self, local: &mut Local) {
        // While leadership is handed over nothing is appended: the next leader does what is to be done.
        if local.config.options.fixed_membership || self.transfer.is_some() {
            return;
        }
        let (index, membership) = local.members.latest();
        let (index, membership) = (*index, Arc::clone(membership));
        let is_committed = index <= local.log.committed;
        let settled = is_committed && !membership.is_joint() && membership.wishes.is_empty();
        if settled && self.changes.is_idle() && membership.contains(local.id()) {
            return;
        }
        let too_early = membership.is_joint() && planted(Mutant::ExitBeforeJoint);
        if !self.has_committed_in_term(local) && !too_early {
            // Without a first entry of its own, and without callers, this leader would never learn what is
            // committed: a change that waits, or that another leader began, is reason enough for one.
            if local.log.last.term < local.hard.term {
                local.append_own(Payload::Noop, LogTime::ZERO);
            }
            return;
        }
        if membership.is_joint() {
            // What is not committed by both halves may yet be undone by one of them.
            if is_committed || too_early {
                self.append_membership(local, membership.leave_joint());
            }
            return;
        }
        if !is_committed && !planted(Mutant::TwoChanges) {
            return;
        }
        self.changes.active = None;
        self.complete_changes(local, &membership);
        if !membership.contains(local.id()) && !planted(Mutant::RemovedLeaderStays) {
            return self.leave(local, &membership);
        }
        let next = self.begin_waiting(local, &membership);
        if let Some(next) = next.or_else(|| self.promotion(local, &membership)) {
            self.append_membership(local, next);
        }
    }

    /// Whether something of this term is committed: only then does this leader know what is.
    fn has_committed_in_term(&self, local: &Local) -> bool {
        let committed = local.log.term_at(local.log.committed);
        committed == Some(local.hard.term) || planted(Mutant::ChangesBeforeNoop)
    }

    fn append_membership(&mut self, local: &mut Local, membership: Membership) {
        local.append_own(Payload::Membership(membership.into()), LogTime::ZERO);
        self.sync_peers(local);
    }

    /// Answers the callers whose change is done, or undone by another.
    fn complete_changes(&mut self, local: &mut Local, membership: &Membership) {
        self.changes.started.retain(|(token, change)| {
            if change.is_done(membership) {
                local.respond(*token, Ok(()));
            } else if let Some(reason) = change.superseded(membership) {
                local.respond(*token, Err(reason));
            } else {
                return true;
            }
            false
        });
    }

    /// The membership by which the change that waits begins, if it can.
    fn begin_waiting(&mut self, local: &mut Local, members: &Membership) -> Option<Membership> {
        let (token, change, since) = self.changes.waiting.take()?;
        let removed = change.added_node().filter(|id| local.members.was_removed(*id));
        let next = match removed {
            Some(node) => Err(Reject::WasRemoved { node }),
            None => change.begin(members),
        };
        let next = next.map_err(|reason| local.respond(token, Err(reason))).ok()?;
        if next == *members && change.is_done(members) {
            local.respond(token, Ok(()));
            return None;
        }
        if next.is_joint() && self.first_unready(local, &next.voters).is_some() {
            self.changes.waiting = Some((token, change, since));
            return None;
        }
        let has_caller = token != Token::ZERO;
        if has_caller {
            self.changes.started.push((token, change.clone()));
        }
        if next == *members {
            return None; // It stands in the log already that it is wanted.
        }
        self.changes.active = has_caller.then_some(change);
        Some(next)
    }

    /// Gives up a change whose voters to be have not answered for long.
    pub(super) fn expire_waiting(&mut self, local: &mut Local) {
        let timeout = CHANGE_TIMEOUTS * local.config.max_election_timeout;
        let overdue =
            |(_, _, since): &mut (Token, Change, Instant)| local.now >= since.after(timeout);
        let Some((token, change, _)) = self.changes.waiting.take_if(overdue) else { return };
        let next = change.begin(local.membership());
        let node = next.ok().and_then(|next| self.first_unready(local, &next.voters));
        let reason = node.map_or(Reject::ChangeInProgress, |node| Reject::Unready { node });
        local.respond(token, Err(reason));
    }

    /// The membership by which the next learner becomes a voter that is to be one and can be.
    fn promotion(&self, local: &Local, membership: &Membership) -> Option<Membership> {
        membership.wishes.iter().find_map(|(id, replaces)| {
            let next = membership.promote(*id);
            // A dead voter is no reason to make quorums larger, unless it is what is replaced.
            let all_active = || membership.voters.iter().all(|voter| self.is_active(local, *voter));
            let eligible = membership.learners.contains(id)
                && (self.is_ready(local, *id) || planted(Mutant::PromotesUnready))
                && (replaces.is_some() || all_active())
                && self.first_unready(local, &next.voters).is_none();
            eligible.then_some(next)
        })
    }

    /// Why these cannot become the voters: the first of them that is not ready, unless a majority is.
    fn first_unready(&self, local: &Local, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        if quorum::is_majority(voters, |id| self.is_ready(local, id)) {
            return None;
        }
        voters.iter().copied().find(|id| !self.is_ready(local, *id))
    }

    /// Whether it answers and its log is close, durably.
    fn is_ready(&self, local: &Local, id: NodeId) -> bool {
        let target = self.changes.catch_up.target;
        let caught_up =
            |peer: &Progress| peer.state == PeerState::Replicate && peer.matched >= target;
        id == local.id()
            || (self.is_active(local, id) && self.peers.get(&id).is_some_and(caught_up))
    }

    /// Whether it was heard within the longest election timeout.
    fn is_active(&self, local: &Local, id: NodeId) -> bool {
        let active = |peer: &Progress| peer.has_replied && peer.is_active(local);
        id == local.id() || self.peers.get(&id).is_some_and(active)
    }

    pub(super) fn advance_catch_up(&mut self, local: &Local) {
        let catch_up = &mut self.changes.catch_up;
        if local.now >= catch_up.at {
            catch_up.target = catch_up.next;
            catch_up.next = local.log.last.index;
            catch_up.at = local.now.after(local.config.max_election_timeout);
        }
    }

    /// This leader is no member any more, and that is committed. It sees to it that all it has is
    /// committed and another knows, and makes that one its successor.
    fn leave(&mut self, local: &mut Local, membership: &Membership) {
        if let Some((token, ..)) = self.changes.waiting.take() {
            local.respond(token, Err(Reject::NotLeader { leader: None }));
        }
        let start = Leaving { since: local.now, round: None, timeout_now_sent: false };
        let leaving = self.changes.leaving.get_or_insert(start);
        let last = local.log.last.index;
        if leaving.timeout_now_sent || local.log.committed < last {
            return;
        }
        let (round, next) = (leaving.round, self.round.next());
        let Some(round) = round else {
            (leaving.round, self.round) = (Some(next), next);
            return;
        };
        let is_informed = |id: &&NodeId| {
            let progress = self.peers.get(*id);
            progress.is_some_and(|one| one.round_acked >= round && one.matched == last)
                || planted(Mutant::HeirUninformed)
        };
        if let Some(successor) = membership.voters.iter().find(is_informed) {
            leaving.timeout_now_sent = true;
            local.send(*successor, Message::TimeoutNow);
        }
    }

    /// Whether this leader is no member any more and has done what it could.
    pub(super) fn has_left(&self, local: &Local) -> bool {
        let timeout = LEAVE_TIMEOUTS * local.config.max_election_timeout;
        self.changes.leaving.is_some_and(|leaving| {
            leaving.timeout_now_sent || local.now >= leaving.since.after(timeout)
        })
    }

    pub(super) fn cancel_change(&mut self, token: Token) {
        self.changes.waiting.take_if(|(one, ..)| *one == token);
        self.changes.started.retain(|(one, _)| *one != token);
    }

    /// This node does not lead any more: others may finish what has begun.
    pub(super) fn retire_changes(&mut self, local: &mut Local, leader: Option<NodeId>) {
        if let Some((token, ..)) = self.changes.waiting.take() {
            local.respond(token, Err(Reject::NotLeader { leader }));
        }
        let index = local.members.latest().0;
        let position =
            Position { term: local.log.historic_term_at(index).unwrap_or_default(), index };
        for (token, _) in core::mem::take(&mut self.changes.started) {
            local.respond(token, Err(Reject::LeadershipLost { position, leader }));
        }
    }
}
