//! Tracks which segments can become the log's first, making all earlier segments obsolete.
//!
//! For example, segment 3 was started when the log ended at entry 100. After a compaction through
//! entry 100, segments 1 and 2 hold nothing that recovery needs. But if a batch in segment 3 has
//! truncated the log from entry 95, the log must keep an earlier segment as its first.

use std::collections::BTreeMap;

use skiff_core::Index;

use crate::{format::batch::BatchHeader, write::tail::Change};

/// Maps each candidate first segment to the log's last index when the segment was started. Once the
/// log is compacted through that index, earlier segments are obsolete. Truncating entries that
/// precede a segment disqualifies it: replay from there could not apply the truncation.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentStarts {
    candidates: BTreeMap<u64, Index>,
}

impl SegmentStarts {
    /// Records the first batch of a segment.
    pub(crate) fn first_batch(&mut self, header: &BatchHeader) {
        self.candidates.insert(header.place.segment, header.synced.index);
    }

    /// Applies a change made by a batch.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::BeginAfter(_) => self.candidates.clear(),
            Change::TruncateFrom(from) => self.candidates.retain(|_, last| *last < from),
            Change::CompactTo(_) | Change::Append(..) => {}
        }
    }

    /// Drops all candidates after batches, and their unknown changes, were lost to corruption.
    pub(crate) fn clear(&mut self) {
        self.candidates.clear();
    }

    /// Returns the newest segment that can be the first of a log compacted through `base`.
    pub(crate) fn first(&self, base: Index) -> Option<u64> {
        self.candidates.iter().rev().find(|(_, last)| **last <= base).map(|(segment, _)| *segment)
    }
}
