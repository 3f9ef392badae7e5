//! The messages that copy a held feed to a member. Internal: they are not part of the API.

use bytes::Bytes;
use skiff_core::Index;

/// The part of a profile that describes the sender's feed.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedProfile {
    /// The first index from which the sender serves its feed, or 1 until it knows. Never zero.
    pub first: Index,
    /// The sender's applied index, or zero while it expects to copy more.
    pub complete_at: Index,
    /// At `complete_at`, the sender has no hold before this index.
    pub released: Index,
}

/// A request for the commands from `first` to `last`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedFetch {
    pub first: Index,
    pub last: Index,
}

/// All commands from `first` to `last`, with their items. Only the drivers read the content.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedChunk {
    pub first: Index,
    pub last: Index,
    pub content: Bytes,
}

impl FeedChunk {
    /// The empty chunk of a node that cannot deliver the entry at `first`.
    #[must_use]
    pub const fn refusal(first: Index) -> Self {
        Self { first, last: first.prev(), content: Bytes::new() }
    }

    /// The empty chunk of a node that cannot serve a request yet. No entry has its index.
    #[must_use]
    pub const fn busy() -> Self {
        Self { first: Index::ZERO, last: Index::ZERO, content: Bytes::new() }
    }

    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.first == Index::ZERO
    }

    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.last < self.first
    }
}
