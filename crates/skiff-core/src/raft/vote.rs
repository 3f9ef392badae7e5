//! How a node judges the terms and votes of others (dissertation 3.4, 3.6.1, 4.2.3, 9.6).

use crate::{
    message::{AppendOutcome, AppendReply, Message},
    mutants::{Mutant, planted},
    raft::Raft,
    role::{Role, Transition},
    types::{Index, NodeId, Position, Round, Term},
};

/// No honest node is so many elections ahead: whoever claims to be would use up all terms there are,
/// and leave none to campaign in.
const TERM_LEAP_MAX: u64 = 1 << 32;

impl Raft {
    /// Compares terms: a higher one is obeyed, a lower one is told so. Pre-votes change nothing,
    /// and a vote that is refused because a leader is heard does not raise the term. Whether the message
    /// is of the current term now, and for the role to take.
    pub(crate) fn check_term(&mut self, from: NodeId, term: Term, message: &Message) -> bool {
        let current = self.local.hard.term;
        if term.0.saturating_sub(current.0) > TERM_LEAP_MAX {
            return false;
        }
        match message {
            Message::PreVote { campaign, last } => self.handle_pre_vote(from, *campaign, *last),
            // The answer of one whose term is lower is as good: the term asked for is in it.
            Message::Removed { index } => self.handle_removed(*index),
            Message::PreVoteReply { .. }
                if term <= current || planted(Mutant::PreVoteTermIgnored) =>
            {
                return true;
            }
            _ if term < current => self.reject_stale_term(from, message),
            Message::Vote { transfer, .. }
                if (self.notify_if_removed(from) || (term > current && !transfer))
                    && self.refuses_votes() =>
            {
                if planted(Mutant::RefusalRaisesTerm) {
                    self.transition(Transition::Follow { term, leader: None });
                }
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

    /// Whether votes are refused because a leader is heard.
    fn refuses_votes(&self) -> bool {
        self.local.config.options.refuse_while_led && self.role.has_recent_leader(&self.local)
    }

    /// Would this node vote for `from` in `campaign`?
    fn handle_pre_vote(&mut self, from: NodeId, campaign: Term, last: Position) {
        let granted = campaign > self.local.hard.term
            && last.is_as_up_to_date_as(self.local.log.last)
            && !self.refuses_votes();
        if granted && let Some(at) = self.local.election_deadline {
            // Two that ask at once would split the votes.
            let later = self.local.now.after(self.local.config.heartbeat_interval);
            self.local.election_deadline =
                (!planted(Mutant::PreVoteGrantStopsTimer)).then_some(at.max(later));
        }
        if granted && planted(Mutant::PreVoteRaisesTerm) {
            self.transition(Transition::Follow { term: campaign, leader: None });
        }
        self.local.send(from, Message::PreVoteReply { campaign, granted });
        self.notify_if_removed(from);
    }

    /// Somebody asks for this node's vote in the current term. Receivers do not look at their own
    /// membership: whether a vote counts is decided by who asked for it.
    pub(crate) fn handle_vote_request(&mut self, from: NodeId, last: Position) {
        let vote = self.local.hard.vote;
        let has_leader = self.role.leader(self.local.id()).is_some();
        let free =
            vote == Some(from) || (vote.is_none() && !has_leader) || planted(Mutant::VotesTwice);
        let may_vote = matches!(self.role, Role::Follower(_) | Role::PreCandidate(_));
        let up_to_date =
            last.is_as_up_to_date_as(self.local.log.last) || planted(Mutant::VotesForShorterLog);
        let granted = free && may_vote && up_to_date;
        if granted {
            if matches!(self.role, Role::PreCandidate(_)) {
                self.step_down();
            }
            self.local.hard.vote = Some(from);
            // The timer starts when the vote leaves, not before: the disk may take its time.
            if !planted(Mutant::TimerRunsDuringSync) {
                self.local.election_deadline = None;
            }
        }
        self.local.send(from, Message::VoteReply { granted });
    }

    /// Tells the sender of an old term that there is a newer one, where it waits for an answer. It may
    /// lead the newer one by now: what it numbered in the old one must not pass for something of this.
    fn reject_stale_term(&mut self, from: NodeId, message: &Message) {
        let reply = match message {
            Message::Append(_) if planted(Mutant::StaleAppendUnanswered) => return,
            Message::Append(append) => Message::AppendReply(AppendReply {
                seq: if planted(Mutant::OldAnswerNumbered) { append.seq } else { 0 },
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
