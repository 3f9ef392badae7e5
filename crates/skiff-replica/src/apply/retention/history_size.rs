//! Knows the disk space of the feed's history, which has the emitted items. The items of a hold can
//! be far larger than its log.
//!
//! A measurement visits every segment of the history. It is therefore repeated only after the free
//! space has changed by a fraction, and so becomes more exact as the disk fills.

use std::{collections::BTreeMap, mem};

use skiff_core::Index;

use crate::feed_task::FeedTask;

/// A measurement is due once the free space has changed by this fraction, and by this many bytes.
const CHANGE_DIVISOR: u64 = 16;
const CHANGE_MIN: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct HistorySize {
    /// By the first index of each segment, the size of that segment and all later ones.
    suffixes: BTreeMap<Index, u64>,
    /// The free space when the last measurement began.
    free: Option<u64>,
    is_due: bool,
    is_measuring: bool,
}

impl HistorySize {
    pub(super) fn space_measured(&mut self, free: u64) {
        let change = CHANGE_MIN.max(free / CHANGE_DIVISOR);
        let is_current = self.free.is_some_and(|before| before.abs_diff(free) < change);
        if !is_current && !self.is_measuring {
            self.free = Some(free);
            self.is_due = true;
            self.is_measuring = true;
        }
    }

    pub(super) fn next_task(&mut self) -> Option<FeedTask> {
        mem::take(&mut self.is_due).then_some(FeedTask::MeasureHistory)
    }

    pub(super) fn measured(&mut self, mut segments: BTreeMap<Index, u64>) {
        let mut total = 0;
        for bytes in segments.values_mut().rev() {
            total += *bytes;
            *bytes = total;
        }
        self.suffixes = segments;
        self.is_measuring = false;
    }

    /// The size of the segments that start after `index`.
    pub(super) fn after(&self, index: Index) -> u64 {
        self.suffixes.range(index.next()..).next().map_or(0, |(_, bytes)| *bytes)
    }
}
