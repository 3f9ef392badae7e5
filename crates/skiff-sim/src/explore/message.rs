//! A message in flight.

use std::fmt;

use skiff_replica::{
    Term,
    core::{AppendOutcome, Message},
};

use super::{
    fingerprint,
    node::{Node, name},
};

/// A message. Only `from` and `to` identify nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) from: Node,
    pub(super) to: Node,
    pub(super) term: Term,
    pub(super) message: Message,
    /// The fingerprint of `term` and `message`.
    pub(super) fingerprint: u64,
}

impl Envelope {
    pub(super) fn new(from: Node, to: Node, term: Term, message: Message) -> Self {
        let fingerprint = fingerprint::of(&(term, &message));
        Self { from, to, term, message, fingerprint }
    }

    /// Returns the recipient and the sender.
    pub(super) const fn link(&self) -> (Node, Node) {
        (self.to, self.from)
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} in term {}: ", name(self.from), self.term)?;
        describe(&self.message, f)
    }
}

fn describe(message: &Message, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match message {
        Message::PreVote { campaign, last } => {
            write!(f, "PreVote for term {campaign}, last entry {last}")
        }
        Message::PreVoteReply { campaign, granted: true } => {
            write!(f, "pre-vote granted for term {campaign}")
        }
        Message::PreVoteReply { campaign, granted: false } => {
            write!(f, "pre-vote rejected for term {campaign}")
        }
        Message::Vote { last, .. } => write!(f, "Vote, last entry {last}"),
        Message::VoteReply { granted: true } => f.write_str("vote granted"),
        Message::VoteReply { granted: false } => f.write_str("vote rejected"),
        Message::Append(append) => {
            write!(f, "Append ")?;
            for entry in &append.entries {
                write!(f, "{} ", entry.position())?;
            }
            let prev = append.prev;
            let commit = append.commit;
            write!(f, "after {prev}, commit {commit} (seq {}, ", append.seq)?;
            write!(f, "round {})", append.round)
        }
        Message::AppendReply(reply) => {
            match reply.outcome {
                AppendOutcome::Matched(index) => write!(f, "AppendReply matched {index}, ")?,
                AppendOutcome::Mismatch { prev, hint } => {
                    write!(f, "AppendReply mismatch at {prev}, hint {hint}, ")?;
                }
            }
            let seq = reply.seq;
            let round = reply.round;
            write!(f, "last {} (seq {seq}, round {round})", reply.last)
        }
        other => write!(f, "{other:?}"),
    }
}
