//! Outgoing calls to one peer: a limited number in flight, and a queue of messages behind them.
//!
//! A reply of the 2014 protocol has only a term and a flag. The core needs to know which Append was
//! answered and how far the logs match, so each call is recorded and the core's reply is built from
//! that record. For example, `success` for a call with entries 5 to 8 becomes `Matched(8)`.

use std::collections::{BTreeMap, VecDeque};

use skiff_core::{
    Append, AppendOutcome, AppendReply, Index, Instant, Message, NodeId, Payload, Position, Round,
    StateName, Term,
};

use crate::message::{Answer, AppendEntries, Entry, Question, RequestVote};

/// The limit to which the timeout of a call backs off, in nanoseconds.
const CALL_TIMEOUT_MAX: u64 = 2_000_000_000;
/// The maximum number of timed-out calls that are kept, because their replies may still arrive.
const TIMED_OUT_MAX: usize = 16;

/// The outgoing calls to one peer.
#[derive(Clone, Debug)]
pub(crate) struct OutgoingCalls {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// The calls without a reply, by call ID.
    calls: BTreeMap<u64, SentCall>,
    /// The messages that wait for the number of calls in flight to fall below the limit.
    queue: VecDeque<Queued>,
    retry: Option<Retry>,
    /// The timeout of the next call. It doubles after a timeout, and halves after a fast reply.
    timeout: u64,
    /// The lower limit of `timeout`.
    min_timeout: u64,
    /// The number of consecutive Appends that the peer has rejected.
    rejections: u32,
}

/// A message of the core that has not been sent as a call yet.
#[derive(Clone, Debug)]
struct Queued {
    /// The term in which the core emitted the message.
    term: Term,
    /// A vote request or an Append.
    message: Message,
}

/// A vote request that has failed, and is queued again later.
#[derive(Clone, Debug)]
struct Retry {
    request: Queued,
    at: Instant,
}

/// A call without a reply.
#[derive(Clone, Copy, Debug)]
struct SentCall {
    term: Term,
    kind: CallKind,
    sent_at: Instant,
    deadline: Instant,
    /// Whether the call has timed out. A timed-out call does not count as in flight.
    timed_out: bool,
}

/// The parts of a request that are needed to interpret its reply, or to repeat it.
#[derive(Clone, Copy, Debug)]
enum CallKind {
    Vote { last: Position },
    Append { seq: u64, round: Round, prev: Position, end: Index },
}

impl OutgoingCalls {
    pub(crate) fn new(id: NodeId, name: String, timeout: u64) -> Self {
        let calls = BTreeMap::new();
        let queue = VecDeque::new();
        let min_timeout = timeout.min(CALL_TIMEOUT_MAX);
        Self { id, name, calls, queue, retry: None, timeout, min_timeout, rejections: 0 }
    }

    /// Queues a message. Heartbeats are merged or replaced, so that they do not accumulate behind a
    /// slow call.
    pub(crate) fn enqueue(&mut self, term: Term, message: Message) {
        if let (Some(Queued { message: Message::Append(last), .. }), Message::Append(next)) =
            (self.queue.back_mut(), &message)
            && next.entries.is_empty()
            && (!last.entries.is_empty() || last.prev.index > next.prev.index)
        {
            // The queued Append serves as the heartbeat, once it has the new round and commit
            // index.
            last.round = next.round;
            last.commit = next.commit;
            return;
        }
        let is_heartbeat = |message: &Message| match message {
            Message::Append(append) => append.entries.is_empty(),
            _ => false,
        };
        if self.queue.back().is_some_and(|last| is_heartbeat(&last.message)) {
            self.queue.pop_back();
        }
        self.queue.push_back(Queued { term, message });
    }

    /// Drops the queued messages of another term, or of a role that the node no longer has.
    pub(crate) fn drop_stale(&mut self, term: Term, state: StateName) {
        self.queue.retain(|Queued { term: queued_term, message }| {
            let role = match message {
                Message::Vote { .. } => StateName::Candidate,
                _ => StateName::Leader,
            };
            *queued_term == term && role == state
        });
    }

    /// Turns the next queued message into the call with ID `call`, unless `in_flight_max` calls
    /// are in flight. `own_name` is this node's name.
    pub(crate) fn next_call(
        &mut self,
        call: u64,
        now: Instant,
        in_flight_max: usize,
        own_name: &str,
    ) -> Option<Question> {
        let in_flight = self.calls.values().filter(|sent| !sent.timed_out).count();
        if in_flight >= in_flight_max {
            return None;
        }
        let Queued { term, message } = self.queue.pop_front()?;
        let (kind, question) = match message {
            Message::Vote { last, .. } => {
                (CallKind::Vote { last }, request_vote(term, last, own_name))
            }
            Message::Append(append) => {
                let Append { seq, round, prev, entries, .. } = &append;
                let end = entries.last().map_or(prev.index, |entry| entry.index);
                let kind = CallKind::Append { seq: *seq, round: *round, prev: *prev, end };
                (kind, append_entries(term, append, own_name))
            }
            _ => return None,
        };
        let sent = SentCall {
            term,
            kind,
            sent_at: now,
            deadline: now.after(self.timeout),
            timed_out: false,
        };
        self.calls.insert(call, sent);
        Some(question)
    }

    /// Translates the reply to a call into a message for the core, with its term. Returns `None`
    /// for a duplicate reply, or if the call is no longer recorded.
    pub(crate) fn on_reply(
        &mut self,
        call: u64,
        answer: Answer,
        now: Instant,
    ) -> Option<(Term, Message)> {
        let SentCall { term, kind, sent_at, .. } = self.calls.remove(&call)?;
        if now.since(sent_at) < self.timeout / 4 {
            self.timeout = (self.timeout / 2).max(self.min_timeout);
        }
        // A peer that grants a vote or accepts an Append has accepted the call's term, even if the
        // reply carries an older term or no term. The core would drop a reply with an older term.
        let term = Term(answer.term.unwrap_or_default()).max(term);
        let message = match kind {
            CallKind::Vote { .. } => Message::VoteReply { granted: answer.agrees },
            CallKind::Append { seq, round, prev, end } => {
                let (last, outcome) = if answer.agrees {
                    self.rejections = 0;
                    (end, AppendOutcome::Matched(end))
                } else {
                    // A rejection has no hint of where the logs match, so the leader steps back
                    // twice as far after each consecutive rejection.
                    let distance = 1_u64.checked_shl(self.rejections).unwrap_or(u64::MAX);
                    self.rejections = self.rejections.saturating_add(1);
                    let index = Index(prev.index.0.saturating_sub(distance));
                    let hint = Position { term: prev.term, index };
                    (index, AppendOutcome::Mismatch { prev: prev.index, hint })
                };
                Message::AppendReply(AppendReply { seq, round, last, outcome })
            }
        };
        Some((term, message))
    }

    /// Removes a call that has failed. Returns whether the call was still in flight.
    ///
    /// A vote request is repeated at `retry_at`. Otherwise empty peers that start a moment later
    /// could elect one of themselves before they hear of this node's log.
    pub(crate) fn on_failure(&mut self, call: u64, retry_at: Instant) -> bool {
        let Some(sent) = self.calls.remove(&call).filter(|sent| !sent.timed_out) else {
            return false;
        };
        // Calls may fail in any order.
        let is_outdated = self.retry.as_ref().is_some_and(|retry| retry.request.term > sent.term);
        if let Some(request) = sent.vote_request().filter(|_| !is_outdated) {
            self.retry = Some(Retry { request, at: retry_at });
        }
        true
    }

    /// Times out the overdue calls, and queues their vote requests again. Returns whether any call
    /// timed out, in which case the connection must be replaced.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        if let Some(retry) = self.retry.take_if(|retry| retry.at <= now) {
            self.queue.push_back(retry.request);
        }
        let mut expired = false;
        for sent in self.calls.values_mut().filter(|sent| !sent.timed_out && sent.deadline <= now) {
            sent.timed_out = true;
            expired = true;
            self.queue.extend(sent.vote_request());
        }
        if expired {
            // The connection will be closed, so its other calls cannot expect a reply either.
            self.calls.values_mut().for_each(|sent| sent.timed_out = true);
            self.timeout = self.timeout.saturating_mul(2).min(CALL_TIMEOUT_MAX);
            while self.calls.len() > TIMED_OUT_MAX {
                self.calls.pop_first();
            }
        }
        expired
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let timeouts = self.calls.values().filter(|sent| !sent.timed_out).map(|sent| sent.deadline);
        timeouts.chain(self.retry.as_ref().map(|retry| retry.at)).min()
    }
}

impl SentCall {
    /// The message that repeats this call, if it requests a vote.
    fn vote_request(&self) -> Option<Queued> {
        let CallKind::Vote { last } = self.kind else { return None };
        Some(Queued { term: self.term, message: Message::Vote { last, transfer: false } })
    }
}

fn request_vote(term: Term, last: Position, own_name: &str) -> Question {
    Question::RequestVote(RequestVote {
        term: Some(term.0),
        candidate_id: Some(own_name.to_owned()),
        last_log_index: Some(last.index.0),
        last_log_term: term_of(last),
        lone_terms: Vec::new(),
    })
}

fn append_entries(term: Term, append: Append, own_name: &str) -> Question {
    Question::AppendEntries(AppendEntries {
        term: Some(term.0),
        leader_id: Some(own_name.to_owned()),
        prev_log_index: Some(append.prev.index.0),
        prev_log_term: term_of(append.prev),
        entries: append.entries.into_iter().map(wire_entry).collect(),
        leader_commit: Some(append.commit.0),
        lone_terms: Vec::new(),
    })
}

/// The term to send for a position. The position before the first entry has no term.
fn term_of(position: Position) -> Option<u64> {
    (position.index > Index::ZERO).then_some(position.term.0)
}

/// Converts a core entry to an entry of the 2014 protocol.
pub(crate) fn wire_entry(entry: skiff_core::Entry) -> Entry {
    let command = match entry.payload {
        Payload::Command(command) => command,
        // The log holds only commands: no-ops and membership entries are disabled.
        _ => bytes::Bytes::new(),
    };
    Entry { term: entry.term.0, command, lone_leader: None }
}
