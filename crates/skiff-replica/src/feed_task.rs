//! The I/O that a driver does for feed holds.

use std::collections::BTreeMap;

use skiff_core::{Index, NodeId};
use skiff_storage::InstanceId;
use skiff_transport::{FeedChunk, FeedFetch};

/// The work of a [`Job::Feed`](crate::Job::Feed). Each task has one
/// [`FeedResult`]. At most one task uses the store of chunks at a time, apart from reads.
#[derive(Clone, Debug, PartialEq)]
pub enum FeedTask {
    /// Find the stored chunks of this instance that are intact, and remove those that are corrupt
    /// or from another instance.
    List {
        /// The node's instance.
        instance: InstanceId,
    },
    /// Store a peer's chunk durably.
    Store {
        /// The node's instance.
        instance: InstanceId,
        /// The chunk as it was received.
        chunk: FeedChunk,
    },
    /// Remove the chunks that start at these indexes.
    Remove {
        /// The first index of each chunk.
        firsts: Vec<Index>,
    },
    /// Find the size of each segment of the feed's history.
    MeasureHistory,
    /// Read the start of this range of the feed for a peer. The range is applied.
    Read {
        /// The member that has asked. A node asks itself for the entries before a corrupt one.
        peer: NodeId,
        /// Its request.
        fetch: FeedFetch,
    },
}

/// The result of a [`FeedTask`].
#[derive(Clone, Debug, PartialEq)]
pub enum FeedResult {
    /// `None` if the store cannot keep chunks.
    Listed(Option<Vec<CopiedChunk>>),
    /// The store failed while it was listed. The chunks are still unknown.
    ListFailed,
    /// `None` if the chunk is malformed or could not be written.
    Stored(Option<CopiedChunk>),
    /// The chunks are removed, as far as that was possible.
    Removed,
    /// The sizes in bytes by first index.
    HistoryMeasured(BTreeMap<Index, u64>),
    /// A chunk was read for a peer.
    Read {
        /// The member that has asked.
        peer: NodeId,
        /// `None` if the store failed. That may pass, so the peer gets no refusal, and asks again.
        chunk: Option<FeedChunk>,
    },
}

/// A stored chunk, which has all commands from `first` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedChunk {
    /// The first index that it covers.
    pub first: Index,
    /// The last index that it covers.
    pub last: Index,
    /// The size that its commands would have in the log.
    pub log_bytes: u64,
    /// Its whole size, with the items.
    pub disk_bytes: u64,
}
