//! The connection to a peer, as this node calls it: so many calls at once, and what waits for its turn.

use std::collections::{BTreeMap, VecDeque};

use skiff_core::{
    Append, AppendOutcome, AppendReply, Index, Instant, Message, NodeId, Payload, Position, Round,
    StateName, Term,
};

use crate::message::{Answer, AppendEntries, Entry, Question, RequestVote};

/// Nobody waits longer for an answer.
const PATIENCE_MAX: u64 = 2_000_000_000;
/// So many calls are remembered that were given up: their answers may yet come.
const GIVEN_UP_MAX: usize = 16;

/// One peer.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// Calls without an answer, by number.
    calls: BTreeMap<u64, Sent>,
    /// What is to be said once there is a call free for it, with the term it was meant in.
    waiting: VecDeque<(Term, Message)>,
    /// How long an answer may take now: longer after each that took too long.
    patience: u64,
    shortest_patience: u64,
    /// So many Appends were refused in a row.
    refusals: u32,
}

/// A call without an answer.
#[derive(Clone, Copy, Debug)]
struct Sent {
    term: Term,
    about: About,
    at: Instant,
    until: Instant,
    given_up: bool,
}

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

    /// Something is to be said.
    pub(crate) fn say(&mut self, term: Term, message: Message) {
        if let (Some((_, Message::Append(last))), Message::Append(next)) =
            (self.waiting.back_mut(), &message)
            && next.entries.is_empty()
            && (!last.entries.is_empty() || last.prev.index > next.prev.index)
        {
            // A sign of life adds nothing to what waits but this.
            last.round = next.round;
            last.commit = next.commit;
            return;
        }
        let is_empty = |one: &Message| matches!(one, Message::Append(a) if a.entries.is_empty());
        if self.waiting.back().is_some_and(|(_, last)| is_empty(last)) {
            self.waiting.pop_back();
        }
        self.waiting.push_back((term, message));
    }

    /// Forgets what is of no use any more: other terms, and an office that is lost.
    pub(crate) fn forget(&mut self, term: Term, state: StateName) {
        self.waiting.retain(|(of, message)| {
            let office = match message {
                Message::Vote { .. } => StateName::Candidate,
                _ => StateName::Leader,
            };
            *of == term && office == state
        });
    }

    /// The next call that may leave.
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
        let (term, message) = self.waiting.pop_front()?;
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

    /// What the answer to a call means to the core, with the term that it is of. `None` if it comes a
    /// second time.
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
        // Whoever agrees does so in the term it was asked for, even if it names its old one.
        let term = Term(answer.term.unwrap_or_default()).max(term);
        let message = match about {
            About::Vote { .. } => Message::VoteReply { granted: answer.agrees },
            About::Append { seq, round, prev, end } => {
                let (last, outcome) = if answer.agrees {
                    self.refusals = 0;
                    (end, AppendOutcome::Matched(end))
                } else {
                    // It does not say where its log may fit: steps back double until it does.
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

    /// The call failed. Whether it was one.
    pub(crate) fn failed(&mut self, call: u64) -> bool {
        self.calls.remove(&call).is_some_and(|sent| !sent.given_up)
    }

    /// Gives up what has had no answer for too long. Whether there was any. A vote is asked for again.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        let mut expired = false;
        for sent in self.calls.values_mut().filter(|sent| !sent.given_up && sent.until <= now) {
            sent.given_up = true;
            expired = true;
            if let About::Vote { last } = sent.about {
                self.waiting.push_back((sent.term, Message::Vote { last, transfer: false }));
            }
        }
        if expired {
            // The connection is closed: whatever else was asked on it has no answer either.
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

/// Before the first entry there is no term to name.
fn term_of(position: Position) -> Option<u64> {
    (position.index > Index::ZERO).then_some(position.term.0)
}

/// An entry as the original has it.
pub(crate) fn entry(entry: skiff_core::Entry) -> Entry {
    let command = match entry.payload {
        Payload::Command(command) => command,
        // Nothing else is ever in such a log.
        _ => bytes::Bytes::new(),
    };
    Entry { term: entry.term.0, command }
}
