//! Measures the feed's history while the disk is full. The items of a hold can be far larger than
//! its log, and then decide whether dropping the hold frees space.

use std::{collections::BTreeMap, mem, ops::Bound};

use skiff_core::Index;

use super::FeedTask;

#[derive(Debug, Default)]
pub(super) struct HistorySize {
    /// The size of each segment by its first index.
    segments: BTreeMap<Index, u64>,
    is_due: bool,
    is_measuring: bool,
}

impl HistorySize {
    pub(super) const fn request(&mut self) {
        if !self.is_measuring {
            self.is_due = true;
            self.is_measuring = true;
        }
    }

    pub(super) fn next_task(&mut self) -> Option<FeedTask> {
        mem::take(&mut self.is_due).then_some(FeedTask::MeasureHistory)
    }

    pub(super) fn measured(&mut self, segments: BTreeMap<Index, u64>) {
        self.segments = segments;
        self.is_measuring = false;
    }

    /// The bytes that a compaction through `to` removes, and one through `hold` does not.
    pub(super) fn between(&self, hold: Index, to: Index) -> u64 {
        if to <= hold {
            return 0;
        }
        let mut segments = self.segments.range((Bound::Excluded(hold), Bound::Included(to)));
        // The segment of the last compacted entry stays.
        segments.next_back();
        segments.map(|(_, bytes)| bytes).sum()
    }
}
