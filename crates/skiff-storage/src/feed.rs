//! Storage for the history of the change feed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use bytes::Bytes;
use skiff_core::Index;

use crate::error::StoreError;

/// Stores what a change feed needs besides the log: which entries executed no command, and the
/// emitted items. The history consists of segments of about 1 MiB, each a list of opaque frames
/// that is named by an index.
///
/// All methods may block. One thread writes at a time, while others read. No error stops the node.
///
/// Return [`StoreError::Poisoned`] only if the log has failed too. The node then omits the
/// checkpoints that would leave a gap in a held feed, until its next write to the log stops it.
///
/// A store that wraps another must also forward the methods that have defaults: `size`, `copies`
/// and `is_held_open`.
pub trait FeedStore: Send + Sync {
    /// Returns the names of the segments, in any order.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn list(&self) -> Result<Vec<Index>, StoreError>;

    /// Returns a segment's frames up to the first that is not intact; none if it does not exist.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn read(&self, segment: Index) -> Result<Vec<Bytes>, StoreError>;

    /// Adds a frame durably, and returns the segment's new size in bytes. `offset` is the size that
    /// the last successful call returned, or zero to create or replace the segment.
    ///
    /// # Errors
    ///
    /// If the storage fails. The earlier frames must stay intact.
    fn append(&self, segment: Index, offset: u64, frame: &[u8]) -> Result<u64, StoreError>;

    /// Removes a segment. That must be durable once another segment has been created.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn remove(&self, segment: Index) -> Result<(), StoreError>;

    /// Returns `true` if another program blocks the segment's removal, which only Windows allows.
    fn is_held_open(&self, segment: Index) -> bool {
        let _ = segment;
        false
    }

    /// Returns a segment's size in bytes. The default reads the segment.
    ///
    /// # Errors
    ///
    /// If the storage fails.
    fn size(&self, segment: Index) -> Result<u64, StoreError> {
        Ok(self.read(segment)?.iter().map(|frame| frame.len() as u64).sum())
    }

    /// Returns a second, separate set of segments, the same at each call. It holds the commands
    /// before the node's log that it has copied from a peer for a feed hold. Must not block.
    ///
    /// With the default, a node that starts from a snapshot has no feed before that snapshot.
    fn copies(&self) -> Option<Arc<dyn FeedStore>> {
        None
    }
}

/// A [`FeedStore`] that lasts as long as this value.
#[derive(Debug, Default)]
pub(crate) struct MemoryFeed {
    segments: Mutex<BTreeMap<Index, Vec<Bytes>>>,
    copies: OnceLock<Arc<Self>>,
}

impl MemoryFeed {
    pub(crate) fn segments(&self) -> MutexGuard<'_, BTreeMap<Index, Vec<Bytes>>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FeedStore for MemoryFeed {
    fn list(&self) -> Result<Vec<Index>, StoreError> {
        Ok(self.segments().keys().copied().collect())
    }

    fn read(&self, segment: Index) -> Result<Vec<Bytes>, StoreError> {
        Ok(self.segments().get(&segment).cloned().unwrap_or_default())
    }

    fn append(&self, segment: Index, offset: u64, frame: &[u8]) -> Result<u64, StoreError> {
        let mut segments = self.segments();
        let frames = segments.entry(segment).or_default();
        if offset == 0 {
            frames.clear();
        }
        frames.push(Bytes::copy_from_slice(frame));
        Ok(offset + frame.len() as u64)
    }

    fn remove(&self, segment: Index) -> Result<(), StoreError> {
        self.segments().remove(&segment);
        Ok(())
    }

    fn copies(&self) -> Option<Arc<dyn FeedStore>> {
        Some(Arc::clone(self.copies.get_or_init(Arc::default)) as _)
    }
}
