//! Dispatches the copy of a held feed.

use skiff_core::{Index, NodeId};
use skiff_transport::{FeedChunk, FeedFetch};

use super::Replica;

impl Replica {
    /// The index from which compacted entries may still arrive from a peer. It changes whenever a
    /// chunk is stored.
    #[must_use]
    #[inline]
    pub const fn feed_expected_from(&self) -> Option<Index> {
        self.retention.expected_from()
    }

    /// The estimated size of the log that the node's feed holds keep.
    #[must_use]
    #[inline]
    pub fn held_bytes(&self) -> u64 {
        self.retention.held_log_bytes()
    }

    /// Whether there are holds, but each belongs to another instance or has exceeded its bound.
    #[must_use]
    pub fn ignores_feed_holds(&self) -> bool {
        self.retention.ignores_holds()
    }

    pub(super) fn feed_requested(&mut self, peer: NodeId, fetch: FeedFetch) {
        if let Some(member) = self.phase.member() {
            self.retention.serve(peer, fetch, member, &mut self.cx);
        }
    }

    pub(super) fn feed_received(&mut self, peer: NodeId, chunk: FeedChunk) {
        self.retention.chunk_received(peer, chunk, &self.cx);
        self.update_retention();
    }

    pub(super) fn update_retention(&mut self) {
        if let Some(member) = self.phase.member() {
            self.retention.update(member, &mut self.cx);
        }
    }
}
