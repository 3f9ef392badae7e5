//! Incoming calls that await their replies.
//!
//! The 2014 protocol needs one reply for each call. The core instead replies when its state is
//! durable, and may cover several Appends with one reply. This module matches the core's replies
//! with the calls that they answer.

use skiff_core::{AppendOutcome, AppendReply, Index, Instant, NodeId, Term};

use crate::{
    message::Answer,
    output::{Output, Unanswered},
};

/// The maximum number of pending calls. Beyond it, the oldest call fails.
const ASKED_MAX: usize = 1024;

/// The pending calls, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Asked(Vec<One>);

/// A pending call, which fails if it has no reply by `until`.
#[derive(Clone, Debug)]
pub(crate) struct One {
    pub(crate) call: u64,
    pub(crate) from: NodeId,
    pub(crate) term: Term,
    pub(crate) about: About,
    pub(crate) until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum About {
    Vote,
    /// Answered once the log is durable up to `end`.
    Append {
        seq: u64,
        end: Index,
    },
}

impl Asked {
    /// Records a call. If too many are pending, returns the error reply for the oldest.
    pub(crate) fn put(&mut self, one: One) -> Option<Output> {
        self.0.push(one);
        (self.0.len() > ASKED_MAX).then(|| refuse(self.0.remove(0).call, Unanswered::Late))
    }

    /// Replies to a candidate's vote requests of this term with the core's decision.
    pub(crate) fn judged(&mut self, from: NodeId, term: Term, granted: bool) -> Vec<Output> {
        self.answer(term, |one| {
            let is_it = one.from == from && one.term == term && one.about == About::Vote;
            is_it.then_some(granted)
        })
    }

    /// Replies to the leader's calls that the core's Append reply decides.
    pub(crate) fn compared(&mut self, to: NodeId, term: Term, reply: &AppendReply) -> Vec<Output> {
        self.answer(term, |one| {
            let About::Append { seq, end } = one.about else { return None };
            if one.from != to || one.term != term {
                return None;
            }
            // A match confirms every call that ends at or before it. A mismatch rejects only the
            // call with its sequence number.
            match reply.outcome {
                AppendOutcome::Matched(matched) => (end <= matched).then_some(true),
                AppendOutcome::Mismatch { .. } => (seq == reply.seq).then_some(false),
            }
        })
    }

    /// Rejects the calls of earlier terms. The replies carry `term`, so it must be durable.
    pub(crate) fn outdated(&mut self, term: Term) -> Vec<Output> {
        self.answer(term, |one| (one.term < term).then_some(false))
    }

    /// Fails all pending calls after a failed save, on which their replies may depend.
    pub(crate) fn not_saved(&mut self) -> Vec<Output> {
        self.0.drain(..).map(|one| refuse(one.call, Unanswered::NotSaved)).collect()
    }

    /// Fails the calls whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Output> {
        let late = self.0.extract_if(.., |one| one.until <= now);
        late.map(|one| refuse(one.call, Unanswered::Late)).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|one| one.until).min()
    }

    /// Removes the calls that `answer` decides, and returns their replies.
    fn answer(&mut self, term: Term, answer: impl Fn(&One) -> Option<bool>) -> Vec<Output> {
        let answered = self.0.extract_if(.., |one| answer(one).is_some());
        let reply = |one: One| {
            let agrees = answer(&one).unwrap_or_default();
            let answer = Ok(Answer { term: Some(term.0), agrees });
            Output::Reply { call: one.call, answer }
        };
        answered.map(reply).collect()
    }
}

pub(crate) const fn refuse(call: u64, why: Unanswered) -> Output {
    Output::Reply { call, answer: Err(why) }
}
