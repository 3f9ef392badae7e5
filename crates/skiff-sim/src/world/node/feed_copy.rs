//! Stands in for the driver's copy of a held feed. Chunks have their ranges, but no content.

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_replica::{
    CopiedChunk, FeedResult, FeedTask, Index, Input,
    transport::{FeedChunk, FeedFetch},
};

use super::{Copies, Node};
use crate::{
    failure::must,
    world::context::{Context, Step},
};

/// The most entries in a chunk.
const CHUNK_ENTRIES: u64 = 32;

impl Node {
    pub(crate) fn run_feed_task(&mut self, cx: &Context<'_>, task: FeedTask) -> Step {
        let result = match task {
            FeedTask::List { .. } => {
                if self.copies.owner != self.id() {
                    self.copies = Copies { owner: self.id(), chunks: BTreeMap::new() };
                }
                FeedResult::Listed(Some(self.copies.chunks.values().copied().collect()))
            }
            FeedTask::Store { chunk: FeedChunk { first, last, .. }, .. } => {
                let overlaps = |other: &CopiedChunk| other.first <= last && first <= other.last;
                let is_new = !self.copies.chunks.values().any(overlaps);
                let text = || format!("the entries {first} to {last} overlap a stored chunk");
                cx.check("holds", must(is_new, text))?;
                let chunk = CopiedChunk { first, last, log_bytes: 1, disk_bytes: 1 };
                self.copies.chunks.insert(first, chunk);
                FeedResult::Stored(Some(chunk))
            }
            FeedTask::Remove { firsts } => {
                self.copies.chunks.retain(|first, _| !firsts.contains(first));
                FeedResult::Removed
            }
            FeedTask::MeasureHistory => FeedResult::HistoryMeasured(BTreeMap::new()),
            FeedTask::Read { peer, fetch } => {
                FeedResult::Read { peer, chunk: Some(self.read(fetch)) }
            }
        };
        self.step(cx, Input::FeedTaskDone(result));
        Ok(())
    }

    /// Whether the node's chunks and log together have every entry after `hold`.
    pub(crate) fn has_feed_after(&self, hold: Index) -> bool {
        let Some(raft) = self.raft() else { return false };
        let mut next = hold.next();
        if self.copies.owner == self.id() {
            for chunk in self.copies.chunks.values() {
                if (chunk.first..=chunk.last).contains(&next) {
                    next = chunk.last.next();
                }
            }
        }
        next > raft.base().index
    }

    fn read(&self, FeedFetch { first, last }: FeedFetch) -> FeedChunk {
        if !self.has_feed_after(first.prev()) {
            return FeedChunk::refusal(first);
        }
        let last = last.min(Index(first.0 + CHUNK_ENTRIES - 1));
        FeedChunk { first, last, content: Bytes::new() }
    }
}
