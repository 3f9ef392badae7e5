//! Group commit: combines all pending writes into one batch.

use std::mem;

use skiff_core::{HardState, Index};

use crate::{
    format::{batch::BatchBuilder, record::Record},
    write::tail::Change,
};

/// The batch under construction and the progress of its writes.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) batch: BatchBuilder,
    /// The effects of the batch's records. They reach the in-memory state only once it is synced.
    pub(crate) changes: Vec<Change>,
    /// The term and vote for the batch's header: those of the last write that was added completely.
    pub(crate) hard_state: HardState,
    /// Whether this batch resets the log, and so must start a new segment.
    pub(crate) is_reset: bool,
    /// The number of writes that this batch completes.
    pub(crate) complete: usize,
    /// The number of writes that are durable.
    pub(crate) durable: usize,
    /// Whether part of the next write is already durable.
    pub(crate) is_split: bool,
}

impl Group {
    /// Begins a group of writes, and discards whatever a failed group has left.
    pub(crate) fn start(&mut self, hard_state: HardState) {
        self.batch.clear();
        self.changes.clear();
        self.hard_state = hard_state;
        self.is_reset = false;
        self.complete = 0;
        self.durable = 0;
        self.is_split = false;
    }

    pub(crate) fn push(&mut self, record: &Record<'_>) {
        let at = self.batch.push(record);
        self.changes.extend(Change::of(at, record));
    }

    pub(crate) fn has_entries(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Change::Append(..)))
    }

    /// Returns the index through which this batch compacts the log, if any.
    pub(crate) fn compacted(&self) -> Option<Index> {
        self.changes.iter().rev().find_map(|change| match change {
            Change::CompactTo(base) => Some(base.index),
            _ => None,
        })
    }

    /// Counts the writes that the synced batch has completed, and begins the group's next batch.
    pub(crate) fn flushed(&mut self) {
        self.batch.clear();
        self.is_reset = false;
        self.durable += mem::take(&mut self.complete);
        self.is_split = false;
    }
}
