//! Term checks, pre-votes and the granting of votes (dissertation 3.3, 3.4, 3.6.1, 4.2.3, 9.6).

use crate::{
    message::{AppendOutcome, AppendReply, Message},
    raft::Raft,
    role::{Role, Transition},
    types::{Index, NodeId, Position, Round, Term},
};

/// Messages further ahead than this are ignored, or one forged message could exhaust the terms.
const TERM_LEAP_MAX: u64 = 1 << 32;
/// A leap counts from this term at least. A restored cluster may continue at any term below it, and
/// its new members may start at the term before that jump.
const TERM_LEAP_BASE: u64 = 3 << 51;

impl Raft {
    /// Makes the first election due within `delay` nanoseconds of the end of any lease promise. A
    /// node that has just started knows no leader, and its pre-vote cannot disturb one.
    pub fn limit_first_election(&mut self, delay: u64) {
        let local = &mut self.local;
        let released = local.now.after(local.promise_left());
        let soon = released.after(local.rng.between(delay / 2, delay));
        local.election_deadline = local.election_deadline.map(|at| at.min(soon));
    }

    /// Adopts a higher term and rejects a lower one (3.3). Neither a pre-vote nor a vote request
    /// rejected because of an active leader raises the term. Returns whether the caller should go
    /// on to process the message.
    pub(crate) fn check_term(&mut self, from: NodeId, term: Term, message: &Message) -> bool {
        let current = self.local.hard.term;
        // A cluster with a fixed membership is never restored.
        let base = if self.local.config.options.fixed_membership { 0 } else { TERM_LEAP_BASE };
        if term.0.saturating_sub(current.0.max(base)) > TERM_LEAP_MAX {
            return false;
        }
        match message {
            Message::PreVote { campaign, last } => self.handle_pre_vote(from, *campaign, *last),
            Message::Removed { index } => self.handle_removed(*index),
            // A reply from a lower term is valid, because it names the term of the election.
            Message::PreVoteReply { .. } if term <= current => return true,
            _ if term < current => self.reject_stale_term(from, message),
            Message::Vote { transfer, .. }
                if (self.notify_if_removed(from) || (term > current && !transfer))
                    && self.refuses_votes() =>
            {
                self.local.send(from, Message::VoteReply { granted: false });
            }
            _ => {
                if term > current {
                    let leader = matches!(message, Message::Append(_)).then_some(from);
                    self.transition(Transition::Follow { term, leader });
                }
                return true;
            }
        }
        false
    }

    /// Whether vote requests are rejected because a leader is active (4.2.3) or may hold a lease.
    fn refuses_votes(&self) -> bool {
        let is_led =
            self.local.config.options.refuse_while_led && self.role.has_recent_leader(&self.local);
        is_led || self.local.promise_left() > 0
    }

    /// Replies whether this node would vote for `from` in term `campaign`.
    fn handle_pre_vote(&mut self, from: NodeId, campaign: Term, last: Position) {
        let granted = campaign > self.local.hard.term
            && last.is_as_up_to_date_as(self.local.log.last)
            && !self.refuses_votes();
        if granted && let Some(at) = self.local.election_deadline {
            // Delay this node's own election, to avoid a split vote.
            let later = self.local.now.after(self.local.config.heartbeat_interval);
            self.local.election_deadline = Some(at.max(later));
        }
        self.local.send(from, Message::PreVoteReply { campaign, granted });
        self.notify_if_removed(from);
    }

    /// Handles RequestVote in the current term. The receiver's membership may be out of date, so it
    /// is not consulted: the candidate decides whether the vote counts (4.1).
    pub(crate) fn handle_vote_request(&mut self, from: NodeId, last: Position, transfer: bool) {
        // A node votes for at most one candidate per term (3.4). Any two majorities overlap, so at
        // most one candidate wins the term (Election Safety).
        let vote = self.local.hard.vote;
        let has_leader = self.role.leader(self.local.id()).is_some();
        let free = vote == Some(from) || (vote.is_none() && !has_leader);
        // Another message may have raised the term since the promise was made.
        let is_released = transfer || self.local.promise_left() == 0;
        let may_vote =
            is_released && matches!(self.role, Role::Follower(_) | Role::PreCandidate(_));
        // The candidate's log must be at least as up to date as the voter's (3.6.1). Every majority
        // includes a holder of each committed entry, so the winner has them all.
        let up_to_date = last.is_as_up_to_date_as(self.local.log.last);
        let granted = free && may_vote && up_to_date;
        if granted {
            if matches!(self.role, Role::PreCandidate(_)) {
                self.step_down();
            }
            self.local.hard.vote = Some(from);
            // The timer restarts when the reply is sent, which a slow disk may delay.
            self.local.election_deadline = None;
        }
        self.local.send(from, Message::VoteReply { granted });
    }

    /// Replies to a request from an older term, so that the sender learns the current one. The
    /// reply has `seq` zero: the sender may lead the current term by now, with new numbering.
    fn reject_stale_term(&mut self, from: NodeId, message: &Message) {
        let reply = match message {
            Message::Append(append) => Message::AppendReply(AppendReply {
                seq: 0,
                round: Round::ZERO,
                last: Index::ZERO,
                outcome: AppendOutcome::Mismatch { prev: append.prev.index, hint: Position::ZERO },
            }),
            Message::Vote { .. } => Message::VoteReply { granted: false },
            Message::ReadIndex { batch } => Message::ReadIndexReply { batch: *batch, index: None },
            _ => return,
        };
        self.local.send(from, reply);
    }
}
