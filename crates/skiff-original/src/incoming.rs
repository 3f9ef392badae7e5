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

/// The maximum number of pending calls. One more call makes the oldest call fail.
const PENDING_MAX: usize = 1024;

/// The pending calls, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct IncomingCalls(Vec<PendingCall>);

/// A pending call, which fails if it has no reply by `deadline`.
#[derive(Clone, Debug)]
pub(crate) struct PendingCall {
    pub(crate) call: u64,
    pub(crate) from: NodeId,
    pub(crate) term: Term,
    pub(crate) kind: CallKind,
    pub(crate) deadline: Instant,
}

/// The type of a call, with the values needed to match the core's reply to that call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Vote,
    /// An Append, which succeeds once the log is durable up to `end`.
    Append {
        seq: u64,
        end: Index,
    },
}

impl IncomingCalls {
    /// Records a call. If too many are pending, returns the error reply for the oldest.
    pub(crate) fn insert(&mut self, pending: PendingCall) -> Option<Output> {
        self.0.push(pending);
        (self.0.len() > PENDING_MAX).then(|| error_reply(self.0.remove(0).call, Unanswered::Late))
    }

    /// Replies to a candidate's vote requests of this term with the core's decision.
    pub(crate) fn on_vote_reply(&mut self, from: NodeId, term: Term, granted: bool) -> Vec<Output> {
        self.resolve(term, |pending| {
            let is_match =
                pending.from == from && pending.term == term && pending.kind == CallKind::Vote;
            is_match.then_some(granted)
        })
    }

    /// Replies to the leader's calls that the core's Append reply decides.
    pub(crate) fn on_append_reply(
        &mut self,
        to: NodeId,
        term: Term,
        reply: &AppendReply,
    ) -> Vec<Output> {
        self.resolve(term, |pending| {
            let CallKind::Append { seq, end } = pending.kind else { return None };
            if pending.from != to || pending.term != term {
                return None;
            }
            // A match confirms every call that ends at or before the matched index. A mismatch
            // rejects only the call with the same sequence number.
            match reply.outcome {
                AppendOutcome::Matched(matched) => (end <= matched).then_some(true),
                AppendOutcome::Mismatch { .. } => (seq == reply.seq).then_some(false),
            }
        })
    }

    /// Rejects the calls of earlier terms. The replies carry `term`, which must be durable.
    pub(crate) fn reject_stale(&mut self, term: Term) -> Vec<Output> {
        self.resolve(term, |pending| (pending.term < term).then_some(false))
    }

    /// Fails all pending calls after a failed save, because their replies may depend on that save.
    pub(crate) fn on_save_failure(&mut self) -> Vec<Output> {
        self.0.drain(..).map(|pending| error_reply(pending.call, Unanswered::NotSaved)).collect()
    }

    /// Fails the calls whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Output> {
        let expired = self.0.extract_if(.., |pending| pending.deadline <= now);
        expired.map(|pending| error_reply(pending.call, Unanswered::Late)).collect()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|pending| pending.deadline).min()
    }

    /// Removes the calls for which `decide` returns `Some`, and returns their replies. The `bool`
    /// becomes the reply's `voteGranted` or `success`.
    fn resolve(
        &mut self,
        term: Term,
        decide: impl Fn(&PendingCall) -> Option<bool>,
    ) -> Vec<Output> {
        let decided = self.0.extract_if(.., |pending| decide(pending).is_some());
        let reply = |pending: PendingCall| {
            let agrees = decide(&pending).unwrap_or_default();
            let answer = Ok(Answer { term: Some(term.0), agrees });
            Output::Reply { call: pending.call, answer }
        };
        decided.map(reply).collect()
    }
}

pub(crate) const fn error_reply(call: u64, reason: Unanswered) -> Output {
    Output::Reply { call, answer: Err(reason) }
}
