//! The items and errors of a feed.

use skiff_replica::{
    At, CommandError, Emitted, Encoded, Index, InstanceId, ReadError, storage::StoreError,
};
use thiserror::Error;

use super::cursor::Cursor;
use crate::error::Exclusion;

/// An item of a [`Feed`](crate::Feed).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FeedItem<C> {
    /// The state machine applied this command.
    #[non_exhaustive]
    Command {
        /// The command.
        command: C,
        /// The context that it was applied with.
        at: At,
        /// Its items, which [`emitted`](Self::emitted()) decodes. `None` if the node has lost them,
        /// which a feed that was opened at a cursor reports as an error instead.
        emitted: Option<Emitted>,
    },
    /// The commands in this range cannot be delivered: a snapshot has replaced them, or their
    /// [history is lost](FeedError::HistoryLost). The state machine includes them, and the feed
    /// continues after them. Only from a feed that was opened at an index.
    #[non_exhaustive]
    Skipped {
        /// The first index skipped.
        from: Index,
        /// The last index skipped.
        through: Index,
    },
    /// The [cursor](crate::Feed::cursor) has passed entries that executed no command, such as the
    /// empty entries of a pending timer. Only from a feed that was opened at a cursor.
    Progress,
}

impl<C> FeedItem<C> {
    /// Decodes the items that the command emitted, in order. Progress has none.
    ///
    /// All items of a command are decoded as one type, so use an enum for different kinds.
    ///
    /// # Errors
    ///
    /// [`FeedError::UndecodableItems`] if an item is not a `T` or the items were dropped, and
    /// [`FeedError::HistoryLost`] if they are unknown, as in a skipped range.
    ///
    /// The feed has already passed the command then. Do not store the cursor unless you mean to
    /// skip the command's items.
    pub fn emitted<T: Encoded>(&self) -> Result<Vec<T>, FeedError> {
        match *self {
            Self::Command { at, emitted: Some(ref emitted), .. } => {
                emitted.decode().map_err(|error| FeedError::UndecodableItems {
                    index: at.index,
                    reason: error.reason,
                })
            }
            Self::Command { at, .. } => {
                Err(FeedError::HistoryLost { from: at.index, through: at.index })
            }
            Self::Skipped { from, through } => Err(FeedError::HistoryLost { from, through }),
            Self::Progress => Ok(Vec::new()),
        }
    }
}

/// Why a [`Feed`](crate::Feed) could not be opened, read or held.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The position is no longer in this node's log.
    #[error(
        "index {requested} is compacted, and this node's log starts at {first}: resume on another \
         node, or read the state together with its cursor, and resume there"
    )]
    #[non_exhaustive]
    Compacted {
        /// The position that was requested.
        requested: Index,
        /// The lowest position that is available.
        first: Index,
    },
    /// A command does not decode as the current command type. Fix the type, or skip the command:
    /// resume at a [new cursor](Cursor::new) with this index. A feed that was opened at an index
    /// continues after it.
    #[error("cannot decode the command at index {index}: {reason}")]
    #[non_exhaustive]
    Undecodable {
        /// The command's index.
        index: Index,
        /// The error message.
        reason: String,
    },
    /// The log could not be read. The next call tries again.
    #[error("cannot read the log: {0}")]
    Store(#[source] StoreError),
    /// The cursor belongs to another cluster, or to this one before a restore or a recovery.
    #[error(
        "cursor {cursor} does not belong to this node's instance {:032x}: check the cluster; after \
         a restore or a recovery, read the state together with its cursor, and resume there",
        instance.0
    )]
    #[non_exhaustive]
    ForeignCursor {
        /// The cursor that was given.
        cursor: Cursor,
        /// The node's instance.
        instance: InstanceId,
    },
    /// The node has no record of which of these entries were retries, or of what they emitted.
    ///
    /// Parts of that *feed history* can be missing if the disk failed or was full, if a custom
    /// store does not keep it, or after an upgrade.
    #[error(
        "this node has no feed history for the entries {from} to {through}: resume on another \
         node, or read the state together with its cursor, and resume there"
    )]
    #[non_exhaustive]
    HistoryLost {
        /// The first index affected.
        from: Index,
        /// The last index affected.
        through: Index,
    },
    /// A command's items do not decode as the requested type, or were
    /// [dropped](crate::Emitter::emit).
    #[error("cannot decode the items of the command at index {index}: {reason}")]
    #[non_exhaustive]
    UndecodableItems {
        /// The command's index.
        index: Index,
        /// The error message.
        reason: String,
    },
    /// A [hold](crate::Node::hold_feed) has an invalid name or position, or there are too many.
    #[error("cannot hold the feed: {reason}")]
    #[non_exhaustive]
    InvalidHold {
        /// The problem and its remedy.
        reason: String,
    },
    /// The holds could not be read.
    #[error("cannot read the feed holds: {0}")]
    Read(#[source] ReadError),
    /// A hold could not be changed, or the outcome is unknown.
    #[error("cannot change the feed hold: {0}")]
    Write(#[source] CommandError),
    /// The node was removed from its cluster, and the feed has delivered all that the node applied.
    #[error("{}", Exclusion::Removed)]
    Removed,
    /// The same for a node whose instance is [superseded](crate::Status::superseded_by).
    #[error("{}", Exclusion::Superseded)]
    Superseded,
}

impl From<Exclusion> for FeedError {
    fn from(exclusion: Exclusion) -> Self {
        match exclusion {
            Exclusion::Removed => Self::Removed,
            Exclusion::Superseded => Self::Superseded,
        }
    }
}

impl FeedError {
    /// The machine-readable error code.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Compacted { .. } => "ECOMPACTED",
            Self::Undecodable { .. } | Self::UndecodableItems { .. } => "EUNDECODABLE",
            Self::Store(_) => "ESTORE",
            Self::ForeignCursor { .. } => "EFOREIGNCURSOR",
            Self::HistoryLost { .. } => "EHISTORYLOST",
            Self::InvalidHold { .. } => "EINVALIDHOLD",
            Self::Write(CommandError::UpgradeRequired { .. }) => "EUPGRADE",
            Self::Read(_) | Self::Write(_) => "EUNAVAILABLE",
            Self::Removed => "EREMOVED",
            Self::Superseded => "EOTHERINSTANCE",
        }
    }
}

skiff_replica::core::debug_as_display!(FeedError);
