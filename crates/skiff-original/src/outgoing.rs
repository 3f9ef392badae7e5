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
const PATIENCE_MAX: u64 = 2_000_000_000;
/// The maximum number of timed-out calls that are kept, because their replies may still arrive.
const GIVEN_UP_MAX: usize = 16;

/// The outgoing calls to one peer.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// The calls without a reply, by call ID.
    calls: BTreeMap<u64, Sent>,
    /// The messages that wait until another call may be sent.
    waiting: VecDeque<Queued>,
    /// The timeout of the next call. It doubles after a timeout, and halves after a fast reply.
    patience: u64,
    /// The lower limit of that timeout.
    shortest_patience: u64,
    /// The number of consecutive Appends that the peer has rejected.
    refusals: u32,
}

/// A message of the core that has not been sent as a call yet.
#[derive(Clone, Debug)]
struct Queued {
    /// The term in which the core emitted the message.
    term: Term,
    /// A vote request or an Append.
    message: Message,
}

/// A call without a reply.
#[derive(Clone, Copy, Debug)]
struct Sent {
    term: Term,
    about: About,
    at: Instant,
    until: Instant,
    /// Whether the call has timed out. It then no longer counts as in flight.
    given_up: bool,
}

/// The parts of a request that are needed to interpret its reply, or to repeat it.
#[derive(Clone, Copy, Debug)]
enum About {
    Vote { last: Position },
    Append { seq: u64, round: Round, prev: Position, end: Index },
}

impl Line {
    pub(crate) fn new(id: NodeId, name: String, patience: u64) -> Self {
        let calls = BTreeMap::new();
        let waiting = VecDeque::new();
        let shortest_patience = patience.min(PATIENCE_MAX);
        Self { id, name, calls, waiting, patience, shortest_patience, refusals: 0 }
    }

    /// Queues a message. Heartbeats are merged or replaced, so that they do not accumulate behind a
    /// slow call.
    pub(crate) fn say(&mut self, term: Term, message: Message) {
        if let (Some(Queued { message: Message::Append(last), .. }), Message::Append(next)) =
            (self.waiting.back_mut(), &message)
            && next.entries.is_empty()
            && (!last.entries.is_empty() || last.prev.index > next.prev.index)
        {
            // The queued Append serves as the heartbeat, once it has the new round and commit
            // index.
            last.round = next.round;
            last.commit = next.commit;
            return;
        }
        let is_empty = |one: &Message| matches!(one, Message::Append(a) if a.entries.is_empty());
        if self.waiting.back().is_some_and(|last| is_empty(&last.message)) {
            self.waiting.pop_back();
        }
        self.waiting.push_back(Queued { term, message });
    }

    /// Drops the queued messages of another term, or of a role that the node no longer has.
    pub(crate) fn forget(&mut self, term: Term, state: StateName) {
        self.waiting.retain(|Queued { term: of, message }| {
            let office = match message {
                Message::Vote { .. } => StateName::Candidate,
                _ => StateName::Leader,
            };
            *of == term && office == state
        });
    }

    /// Turns the next queued message into the call with ID `number`, unless `at_once` calls are in
    /// flight. `me` is this node's name.
    pub(crate) fn next_call(
        &mut self,
        number: u64,
        now: Instant,
        at_once: usize,
        me: &str,
    ) -> Option<Question> {
        let busy = self.calls.values().filter(|sent| !sent.given_up).count();
        if busy >= at_once {
            return None;
        }
        let Queued { term, message } = self.waiting.pop_front()?;
        let (about, question) = match message {
            Message::Vote { last, .. } => (About::Vote { last }, request_vote(term, last, me)),
            Message::Append(append) => {
                let Append { seq, round, prev, entries, .. } = &append;
                let end = entries.last().map_or(prev.index, |entry| entry.index);
                let about = About::Append { seq: *seq, round: *round, prev: *prev, end };
                (about, append_entries(term, append, me))
            }
            _ => return None,
        };
        let sent = Sent { term, about, at: now, until: now.after(self.patience), given_up: false };
        self.calls.insert(number, sent);
        Some(question)
    }

    /// Translates the reply to a call into a message for the core, with its term. Returns `None`
    /// for a duplicate reply, or if the call is no longer recorded.
    pub(crate) fn answered(
        &mut self,
        call: u64,
        answer: Answer,
        now: Instant,
    ) -> Option<(Term, Message)> {
        let Sent { term, about, at, .. } = self.calls.remove(&call)?;
        if now.since(at) < self.patience / 4 {
            self.patience = (self.patience / 2).max(self.shortest_patience);
        }
        // A peer that agrees has accepted the call's term, even if its reply names an older term or
        // none. The core would drop a reply with an older term.
        let term = Term(answer.term.unwrap_or_default()).max(term);
        let message = match about {
            About::Vote { .. } => Message::VoteReply { granted: answer.agrees },
            About::Append { seq, round, prev, end } => {
                let (last, outcome) = if answer.agrees {
                    self.refusals = 0;
                    (end, AppendOutcome::Matched(end))
                } else {
                    // A rejection has no hint of where the logs match, so the leader steps back
                    // twice as far after each one.
                    let back = 1_u64.checked_shl(self.refusals).unwrap_or(u64::MAX);
                    self.refusals = self.refusals.saturating_add(1);
                    let index = Index(prev.index.0.saturating_sub(back));
                    let hint = Position { term: prev.term, index };
                    (index, AppendOutcome::Mismatch { prev: prev.index, hint })
                };
                Message::AppendReply(AppendReply { seq, round, last, outcome })
            }
        };
        Some((term, message))
    }

    /// Removes a call that has failed. Returns whether it was still in flight.
    pub(crate) fn failed(&mut self, call: u64) -> bool {
        self.calls.remove(&call).is_some_and(|sent| !sent.given_up)
    }

    /// Times out the overdue calls, and queues their vote requests again. Returns whether any call
    /// timed out, in which case the connection must be replaced.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        let mut expired = false;
        for sent in self.calls.values_mut().filter(|sent| !sent.given_up && sent.until <= now) {
            sent.given_up = true;
            expired = true;
            if let About::Vote { last } = sent.about {
                let message = Message::Vote { last, transfer: false };
                self.waiting.push_back(Queued { term: sent.term, message });
            }
        }
        if expired {
            // The connection will be closed, so its other calls cannot expect a reply either.
            self.calls.values_mut().for_each(|sent| sent.given_up = true);
            self.patience = self.patience.saturating_mul(2).min(PATIENCE_MAX);
            while self.calls.len() > GIVEN_UP_MAX {
                self.calls.pop_first();
            }
        }
        expired
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.calls.values().filter(|sent| !sent.given_up).map(|sent| sent.until).min()
    }
}

fn request_vote(term: Term, last: Position, me: &str) -> Question {
    Question::RequestVote(RequestVote {
        term: Some(term.0),
        candidate_id: Some(me.to_owned()),
        last_log_index: Some(last.index.0),
        last_log_term: term_of(last),
    })
}

fn append_entries(term: Term, append: Append, me: &str) -> Question {
    Question::AppendEntries(AppendEntries {
        term: Some(term.0),
        leader_id: Some(me.to_owned()),
        prev_log_index: Some(append.prev.index.0),
        prev_log_term: term_of(append.prev),
        entries: append.entries.into_iter().map(entry).collect(),
        leader_commit: Some(append.commit.0),
    })
}

/// The term to send for a position. The position before the first entry has none.
fn term_of(position: Position) -> Option<u64> {
    (position.index > Index::ZERO).then_some(position.term.0)
}

/// Converts an entry of the core to that of the 2014 protocol.
pub(crate) fn entry(entry: skiff_core::Entry) -> Entry {
    let command = match entry.payload {
        Payload::Command(command) => command,
        // The log holds only commands: no-ops and membership entries are disabled.
        _ => bytes::Bytes::new(),
    };
    Entry { term: entry.term.0, command }
}
