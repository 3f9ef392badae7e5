//! A node's inputs, settings and saved state.

use bytes::Bytes;
use skiff_core::{Entry as CoreEntry, Index, LogTime, Payload, Term};

use crate::{
    lone::{LoneTerm, LoneTerms},
    message::{Answer, Entry, Question},
};

/// A node's configuration. All durations are in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The node's ID.
    pub id: String,
    /// The interval between a leader's heartbeats.
    pub heartbeat_interval: u64,
    /// The minimum election timeout.
    pub min_election_timeout: u64,
    /// The maximum election timeout. If it is below the minimum, the two are swapped.
    pub max_election_timeout: u64,
    /// The maximum number of outstanding calls per connection. Transports without request IDs need
    /// 1, as in the 2014 library.
    pub calls_at_once: usize,
    /// Whether peers can be added. Only then does the node record its [lone terms](LoneTerm).
    pub may_have_peers: bool,
    /// The seed for randomised timeouts. Use a different value at each start.
    pub seed: u64,
}

/// The persistent state from which a node starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// `currentTerm`.
    pub term: u64,
    /// `votedFor`.
    pub voted_for: Option<String>,
    /// The whole log.
    pub log: Log,
    /// `lastAppliedCommitIndex`.
    pub applied: u64,
}

/// A saved log. Build it incrementally with [`Extend`] to load a long log without blocking.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    pub(crate) entries: Vec<CoreEntry>,
    /// The first index of each term.
    pub(crate) terms: Vec<(Index, Term)>,
    pub(crate) lone_terms: LoneTerms,
}

impl Extend<Entry> for Log {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        for mut entry in entries {
            let index = self.entries.last().map_or(Index(1), |last| last.index.next());
            if let Some(leader) = entry.lone_leader.take() {
                self.lone_terms.record(LoneTerm { term: entry.term, index: index.0, leader });
            }
            let entry = core_entry(index, entry, Term(0));
            if self.terms.last().is_none_or(|(_, term)| *term != entry.term) {
                self.terms.push((index, entry.term));
            }
            self.entries.push(entry);
        }
    }
}

impl FromIterator<Entry> for Log {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut log = Self::default();
        log.extend(entries);
        log
    }
}

/// Converts an entry to the core's type. An entry without a term gets `term`.
pub(crate) fn core_entry(index: Index, entry: Entry, term: Term) -> CoreEntry {
    let term = if entry.term == 0 { term } else { Term(entry.term) };
    CoreEntry { term, index, time: LogTime::ZERO, payload: Payload::Command(entry.command) }
}

/// An input to [`Node::step`](crate::Node::step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A peer was added. Peers are numbered from 0 in the order of joining.
    Joined {
        /// The peer's name, used as its ID for calls that do not carry one.
        name: String,
    },
    /// Proposes a command. The result is [`Apply`](crate::Output::Apply) or
    /// [`Refused`](crate::Output::Refused). If leadership is lost meanwhile, the result comes once a
    /// later leader has committed the entry or ruled it out.
    Command {
        /// The request ID, chosen by the driver.
        token: u64,
        /// The command as JSON text.
        command: Bytes,
    },
    /// The caller stopped waiting for a command. An appended entry stays in the log.
    Cancelled {
        /// The request ID.
        token: u64,
    },
    /// A call arrived from a peer. It always gets a [`Reply`](crate::Output::Reply).
    Called {
        /// The peer's number.
        peer: usize,
        /// The call ID, chosen by the driver.
        call: u64,
        /// The call's type and arguments.
        question: Question,
    },
    /// A [`Call`](crate::Output::Call) got a reply or failed. Late replies are accepted.
    Answered {
        /// The peer's number.
        peer: usize,
        /// The call ID.
        call: u64,
        /// The reply, or `None` if the call failed.
        answer: Option<Answer>,
    },
    /// A save completed.
    Saved {
        /// The ID of the [`Save`](crate::Save).
        save: u64,
        /// `true` if the change is durable, `false` if the save failed.
        done: bool,
    },
    /// The state machine has applied all entries up to `index`.
    Applied {
        /// The index of the last entry applied.
        index: u64,
    },
    /// The time returned by [`Node::deadline`](crate::Node::deadline) has passed. An early timeout
    /// is harmless.
    Timeout,
}
