//! Raft messages. The sender's term travels in the envelope ([`Output::Send`](crate::Output::Send),
//! [`Input::Message`](crate::Input::Message)).

use alloc::vec::Vec;

use crate::{
    entry::Entry,
    types::{Index, Position, Round, Term},
};

/// A message between the cores of two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks whether the receiver would grant a vote, without changing its term (dissertation 9.6).
    PreVote {
        /// The term of the proposed election: the sender's term plus one.
        campaign: Term,
        /// The sender's last log position.
        last: Position,
    },
    /// The reply to a [`PreVote`](Self::PreVote).
    PreVoteReply {
        /// The term of the proposed election.
        campaign: Term,
        /// Whether the vote would be granted.
        granted: bool,
    },
    /// Requests a vote in the sender's term (dissertation 3.4).
    #[doc(alias = "RequestVote")]
    Vote {
        /// The candidate's last log position.
        last: Position,
        /// Set in a leadership transfer (3.10): contact with a leader does not block the vote.
        transfer: bool,
    },
    /// The reply to a [`Vote`](Self::Vote) of the same term.
    VoteReply {
        /// Whether the vote was granted.
        granted: bool,
    },
    /// Replicates entries, serves as a heartbeat, or both (dissertation 3.5).
    #[doc(alias = "AppendEntries")]
    Append(Append),
    /// The reply to one or more [`Append`](Self::Append)s.
    AppendReply(AppendReply),
    /// Makes the receiver start an election without a pre-vote (leadership transfer, 3.10).
    TimeoutNow,
    /// Notifies the receiver that a committed membership excludes it.
    Removed {
        /// The index of that membership.
        index: Index,
    },
    /// A follower requests a read index for its pending linearizable reads.
    ReadIndex {
        /// Identifies the batch of reads. Never reused by a node, even across restarts.
        batch: u64,
    },
    /// The reply to a [`ReadIndex`](Self::ReadIndex).
    ReadIndexReply {
        /// The batch from the request.
        batch: u64,
        /// The index to apply before serving the reads; `None` if the sender is not the leader.
        index: Option<Index>,
    },
}

/// The body of [`Message::Append`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// Sequence number among the leader's Appends to this peer in this term.
    pub seq: u64,
    /// The leader's current heartbeat round.
    pub round: Round,
    /// The position before `entries` (`prevLogIndex` and `prevLogTerm`).
    pub prev: Position,
    /// Contiguous entries that follow `prev`.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub commit: Index,
}

/// The body of [`Message::AppendReply`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendReply {
    /// The highest [`Append::seq`] received in this term; zero in a reply to a stale term.
    pub seq: u64,
    /// The highest [`Append::round`] received from this leader in this term.
    pub round: Round,
    /// After a [match](AppendOutcome::Matched), the last index known to match the leader's log,
    /// durable or not. After a mismatch, the follower's last index.
    pub last: Index,
    /// The result of the consistency check.
    pub outcome: AppendOutcome,
}

/// The state of the follower's log, as reported by an [`AppendReply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// The follower's log matches the leader's and is durable up to and including this index.
    Matched(Index),
    /// The Append numbered [`AppendReply::seq`] failed the consistency check.
    Mismatch {
        /// Its [`Append::prev`].
        prev: Index,
        /// The follower's last entry whose index and term do not exceed those of `prev`. It lets
        /// the leader skip a whole term per round trip (dissertation 3.5).
        hint: Position,
    },
}
