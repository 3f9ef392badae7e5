//! A node's outputs: the actions that its driver must perform.

use skiff_core::{Fatal, StateName};
use thiserror::Error;

use crate::message::{Answer, Entry, Question};

/// An action for the driver, returned by [`Node::poll`](crate::Node::poll).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Persist this change, then report [`Saved`](crate::Input::Saved). At most one save is
    /// outstanding.
    Save(Save),
    /// Apply these entries in order, then report [`Applied`](crate::Input::Applied).
    Apply {
        /// The index of the first entry.
        first: u64,
        /// The committed entries.
        entries: Vec<Entry>,
        /// The requests that these entries complete, as `(index, token)` in ascending order.
        tokens: Vec<(u64, u64)>,
    },
    /// Fail a command. The request gets no further output.
    Refused {
        /// The request ID.
        token: u64,
        /// The error.
        reason: Refused,
    },
    /// Call a peer, then report [`Answered`](crate::Input::Answered).
    Call {
        /// The peer's number.
        peer: usize,
        /// The call ID.
        call: u64,
        /// The call's type and arguments.
        question: Question,
    },
    /// A call timed out. Replace the connection, so that a late reply cannot be mistaken for the
    /// reply to another call.
    Reconnect {
        /// The peer's number.
        peer: usize,
    },
    /// Reply to a peer's call.
    Reply {
        /// The ID from [`Called`](crate::Input::Called).
        call: u64,
        /// The reply or the error.
        answer: Result<Answer, Unanswered>,
    },
    /// Emit an event.
    Event(Event),
    /// Stop the node after a fatal error.
    Stop(Fatal),
}

/// The body of [`Output::Save`]: a change to the persistent state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Save {
    /// The save ID.
    pub save: u64,
    /// The new `currentTerm`.
    pub term: u64,
    /// The new `votedFor`.
    pub voted_for: Option<String>,
    /// The number of log entries to keep. Later entries are truncated.
    pub keep: u64,
    /// The entries to append after truncating.
    pub entries: Vec<Entry>,
}

/// An event for the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The node entered or re-entered a state.
    State {
        /// The new state.
        state: StateName,
        /// The node's term in that state.
        term: u64,
    },
    /// The known leader changed.
    Leader {
        /// The leader's ID, or `None` if it is unknown.
        leader: Option<String>,
        /// The term.
        term: u64,
    },
    /// The election timer expired.
    ElectionTimeout,
    /// A save has taken longer than an election timeout. Replies that depend on it are delayed.
    SlowSave,
    /// The election timer was reset.
    TimerReset,
    /// The leader's heartbeat timer fired.
    Heartbeat,
    /// The node granted its vote.
    VoteGranted {
        /// The candidate's ID.
        candidate: String,
    },
    /// The node rejected a leader whose log conflicts with entries committed on this node.
    Conflict {
        /// The leader's ID.
        leader: String,
        /// The index of the first conflicting entry.
        index: u64,
    },
    /// A peer belongs to a separate cluster, because one of the two has committed alone. The node
    /// rejects all calls of that peer, and the driver must propose no more commands.
    Separate {
        /// The peer's ID.
        peer: String,
    },
}

/// The reason that a command failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refused {
    /// This node is not the leader. The command was not applied.
    #[error("not the leader")]
    NotLeader {
        /// The leader's ID, if known.
        leader: Option<String>,
    },
    /// The command is too large, or too much data is uncommitted. The command was not applied.
    #[error("{0}")]
    Busy(String),
    /// The node stopped after a fatal error.
    #[error("the node has stopped")]
    Stopped {
        /// `true` if the command was appended and may still be committed.
        appended: bool,
    },
}

impl Refused {
    /// Returns `true` if the command may still be committed.
    #[must_use]
    pub const fn may_take_effect(&self) -> bool {
        matches!(self, Self::Stopped { appended: true })
    }
}

/// The error returned for a peer's call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unanswered {
    /// The state that the reply depends on could not be saved.
    #[error("cannot save the Raft state")]
    NotSaved,
    /// The call timed out, or too many calls were pending.
    #[error("call timed out")]
    Late,
    /// The caller has this node's ID.
    #[error("the caller has the same ID as this node; give each node a unique ID")]
    SameId,
    /// The caller's log conflicts with a committed entry.
    #[error("the leader's log conflicts with a committed entry")]
    Conflict,
    /// The caller belongs to a separate cluster.
    #[error("the caller belongs to a separate cluster")]
    Separate,
    /// The caller and this node have each elected themselves in the term, before they were peers.
    #[error("the caller is not the only leader of its term")]
    SecondLeader,
    /// The entries' terms decrease, or exceed the leader's term.
    #[error("invalid entries: their terms decrease or exceed the leader's term")]
    Disordered,
}
