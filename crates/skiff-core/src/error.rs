//! Request rejections and fatal errors.

use thiserror::Error;

use crate::types::{Index, NodeId, Position, Term};

/// The reason a request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Reject {
    /// This node is not the leader. Nothing was appended.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too many bytes are waiting to be committed or applied. Nothing was appended; retry later.
    #[error(
        "the leader is busy: {bytes} bytes are waiting to be committed or applied; retry later"
    )]
    Busy {
        /// Bytes not yet committed, or not yet dispatched to the state machine.
        bytes: usize,
    },
    /// The command exceeds the size limit. Nothing was appended.
    #[error("the command is too large: {size} bytes, the limit is {limit}")]
    TooLarge {
        /// The size of the command in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A leadership transfer is in progress. Nothing was appended; retry when it ends.
    #[error("leadership is being transferred to {to}")]
    Transferring {
        /// The transfer target.
        to: NodeId,
    },
    /// The leadership transfer failed.
    #[error("leadership was not transferred: {why}")]
    NotTransferred {
        /// The transfer target, if known.
        to: Option<NodeId>,
        /// The cause.
        why: TransferFailure,
    },
    /// Another membership change is in progress. Retry when it completes.
    #[error("another membership change is in progress")]
    ChangeInProgress,
    /// The node is not a member, or was removed while the request was pending.
    #[error("{node} is not a member")]
    UnknownNode {
        /// The node.
        node: NodeId,
    },
    /// The node was removed, and can rejoin only with a new ID.
    #[error("{node} was removed from the cluster and can rejoin only as a new node")]
    WasRemoved {
        /// The node.
        node: NodeId,
    },
    /// The node does not support the feature level that is in use or requested.
    #[error("{node} does not support the required feature level; upgrade it")]
    TooOld {
        /// The node.
        node: NodeId,
    },
    /// Another member already has this name.
    #[error("the name is already used by member {by}")]
    NameTaken {
        /// The member.
        by: NodeId,
    },
    /// Another member already has this address.
    #[error("the address is already used by member {by}")]
    AddressTaken {
        /// The member.
        by: NodeId,
    },
    /// A voter cannot be demoted to learner or replace another member.
    #[error("{node} is already a voter")]
    AlreadyVoter {
        /// The node.
        node: NodeId,
    },
    /// The last voter cannot be removed.
    #[error("{node} is the last voter and cannot be removed")]
    LastVoter {
        /// The node.
        node: NodeId,
    },
    /// The change would lose quorum: too few of the new voters are responding and caught up.
    #[error("this change would lose quorum: {node} is not responding or has not caught up")]
    Unready {
        /// One voter that is not ready.
        node: NodeId,
    },
    /// The membership is set externally ([`Options::fixed_membership`](crate::Options)).
    #[error("the membership is set externally and cannot be changed through the log")]
    FixedMembership,
    /// Leadership was lost after the entry was appended: it may or may not be committed later.
    #[error("leadership was lost after entry {position} was appended; it may still be committed")]
    LeadershipLost {
        /// The position at which the entry was appended.
        position: Position,
        /// The new leader, if known.
        leader: Option<NodeId>,
    },
    /// The entry is committed, but this node installed a snapshot instead of applying it, so the
    /// state machine's response is not available here.
    #[error("entry {position} is committed, but its response is not available on this node")]
    ResponseLost {
        /// The entry's position.
        position: Position,
    },
    /// The node stopped. If the entry was appended, it may still be committed.
    #[error("the node stopped")]
    Stopped {
        /// The entry's position, if it was appended.
        position: Option<Position>,
    },
}

impl Reject {
    /// The position of the request's entry, if it was appended and so may still take effect.
    #[must_use]
    pub const fn position(&self) -> Option<Position> {
        match self {
            Self::LeadershipLost { position, .. } | Self::ResponseLost { position } => {
                Some(*position)
            }
            Self::Stopped { position } => *position,
            _ => None,
        }
    }
}

/// The reason a leadership transfer failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum TransferFailure {
    /// The target is not a member.
    #[error("the target is not a member")]
    Unknown,
    /// The target is not a voter, or is about to lose its vote.
    #[error("the target is not a voter")]
    NotVoter,
    /// The target is disconnected or has not responded for an election timeout.
    #[doc(alias = "unreachable")]
    #[error("the target is not responding")]
    Silent,
    /// No other voter is responding and able to catch up from the log.
    #[doc(alias = "no target")]
    #[error("no other voter is responding and able to catch up")]
    Nobody,
    /// Another transfer is in progress.
    #[error("another transfer is in progress")]
    InProgress,
    /// The target did not catch up within an election timeout.
    #[error("the target did not catch up within an election timeout")]
    Behind,
    /// The target caught up but did not become leader within an election timeout.
    #[error("the target did not become leader within an election timeout")]
    NotTaken,
    /// A member other than the target became leader.
    #[error("a different member became leader")]
    Elsewhere,
}

/// An error that stops the node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Fatal {
    /// The log store failed.
    #[error("the log store failed: entries can no longer be read or written")]
    StoreFailed,
    /// The state machine failed.
    #[error("the state machine failed at index {index}")]
    MachineFailed {
        /// The index of the entry.
        index: Index,
    },
    /// A committed entry has a kind that this version does not know.
    #[error(
        "entry {index} has kind {kind}, which this version does not support; upgrade this node"
    )]
    UnknownEntry {
        /// The index of the entry.
        index: Index,
        /// Its kind.
        kind: u32,
    },
    /// A leader tried to overwrite a committed entry. Either the two logs belong to different
    /// clusters or a quorum lost data.
    #[error(
        "leader {leader} of term {term} tried to overwrite committed entry {index} (commit index {committed}): a majority lost data or belongs to another cluster; keep this node's data directory, which may hold the only copy"
    )]
    CommittedConflict {
        /// The leader.
        leader: NodeId,
        /// Its term.
        term: Term,
        /// The index of the conflicting entry.
        index: Index,
        /// This node's commit index.
        committed: Index,
    },
    /// An invariant was violated, which is a bug in Skiff.
    #[error("invariant violated: {0}; please report this bug")]
    Broken(&'static str),
}

/// The reason a node cannot start.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The state machine has applied more than the log holds: the log lost entries.
    #[error(
        "the log lost entries: it ends at index {last}, but the state machine has applied index {applied}; restore a matching log and state machine"
    )]
    AppliedBeyondLog {
        /// The last applied index.
        applied: Index,
        /// The last log index.
        last: Index,
    },
    /// Entries are missing between the last applied index and the start of the log.
    #[error(
        "the state machine is behind the log: it has applied index {applied}, but the log starts after index {base}; restore a matching log and state machine"
    )]
    AppliedBeforeLog {
        /// The last applied index.
        applied: Index,
        /// The index before the first log entry.
        base: Index,
    },
    /// The recovered terms and positions contradict each other.
    #[error("the recovered log is inconsistent: {0}")]
    Inconsistent(&'static str),
}

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The range of the election timeout is empty.
    #[error("max election timeout ({max_ms} ms) is below min election timeout ({min_ms} ms)")]
    TimeoutRange {
        /// The lower end in milliseconds.
        min_ms: u64,
        /// The upper end in milliseconds.
        max_ms: u64,
    },
    /// Followers would time out between the heartbeats of a healthy leader.
    #[error(
        "min election timeout ({min_ms} ms) must be above the heartbeat interval ({heartbeat_ms} ms)"
    )]
    HeartbeatTooSlow {
        /// The lower end of the election timeout in milliseconds.
        min_ms: u64,
        /// The heartbeat interval in milliseconds.
        heartbeat_ms: u64,
    },
    /// The named setting must not be zero.
    #[error("{0} must not be zero")]
    Zero(&'static str),
}

/// The reason entries could not be read from the log store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LoadError {
    /// The entry was compacted.
    #[error("the entry was compacted")]
    Compacted,
    /// The entry was truncated.
    #[error("the entry was truncated")]
    Truncated,
    /// The read failed.
    #[error("the log store could not read the entry")]
    Failed,
}

crate::debug_as_display!(TransferFailure);

/// Makes the `Debug` of an error its message. `main` and `unwrap` print `Debug`, and a derived one would
/// hide the remedy.
#[doc(hidden)]
#[macro_export]
macro_rules! debug_as_display {
    ($($error:ty),*) => {$(
        impl ::core::fmt::Debug for $error {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::Display::fmt(self, f)
            }
        }
    )*};
}
