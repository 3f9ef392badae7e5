//! Identifies the envelopes that expect a response, and matches responses to them.

use skiff_core::{Message, Term};

use crate::envelope::{Body, Envelope};

/// A Raft request whose call stays open until its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rpc {
    PreVote { campaign: Term },
    Vote { term: Term },
    Append { term: Term, seq: u64 },
    ReadIndex { batch: u64 },
}

impl Rpc {
    /// Returns the request in `envelope`, or `None` if it expects no response.
    pub(super) const fn of(envelope: &Envelope) -> Option<Self> {
        let Body::Raft { term, message } = &envelope.body else { return None };
        match message {
            Message::PreVote { campaign, .. } => Some(Self::PreVote { campaign: *campaign }),
            Message::Vote { .. } => Some(Self::Vote { term: *term }),
            Message::Append(append) => Some(Self::Append { term: *term, seq: append.seq }),
            Message::ReadIndex { batch } => Some(Self::ReadIndex { batch: *batch }),
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply(_)
            | Message::TimeoutNow
            | Message::Removed { .. }
            | Message::ReadIndexReply { .. } => None,
        }
    }

    /// Returns `true` if `envelope` answers this request. A vote or append reply also answers
    /// requests of its kind from earlier terms.
    pub(super) fn is_answered_by(self, envelope: &Envelope) -> bool {
        let Body::Raft { term, message } = &envelope.body else { return false };
        match (self, message) {
            (Self::PreVote { campaign }, Message::PreVoteReply { campaign: of, .. }) => {
                campaign <= *of
            }
            (Self::Vote { term: of }, Message::VoteReply { .. }) => of <= *term,
            (Self::Append { term: of, seq }, Message::AppendReply(reply)) => {
                of < *term || (of == *term && seq <= reply.seq)
            }
            (Self::ReadIndex { batch }, Message::ReadIndexReply { batch: of, .. }) => batch == *of,
            _ => false,
        }
    }
}
